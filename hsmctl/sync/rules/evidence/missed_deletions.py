"""Finds the keys and users that were deleted on purpose while a failed HSM could not follow.

Each leaves that HSM's count one above the others', which is no last copy. A deletion counts only if a check had listed
that very key or user on the HSM, the audit log of a working HSM shows it, and the HSM's count has not dropped for it.
No deletion counts while another listed key is gone without a logged deletion.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from itertools import pairwise

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.audit_log import CREATES, SUCCESS, TOMBSTONE, AuditEntry
from hsmctl.state.rules.note_values import MissedDeletions
from hsmctl.state.rules.notes import MISSED_DELETIONS
from hsmctl.state.rules.observation import Observation
from hsmctl.sync.rules.evidence.key_events import CLOCK_DIFFERENCE

_DELETES = {TOMBSTONE, "CN_DELETE_USER"}
_CREATES = {*CREATES, "CN_CREATE_USER", "CN_CREATE_CO"}


def stored_deletions(observations: Sequence[Observation], hsm_id: str) -> MissedDeletions:
    """Return what the newest listing of keys has found for this HSM. An unreadable note explains no surplus."""
    listing = next((check for check in reversed(observations) if check.has_checked_keys), None)
    stored = MISSED_DELETIONS.read(listing) if listing else None
    if isinstance(stored, dict) and hsm_id in stored:
        return stored[hsm_id]
    return MissedDeletions()


def logged_deletions(
    log: Sequence[AuditEntry], gone: Collection[int | str], listed_at: datetime
) -> dict[int | str, datetime]:
    """Return when one HSM deleted each of the keys and users that are `gone`, which are handles and names.

    Handles and names are used again, so only the first creation or deletion after the listing tells.
    """
    first_entries: dict[int | str, AuditEntry] = {}
    for entry in log:
        is_creation = entry.opcode in _CREATES and entry.at > listed_at + CLOCK_DIFFERENCE
        if entry.code == SUCCESS and (is_creation or entry.opcode in _DELETES):
            for name in entry.handles or (entry.user.lower(),):
                first_entries.setdefault(name, entry)
    return {name: entry.at for name, entry in first_entries.items() if name in gone and entry.opcode in _DELETES}


def missed_times(
    deleted: Mapping[int | str, datetime], followed: Collection[int | str], own_counts: Sequence[Sample]
) -> tuple[datetime, ...]:
    """Return the times of the deletions that the HSM has missed; none if its count dropped for an unknown reason.

    Args:
        followed: The keys or users whose deletion its own log shows.
        own_counts: Its counts since the listing.
    """
    if sum(max(0, old.value - new.value) for old, new in pairwise(own_counts)) > len(followed):
        return ()
    return tuple(sorted(at for name, at in deleted.items() if name not in followed))
