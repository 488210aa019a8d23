"""What was read of one HSM's audit log, and what was left out because the log is large."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.base.errors import Denied, HsmctlError, TimedOut
from hsmctl.base.text_format import counted
from hsmctl.cluster.rules.audit_log import AuditEntry


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmLog:
    """The entries of one log stream in a period."""

    entries: Sequence[AuditEntry] = ()
    """Oldest first."""
    unreadable: int = 0
    """Number of events that are not audit entries."""
    filtered_before: datetime | None = None
    """Older entries were chosen by CloudWatch Logs, so a gap among them cannot be seen; None if all were read."""
    left_out: Mapping[str, datetime] = field(default_factory=dict)
    """The frequent opcodes. Before its time, an opcode has only the entries that were searched for."""
    has_too_many_matches: bool = False
    """Whether a search had more matches than were fetched."""
    error: HsmctlError | None = None
    """What ended the reading early; `entries` are then the newest."""

    def left_out_of(self, opcodes: Iterable[str]) -> dict[str, datetime]:
        """Return those of the opcodes that were left out. A filter for CN_GENERATE_KEY covers CN_GENERATE_KEY_PAIR."""
        return {opcode: before for opcode in opcodes for term, before in self.left_out.items() if term in opcode}

    @property
    def format_doubt(self) -> str:
        """Return what could not be understood; empty if nothing."""
        if self.unreadable:
            return f"{counted(self.unreadable, 'log event')} could not be parsed"
        for entry in self.entries:
            if entry.lacks:
                return f"entries of {entry.opcode} have no {entry.lacks[0]} in a known field"
        return ""

    @property
    def doubt(self) -> str:
        """Return why an entry that was searched for may be missing; empty if none is."""
        if self.error:
            return str(self.error)
        if self.has_too_many_matches:
            return "too many entries match, so only the newest were read"
        return self.format_doubt

    def reaches(self, moment: datetime) -> bool:
        """Return whether entries from this time on have arrived. Ask only for a time after which a user logged in."""
        return bool(self.entries) and self.entries[-1].at >= moment


def shortcoming(logs: Collection[HsmLog], login_after: datetime | None) -> str:
    """Say why the logs may lack a recent entry, to follow "the audit logs"; empty if they have everything.

    `login_after` is a time after which a user is known to have logged in, which every HSM logs.
    """
    if any(isinstance(log.error, Denied) for log in logs):
        return "were denied by IAM"
    if any(isinstance(log.error, TimedOut) for log in logs):
        return "were not read in time"
    if any(log.doubt for log in logs):
        return "could not be read completely"
    if login_after and not all(log.reaches(login_after) for log in logs):
        return "are late"
    return ""
