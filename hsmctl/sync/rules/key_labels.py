"""The labels that listings have shown for key handles. Audit logs have only handles, and handles are used again."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of
from hsmctl.sync.rules.key_listing import ClusterKeyListing

_KEPT = timedelta(days=90)
"""For how long a key is remembered after its last listing: as long as CloudTrail's events."""
_MOST_KEYS = 50_000
"""Three times what a cluster can hold; the keys that have been gone longest are forgotten first."""


@dataclass(frozen=True, slots=True)
class ListedLabel:
    """The label that a handle had from one listing to a later one."""

    handle: int
    label: str
    user: str
    """The crypto user that listed it."""
    first_listed: datetime
    last_listed: datetime
    missed: datetime | None = None
    """When that user's listing first lacked it."""

    def distance(self, moment: datetime) -> timedelta:
        """Return how far a time lies outside the listings."""
        return max(timedelta(), self.first_listed - moment, moment - self.last_listed)


def with_listing(known: Iterable[ListedLabel], listing: ClusterKeyListing, now: datetime) -> list[ListedLabel]:
    """Return what is known after one more listing."""
    listers = {
        (handle_of(key.reference), key.label): listing.lister.get(key.reference, key.owner)
        for key in listing.keys
        if key.token and key.label not in ("", INCONSISTENT)
    }
    complete_users = {*listing.listed_by} - {other.user for other in listing.unlisted}
    labels = []
    for listed in known:
        if not listed.missed and (listed.handle, listed.label) in listers:
            user = listers.pop((listed.handle, listed.label))
            labels.append(ListedLabel(listed.handle, listed.label, user, listed.first_listed, now))
        elif not listed.missed and listed.user in complete_users:
            labels.append(replace(listed, missed=now))
        else:
            labels.append(listed)
    labels += (ListedLabel(handle, label, user, now, now) for (handle, label), user in listers.items())
    labels.sort(key=lambda listed: listed.last_listed)
    return [listed for listed in labels[-_MOST_KEYS:] if now - listed.last_listed <= _KEPT]


def label_at(
    moment: datetime, known: Iterable[ListedLabel], creations: Sequence[datetime], deletions: Sequence[datetime]
) -> str:
    """Return the label of the key that had a handle at some moment; empty if no listing has shown that key.

    Args:
        moment: the time of a log entry about the handle.
        known: what was listed under the handle.
        creations: when the audit logs show that the handle was given to a key.
        deletions: when they show that its key was deleted.
    """
    for listed in sorted(known, key=lambda candidate: candidate.distance(moment)):
        is_later_key = any(moment < at <= listed.first_listed for at in creations) or any(
            moment <= at < listed.first_listed - CLOCK_DIFFERENCE for at in deletions
        )
        is_earlier_key = any(listed.last_listed < at <= moment for at in creations)
        was_gone = listed.missed is not None and moment > listed.missed + CLOCK_DIFFERENCE
        if not (is_later_key or is_earlier_key or was_gone):
            return listed.label
    return ""
