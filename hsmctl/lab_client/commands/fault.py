"""`hsmctl lab fault`: lists, injects and clears failures in the lab.

Faults are for training, and for seeing how hsmctl's checks report them. The commands pass each request to the lab's own
program through `LabProgram`.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import click

from hsmctl.access.refused_logins import RefusedLogins
from hsmctl.base.errors import HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_format import age
from hsmctl.cli.parameters import Completed
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.time_options import Seconds
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabFault, LabFaultKind

_FAULT_PARAMETERS = ("hsm", "key", "user", "region", "seconds")


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultRow:
    """One fault with its parameters, as the commands print it."""

    fault_id: str
    """Empty for a one-time event."""
    name: str
    hsm: str | None
    key: str | None
    """The label of the affected key."""
    user: str | None
    region: str | None
    seconds: float | None
    since: datetime | None
    heals: datetime | None
    """When the fault clears automatically; None if it stays until it is cleared."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultList:
    """The active faults, and every kind of fault."""

    faults: tuple[FaultRow, ...]
    kinds: tuple[LabFaultKind, ...]


@verb("list", "hsmctl lab fault list", "hsmctl lab fault list -o json --query 'faults[].name'")
def list_faults(session: Session) -> int:
    """List the active faults and all kinds of fault."""
    program = session.without_context.use(LabProgram)
    fault_list = FaultList(faults=tuple(map(to_fault_row, program.faults())), kinds=program.kinds())
    return session.show_local(LIST, fault_list, ContextKind.LAB)


@verb(
    "inject",
    "hsmctl lab fault inject node-frozen --hsm hsm-aaaaaaaaaaa",
    "hsmctl lab fault inject key-different --hsm hsm-aaaaaaaaaaa --key tls-web-001 --heal 10m",
    "hsmctl lab fault inject region-down --region us-west-2",
)
@click.argument("name", type=Completed("fault"))
@click.option("--hsm", type=Completed("hsm"), metavar="ID", help="HSM to inject the fault into.")
@click.option("--key", metavar="LABEL", help="Key to affect.")
@click.option("--user", metavar="NAME", help="User to affect. Default: the lab's crypto user.")
@click.option(
    "--seconds",
    type=Seconds(),
    help="Delay that the fault causes. For key-missing in a demo lab: how long it has lasted.",
)
@click.option("--heal", type=Seconds(), help="Clear the fault automatically after this time.")
def inject_fault(
    session: Session,
    name: str,
    hsm: str | None,
    key: str | None,
    user: str | None,
    seconds: float | None,
    heal: float | None,
) -> int:
    """Inject a fault; it stays until it is cleared. With region-down, --region is the region that fails."""
    fault = LabFault(name=name, hsm=hsm, key=key, user=user, region=session.flags.region, seconds=seconds)
    return session.show_local(
        INJECT, to_fault_row(session.without_context.use(LabProgram).inject(fault, heal)), ContextKind.LAB
    )


@verb(
    "net",
    "hsmctl lab fault net zone-detached --hsm hsm-aaaaaaaaaaa",
    "hsmctl lab fault net tunnels --heal 10m",
    rare=True,
)
@click.argument("name", type=Completed("fault"))
@click.option("--hsm", type=Completed("hsm"), metavar="ID", help="HSM to affect. Default: all, if the fault allows it.")
@click.option("--heal", type=Seconds(), help="Clear the fault automatically after this time.")
def net_fault(session: Session, name: str, hsm: str | None, heal: float | None) -> int:
    """Inject a network fault: short for `inject net-NAME`. `lab fault list` shows the names."""
    fault = LabFault(name=f"net-{name.removeprefix('net-')}", hsm=hsm)
    return session.show_local(
        INJECT, to_fault_row(session.without_context.use(LabProgram).inject(fault, heal)), ContextKind.LAB
    )


@verb("clear", "hsmctl lab fault clear f1", "hsmctl lab fault clear net-route", "hsmctl lab fault clear --all")
@click.argument("fault_id", metavar="ID|NAME", required=False, type=Completed("active fault"))
@click.option("--all", "everything", is_flag=True, help="Clear every fault.")
def clear_fault(session: Session, fault_id: str | None, *, everything: bool) -> int:
    """Clear a fault and undo its effects."""
    if everything == (fault_id is not None):
        raise UsageError("lab fault clear", "give a fault's id or name, or --all, not both", "hsmctl lab fault list")
    cleared = session.without_context.use(LabProgram).clear(fault_id)
    _recheck(session, cleared)
    return session.show_local(CLEAR, tuple(map(to_fault_row, cleared)), ContextKind.LAB)


