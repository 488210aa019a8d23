"""Holds what was read of one HSM's audit log, and says how complete that is.

`AuditLogs` in `cluster/audit_logs.py` returns an `HsmLog` for each log stream in CloudWatch Logs. Each entry records
one command, which its *opcode* names, such as CN_LOGIN.

A small log is read whole. Of a large one, only the newest entries are. The older part is *filtered*: CloudWatch Logs
returns only what matches a pattern. The patterns are the caller's *searches*, such as for a key's handle, and one that
matches every opcode except those that have turned out to be frequent, which are thus *left out*.

Reading can also fail or time out. So before a caller concludes anything from a missing entry, it must consult `doubt`
and `left_out_opcodes`.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from hsmctl.base.errors import Denied, HsmctlError, TimedOut
from hsmctl.base.text_format import pluralize
from hsmctl.cluster.rules.audit_log import AuditEntry


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmLog:
    """The entries of one log stream in a period."""

    entries: Sequence[AuditEntry] = ()
    """Oldest first."""
    unreadable: int = 0
    """Number of events that are not audit entries."""
    filtered_before: datetime | None = None
    """The time before which the log was filtered; None if all entries were read. Before it, a gap in the entries'
    sequence numbers does not show that entries were lost."""
    left_out: Mapping[str, datetime] = field(default_factory=dict)
    """For each frequent opcode, the time before which its entries were fetched only if a search matched them."""
    has_too_many_matches: bool = False
    """Whether a search had more matches than were fetched."""
    error: HsmctlError | None = None
    """What ended the reading early; `entries` are then the newest."""

    def left_out_opcodes(self, opcodes: Iterable[str]) -> dict[str, datetime]:
        """Return those of the opcodes that were left out, each with the time before which that applies.

        Filters match substrings, so leaving out CN_GENERATE_KEY also leaves out CN_GENERATE_KEY_PAIR.
        """
        return {opcode: before for opcode in opcodes for term, before in self.left_out.items() if term in opcode}

    @property
    def format_doubt(self) -> str:
        """A description of the events or fields that could not be parsed; empty if there are none."""
        if self.unreadable:
            return f"{pluralize(self.unreadable, 'log event')} could not be parsed"
        for entry in self.entries:
            if entry.lacks:
                return f"entries of {entry.opcode} have no {entry.lacks[0]} in a known field"
        return ""

    @property
    def doubt(self) -> str:
        """The reason why an entry that was searched for may be missing; empty if there is no such reason."""
        if self.error:
            return str(self.error)
        if self.has_too_many_matches:
            return "too many entries match, so only the newest were read"
        return self.format_doubt

    def reaches(self, moment: datetime) -> bool:
        """Return whether the log has been delivered up to this time.

        An idle HSM logs nothing, so ask only for a time after which a user is known to have logged in.
        """
        return bool(self.entries) and self.entries[-1].at >= moment


def why_logs_are_incomplete(logs: Collection[HsmLog], login_after: datetime | None) -> str:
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
