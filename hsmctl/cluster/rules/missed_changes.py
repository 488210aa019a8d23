"""Finds the HSM that missed a change: its audit log has no entry for a change that the other HSMs logged.

`cloudhsm-cli` reports that HSMs disagree, but not which one is wrong. The audit logs show what reached each HSM. An
entry can also be lost or late, so the result is only inferred, and an HSM with gaps in its log is left out.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from hsmctl.cluster.rules.audit_log import OPCODES, SUCCESS, AuditEntry, gaps

WRITES = frozenset({"CN_CREATE_USER", "CN_CREATE_CO", "CN_DELETE_USER", "CN_CHANGE_PSWD", "CN_SET_M_VALUE"})
"""Opcodes of changes that cloudhsm-cli sends to each HSM itself; CloudHSM does not copy them."""

TOGETHER = timedelta(seconds=30)
"""Longest time between two HSMs' entries for one change: the client writes to one HSM after the other."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MissedChange:
    """A change that other HSMs logged and this one did not."""

    hsm_id: str
    at: datetime
    """When the other HSMs logged it."""
    what: str
    """Description of the change."""
    user: str
    """The user that was changed; empty if the change concerns no user."""
    others: int
    """Number of HSMs that logged it."""


def missed(logs: Mapping[str, Sequence[AuditEntry]]) -> tuple[MissedChange, ...]:
    """The changes that each HSM missed, oldest first. `logs` holds the entries of all HSMs for the same time."""
    whole = {hsm_id: entries for hsm_id, entries in logs.items() if entries and not any(gaps(entries))}
    return tuple(sorted(_missed(whole), key=lambda each: (each.at, each.hsm_id)))


def _missed(logs: Mapping[str, Sequence[AuditEntry]]) -> Iterator[MissedChange]:
    begun = {hsm_id: min(each.at for each in entries) for hsm_id, entries in logs.items()}
    times = {hsm_id: _times_of_writes(entries) for hsm_id, entries in logs.items()}
    told: set[tuple[str, str, str]] = set()
    for hsm_id, entries in logs.items():
        for entry in filter(_is_write, entries):
            have = {other for other, theirs in times.items() if _near(entry.at, theirs[entry.opcode, entry.user])}
            for other in logs.keys() - have:
                # An HSM without an earlier entry may be newer than the change: it started with a copy of the users.
                if begun[other] < entry.at and (other, entry.opcode, entry.user) not in told and hsm_id == min(have):
                    told.add((other, entry.opcode, entry.user))
                    yield MissedChange(
                        hsm_id=other, at=entry.at, what=OPCODES[entry.opcode], user=entry.user, others=len(have)
                    )


def _is_write(entry: AuditEntry) -> bool:
    return entry.opcode in WRITES and entry.code == SUCCESS


def _times_of_writes(entries: Sequence[AuditEntry]) -> Mapping[tuple[str, str], list[datetime]]:
    """The sorted times of the changes, by opcode and user."""
    times = defaultdict(list)
    for entry in sorted(filter(_is_write, entries), key=lambda each: each.at):
        times[entry.opcode, entry.user].append(entry.at)
    return times


def _near(moment: datetime, times: Sequence[datetime]) -> bool:
    return bisect_left(times, moment - TOGETHER) < bisect_right(times, moment + TOGETHER)
