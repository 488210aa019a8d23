"""Gives the keys in events of the audit logs their labels."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.base.text_format import printable
from hsmctl.cluster.rules.audit_log import CREATES, TOMBSTONE
from hsmctl.status.rules.timeline import Importance, TimelineEvent
from hsmctl.sync.rules.key_labels import ListedLabel, label_at


def with_labels(events: Sequence[TimelineEvent], known: Iterable[ListedLabel]) -> Iterator[TimelineEvent]:
    """Yield the events of all HSMs, each with the label of its key if a listing has shown it."""
    known_by_subject = defaultdict(list)
    for listed in known:
        known_by_subject[f"{listed.handle:#x}"].append(listed)
    creations: defaultdict[str, list[datetime]] = defaultdict(list)
    deletions: defaultdict[str, list[datetime]] = defaultdict(list)
    for event in events:
        if event.what in CREATES and not event.failed:
            creations[event.subject].append(event.at)
        elif event.what == TOMBSTONE and not event.failed:
            deletions[event.subject].append(event.at)
    for event in events:
        subject = event.subject
        label = ""
        if event.is_about_key and event.weight is not Importance.SESSION:
            label = printable(label_at(event.at, known_by_subject[subject], creations[subject], deletions[subject]))
        yield _with_label(event, label)


def _with_label(event: TimelineEvent, label: str) -> TimelineEvent:
    if not label:
        return event
    says = event.says.replace(" (key ", f": {label} (key ", 1)
    return replace(event, key_label=label, says=says, title=event.title.replace(event.subject, label, 1))
