"""`lab fault`: inject faults into the lab, for training and to see how checks report them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

import click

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
from hsmctl.key.refused_logins import RefusedLogins
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.values import LabFault, LabFaultKind

_ABOUT = ("hsm", "key", "user", "region", "seconds")


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultRow:
    """One active fault."""

    fault_id: str
    """Empty for a one-time event."""
    name: str
    hsm: str | None
    key: str | None
    user: str | None
    region: str | None
    seconds: float | None
    since: datetime | None
    heals: datetime | None
    """When it clears automatically."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultList:
    """The active faults, and every kind of fault."""

    faults: tuple[FaultRow, ...]
    kinds: tuple[LabFaultKind, ...]


@verb("list", "hsmctl lab fault list", "hsmctl lab fault list -o json --query 'faults[].name'")
def list_faults(session: Session) -> int:
    """List the active faults and all kinds of fault."""
    control = session.without_context.use(LabProgram)
    found = FaultList(faults=tuple(map(shown, control.faults())), kinds=control.kinds())
    return session.show_local(LIST, found, ContextKind.LAB)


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
    wanted = LabFault(name=name, hsm=hsm, key=key, user=user, region=session.flags.region, seconds=seconds)
    return session.show_local(
        INJECT, shown(session.without_context.use(LabProgram).inject(wanted, heal)), ContextKind.LAB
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
    wanted = LabFault(name=f"net-{name.removeprefix('net-')}", hsm=hsm)
    return session.show_local(
        INJECT, shown(session.without_context.use(LabProgram).inject(wanted, heal)), ContextKind.LAB
    )


@verb("clear", "hsmctl lab fault clear f1", "hsmctl lab fault clear --all")
@click.argument("fault_id", metavar="ID", required=False, type=Completed("active fault"))
@click.option("--all", "everything", is_flag=True, help="Clear every fault.")
def clear_fault(session: Session, fault_id: str | None, *, everything: bool) -> int:
    """Clear a fault and undo its effects."""
    if everything == (fault_id is not None):
        raise UsageError("lab fault clear", "give a fault id or --all, not both", "hsmctl lab fault list")
    cleared = session.without_context.use(LabProgram).clear(fault_id)
    _recheck(session, cleared)
    return session.show_local(CLEAR, tuple(map(shown, cleared)), ContextKind.LAB)


def _recheck(session: Session, cleared: Sequence[LabFault]) -> None:
    """Clearing a fault is a repair: the problems that it caused are checked again."""
    from hsmctl.access.recheck import EVERYTHING, Rechecks

    with suppress(HsmctlError):  # the faults are cleared, whatever the checks can see
        for fault in cleared:
            if fault.name == "user-password":  # the password that was refused was right
                session.without_context.use(RefusedLogins).reset(session.without_context, fault.user)
    with suppress(HsmctlError):
        lab = session.elsewhere("lab")
        for cluster_id in lab.use(LabProgram).status().clusters if cleared else ():
            lab.use(Rechecks).check(cluster_id, EVERYTHING)


noun = Noun("fault", "Inject and clear faults.", list_faults, inject_fault, net_fault, clear_fault)


def shown(fault: LabFault) -> FaultRow:
    """A fault as a table row."""
    return FaultRow(
        fault_id=fault.fault_id,
        name=fault.name,
        hsm=fault.hsm,
        key=fault.key,
        user=fault.user,
        region=fault.region,
        seconds=fault.seconds,
        since=_moment(fault.since),
        heals=_moment(fault.heals),
    )


def _moment(seconds: float | None) -> datetime | None:
    if seconds is None:
        return None
    return datetime.fromtimestamp(seconds, UTC)


def _list_lines(found: FaultList, page: Page) -> Iterator[str]:
    if found.faults:
        yield from fault_lines(found.faults, page)
        yield ""
    columns: tuple[Column[LabFaultKind], ...] = (
        Column(title="FAULT", cell=lambda kind: kind.name),
        Column(title="OPTIONS", cell=lambda kind: " ".join(kind.takes)),
        Column(title="EFFECT", cell=lambda kind: kind.says if kind.lasts else f"{kind.says} One-time event."),
    )
    yield from table(columns, found.kinds, wide=page.wide, width=page.width)


def fault_lines(faults: Sequence[FaultRow], page: Page) -> list[str]:
    """The active faults as a table."""
    columns: tuple[Column[FaultRow], ...] = (
        Column(title="", cell=lambda _: Mark.ATTENTION.glyph),
        Column(title="ID", cell=lambda row: row.fault_id),
        Column(title="ACTIVE FAULT", cell=lambda row: row.name),
        Column(title="AFFECTS", cell=_about),
        Column(title="SINCE", cell=lambda row: age(page.now, row.since), right=True),
        Column(title="CLEARS IN", cell=lambda row: age(row.heals, page.now) if row.heals else "", right=True),
    )
    return table(columns, faults, wide=page.wide, width=page.width)


def _about(row: FaultRow) -> str:
    """What a fault affects, in one line."""
    said = ((name, getattr(row, name)) for name in _ABOUT)
    return " ".join(f"{value:g} s" if name == "seconds" else str(value) for name, value in said if value is not None)


def _one_line(row: FaultRow, _: Page) -> list[str]:
    end = f"To clear it: hsmctl lab fault clear {row.fault_id}" if row.fault_id else "It is a one-time event"
    return [f"{Mark.ATTENTION.glyph} Injected {row.name} {_about(row)}".rstrip() + f". {end}"]


def _cleared_lines(rows: Sequence[FaultRow], _: Page) -> Iterator[str]:
    for row in rows:
        yield f"{Mark.REPORTED.glyph} Cleared {row.name} {_about(row)}".rstrip()


LIST: View[FaultList] = View(
    schema="lab.fault.list@1",
    document=FaultList,
    lines=_list_lines,
    names=lambda found: [row.fault_id for row in found.faults],
    items=lambda found: found.faults,
)
INJECT: View[FaultRow] = View(
    schema="lab.fault.inject@1", document=FaultRow, lines=_one_line, names=lambda row: [row.fault_id]
)
CLEAR: View[tuple[FaultRow, ...]] = View(
    schema="lab.fault.clear@1",
    document=tuple[FaultRow, ...],
    lines=_cleared_lines,
    names=lambda rows: [row.fault_id for row in rows],
    items=lambda rows: rows,
    nothing="no active faults",
)
