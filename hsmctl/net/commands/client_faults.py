"""Shows a client's own faults beside its paths, because the client is the first hop of each."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import advice_lines
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import list_names
from hsmctl.cli.session import Session
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.status.rules.client_faults import is_failed_connection
from hsmctl.status.rules.problem import StatusSeverity
from hsmctl.status.stored_client_faults import stored_client_faults


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFaultRow:
    """A problem that the last test of a client host has found, as `status` reports it."""

    client: str
    severity: str
    says: str
    fix: str | None


def client_fault_rows(
    session: Session, cluster: Cluster, paths: Iterable[tuple[str, str]]
) -> tuple[ClientFaultRow, ...]:
    """Return the stored faults of the clients of these paths, except a failed connection that a path explains.

    Args:
        paths: The client's name and the verdict of each path.
    """
    verdicts: dict[str, set[str]] = {}
    for client, verdict in paths:
        verdicts.setdefault(client, set()).add(verdict)
    return tuple(
        ClientFaultRow(client=client, severity=problem.severity, says=problem.says, fix=str(problem.next_step) or None)
        for client, problem in stored_client_faults(session.connection, cluster).items()
        if client in verdicts and not (is_failed_connection(problem) and NetVerdict.BLOCKED in verdicts[client])
    )


def verdict_line(mark: Mark, says: str, faults: Sequence[ClientFaultRow]) -> str:
    """Return the verdict on the paths. It gets no tick while one of their clients has a fault."""
    if faults and mark.tone is not Tone.BAD:
        names = list_names([fault.client for fault in faults])
        return f"{Mark.ATTENTION.glyph} {says}, but the last test of {names} found a fault"
    return f"{mark.glyph} {says}"


def fault_lines(faults: Sequence[ClientFaultRow]) -> Iterator[str]:
    """Yield each fault with its next step."""
    for fault in faults:
        yield f"{StatusSeverity(fault.severity).mark.glyph} {fault.says}"
        if fault.fix:
            yield from advice_lines("  next: ", fault.fix)