def _recheck(session: Session, cleared: Sequence[LabFault]) -> None:
    """Run the checks again after faults were cleared, so that `status` stops showing the problems they caused."""
    from hsmctl.access.recheck import ALL_TOPICS, Rechecks

    with suppress(HsmctlError):  # the faults are cleared even if this fails
        for fault in cleared:
            if fault.name == "user-password":  # the refused password was correct, so allow it again
                session.without_context.use(RefusedLogins).reset(session.without_context, fault.user)
    with suppress(HsmctlError):
        lab_connection = session.connection_to("lab")
        for cluster_id in lab_connection.use(LabProgram).status().clusters if cleared else ():
            lab_connection.use(Rechecks).check(cluster_id, ALL_TOPICS)


noun = Noun("fault", "Inject and clear faults.", list_faults, inject_fault, net_fault, clear_fault)


def to_fault_row(fault: LabFault) -> FaultRow:
    """Convert a fault to its printed form, with times as datetimes."""
    return FaultRow(
        fault_id=fault.fault_id,
        name=fault.name,
        hsm=fault.hsm,
        key=fault.key,
        user=fault.user,
        region=fault.region,
        seconds=fault.seconds,
        since=_to_datetime(fault.since),
        heals=_to_datetime(fault.heals),
    )


def _to_datetime(seconds: float | None) -> datetime | None:
    if seconds is None:
        return None
    return datetime.fromtimestamp(seconds, UTC)


def _list_lines(fault_list: FaultList, page: Page) -> Iterator[str]:
    if fault_list.faults:
        yield from fault_lines(fault_list.faults, page)
        yield ""
    columns: tuple[Column[LabFaultKind], ...] = (
        Column(title="FAULT", cell=lambda kind: kind.name),
        Column(title="OPTIONS", cell=lambda kind: " ".join(kind.takes)),
        Column(title="EFFECT", cell=lambda kind: kind.says if kind.lasts else f"{kind.says} One-time event."),
    )
    yield from table(columns, fault_list.kinds, wide=page.wide, width=page.width)


def fault_lines(faults: Sequence[FaultRow], page: Page) -> list[str]:
    """Return the lines of a table of active faults."""
    columns: tuple[Column[FaultRow], ...] = (
        Column(title="", cell=lambda _: Mark.ATTENTION.glyph),
        Column(title="ID", cell=lambda row: row.fault_id),
        Column(title="ACTIVE FAULT", cell=lambda row: row.name),
        Column(title="AFFECTS", cell=_format_parameters),
        Column(title="SINCE", cell=lambda row: age(page.now, row.since), right=True),
        Column(title="CLEARS IN", cell=lambda row: age(row.heals, page.now) if row.heals else "", right=True),
    )
    return table(columns, faults, wide=page.wide, width=page.width)


def _format_parameters(row: FaultRow) -> str:
    """Return the values of a fault's parameters, such as its HSM and key, in one line."""
    parameters = ((name, getattr(row, name)) for name in _FAULT_PARAMETERS)
    return " ".join(
        f"{value:g} s" if name == "seconds" else str(value) for name, value in parameters if value is not None
    )


def _injected_lines(row: FaultRow, _: Page) -> list[str]:
    second_sentence = (
        f"To clear it: hsmctl lab fault clear {row.fault_id}" if row.fault_id else "It is a one-time event"
    )
    return [f"{Mark.ATTENTION.glyph} Injected {row.name} {_format_parameters(row)}".rstrip() + f". {second_sentence}"]


def _cleared_lines(rows: Sequence[FaultRow], _: Page) -> Iterator[str]:
    for row in rows:
        yield f"{Mark.REPORTED.glyph} Cleared {row.name} {_format_parameters(row)}".rstrip()


LIST: View[FaultList] = View(
    schema="lab.fault.list@1",
    document=FaultList,
    lines=_list_lines,
    names=lambda fault_list: [row.fault_id for row in fault_list.faults],
    items=lambda fault_list: fault_list.faults,
)
INJECT: View[FaultRow] = View(
    schema="lab.fault.inject@1", document=FaultRow, lines=_injected_lines, names=lambda row: [row.fault_id]
)
CLEAR: View[tuple[FaultRow, ...]] = View(
    schema="lab.fault.clear@1",
    document=tuple[FaultRow, ...],
    lines=_cleared_lines,
    names=lambda rows: [row.fault_id for row in rows],
    items=lambda rows: rows,
    nothing="no active faults",
)
