"""Works out which label a key handle had at a given time, so that audit log entries can name their keys.

Audit logs identify a key only by its handle, a number that is reused after the key is deleted. So every key listing is
merged into a history of `ListedLabel`s, and `label_at` looks a log entry up in it. For example, if handle 26 was listed
as `old-kek` in May and as `db-kek` in July, a deletion of handle 26 in June is that of `old-kek`.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE, handle_of
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing

_RETENTION = timedelta(days=90)
"""How long a key is remembered after its last listing: as long as CloudTrail keeps events."""
_MOST_KEYS = 50_000
"""How many keys are remembered: three times what a cluster can hold. Those gone longest are forgotten first."""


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
    """When a complete listing by that user first lacked the key; None while it is not known to be gone."""

    def distance(self, moment: datetime) -> timedelta:
        """Return how far a time lies outside the period in which the key was listed; zero if it is inside."""
        return max(timedelta(), self.first_listed - moment, moment - self.last_listed)


def with_listing(earlier_labels: Iterable[ListedLabel], listing: ClusterKeyListing, now: datetime) -> list[ListedLabel]:
    """Return the history of labels, updated with one more listing and without entries that are too old.

    A key counts as gone only if the user who had listed it has now listed all its keys without it. Session keys, keys
    without a label and keys whose label differs between HSMs are not recorded.

    Args:
        listing: The merged keys of the crypto users in its `listed_by`. `lister` has the first user who listed each
            key, and `unlisted` the users whose keys are missing from it wholly or in part.
    """
    listers = {
        (handle_of(key.reference), key.label): listing.lister.get(key.reference, key.owner)
        for key in listing.keys
        if key.token and key.label not in ("", INCONSISTENT)
    }
    complete_users = {*listing.listed_by} - {other.user for other in listing.unlisted}
    labels = []
    for entry in earlier_labels:
        if not entry.missed and (entry.handle, entry.label) in listers:
            user = listers.pop((entry.handle, entry.label))
            labels.append(ListedLabel(entry.handle, entry.label, user, entry.first_listed, now))
        elif not entry.missed and entry.user in complete_users:
            labels.append(replace(entry, missed=now))
        else:
            labels.append(entry)
    labels += (ListedLabel(handle, label, user, now, now) for (handle, label), user in listers.items())
    labels.sort(key=lambda entry: entry.last_listed)
    return [entry for entry in labels[-_MOST_KEYS:] if now - entry.last_listed <= _RETENTION]


def label_at(
    moment: datetime, listed_labels: Iterable[ListedLabel], creations: Sequence[datetime], deletions: Sequence[datetime]
) -> str:
    """Return the label of the key that had a handle at some moment; empty if no listing has shown that key.

    The keys that were listed under the handle are tried, nearest in time first. One is ruled out in three cases:

    1. It is a later key: between `moment` and its first listing, the handle was given out again or its key was deleted.

    2. It is an earlier key: between its last listing and `moment`, the handle was given out again.

    3. It was gone: before `moment`, a complete listing already lacked it (`missed`).

    Log times come from an HSM's clock and listing times from this machine's. `CLOCK_DIFFERENCE`, one minute, allows for
    that, so that a key which is deleted right after a listing still gets its label.

    Args:
        moment: The time of a log entry about the handle.
        listed_labels: What was listed under the handle.
        creations: When the audit logs show that the handle was given to a key.
        deletions: When they show that its key was deleted.
    """
    for entry in sorted(listed_labels, key=lambda candidate: candidate.distance(moment)):
        is_later_key = any(moment < created_at <= entry.first_listed for created_at in creations) or any(
            moment <= deleted_at < entry.first_listed - CLOCK_DIFFERENCE for deleted_at in deletions
        )
        is_earlier_key = any(entry.last_listed < created_at <= moment for created_at in creations)
        was_gone = entry.missed is not None and moment > entry.missed + CLOCK_DIFFERENCE
        if not (is_later_key or is_earlier_key or was_gone):
            return entry.label
    return ""
