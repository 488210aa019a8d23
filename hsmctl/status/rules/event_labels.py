"""Adds key labels to the audit log events of a timeline.

An HSM's audit log names a key only by its handle, such as `0x1c0007`. Earlier key listings on this machine have stored
which label each handle had. A handle can be used again after its key is deleted, so the creations and deletions among
the events decide whether a listed label applies at an event's time.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from hsmctl.base.text_format import printable
from hsmctl.cluster.rules.audit_log import CREATES, TOMBSTONE
from hsmctl.status.rules.timeline import Importance, TimelineEvent
from hsmctl.sync.rules.evidence.key_labels import ListedLabel, label_at


def with_labels(events: Sequence[TimelineEvent], listed_labels: Iterable[ListedLabel]) -> Iterator[TimelineEvent]:
    """Yield the events, each with the label of its key if that is known.

    Events of the lowest importance, SESSION, get no label.

    Args:
        events: The events of all HSMs, because only one of them may have logged a creation or deletion.
        listed_labels: The handles and labels that key listings have shown.
    """
    labels_by_handle = defaultdict(list)
    for listed in listed_labels:
        labels_by_handle[f"{listed.handle:#x}"].append(listed)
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
            label = printable(label_at(event.at, labels_by_handle[subject], creations[subject], deletions[subject]))
        yield _with_label(event, label)


def _with_label(event: TimelineEvent, label: str) -> TimelineEvent:
    if not label:
        return event
    says = event.says.replace(" (key ", f": {label} (key ", 1)
    return replace(event, key_label=label, says=says, title=event.title.replace(event.subject, label, 1))
