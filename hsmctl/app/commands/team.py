"""The commands `team status`, `unlock`, `offline` and `online`."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.app.team import Team, TeamStatus
from hsmctl.base.command import Command
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, instant
from hsmctl.cli.parameters import OrClusterId
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.state.rules.chain import MachineChain
from hsmctl.state.shared_locks import TeamLock

REASON = click.option("--reason", metavar="TEXT", required=True, help="Reason (logged).")
BREAK_GLASS = click.option(
    "--break-glass", metavar="REASON", default="", help="Reason for changing a protected context (logged)."
)


@dataclass(frozen=True, slots=True)
class OfflinePermit:
    """The result of `team offline`: until when this machine may make changes without the bucket."""

    offline_until: datetime


@verb("status", "hsmctl -c prod team status", "hsmctl -c prod team status -o json --query locks")
@time_limited()
def show_status(session: Session) -> int:
    """Show the shared state: its bucket, who holds which lock, and the machines that write to it.

    Also sends what only this machine has stored. The exit code is not 0 if the shared state cannot be used.
    """
    return _show_team_status(session)


@verb("unlock", "hsmctl -c prod team unlock cluster-a2b3c4d5e6f --reason 'left at a password prompt'")
@click.argument("target", cls=OrClusterId)
@REASON
@BREAK_GLASS
@time_limited()
def unlock(session: Session, target: str, reason: str, break_glass: str) -> int:
    """Break the lock on a cluster or another target that `team status` lists.

    A holder that is still running finishes its current step and stops. The lock of a dead process expires by itself
    after a minute.
    """
    session.connection.break_glass = break_glass
    session.out.changed = True
    return session.show(UNLOCKED, session.connection.use(Team).unlock(target, reason))


@verb("offline", "hsmctl -c prod team offline --reason 'S3 is down, and an HSM must be replaced'", rare=True)
@REASON
@BREAK_GLASS
def go_offline(session: Session, reason: str, break_glass: str) -> int:
    """Work without shared locks for an hour during an S3 outage.

    Tell your team first: locks and new holds of other machines are not seen. The records are sent when S3 answers.
    """
    session.connection.break_glass = break_glass
    session.out.changed = True
    return session.show(OFFLINE, OfflinePermit(session.connection.use(Team).go_offline(reason)))


@verb("online", "hsmctl -c prod team online", rare=True)
@time_limited()
def go_online(session: Session) -> int:
    """End `team offline` early, and upload what was recorded meanwhile."""
    session.connection.use(Team).go_online()
    return _show_team_status(session)


noun = Noun("team", "Share locks, holds and operations through S3.", show_status, unlock, go_offline, go_online)


def _show_team_status(session: Session) -> int:
    """Print the team's status. If the shared state cannot be used, add a warning and return its exit code."""
    status, error = session.connection.use(Team).status()
    if error is None:
        return session.show(STATUS, status)
    return session.show(STATUS, status, warnings=(f"{error}; " + error.hint,), code=error.exit_code)


def machine_lines(machines: Sequence[MachineChain], page: Page) -> list[str]:
    """Return the table of the machines that write to a shared journal, after an empty line."""
    columns: tuple[Column[MachineChain], ...] = (
        Column(title="MACHINE", cell=lambda row: row.machine),
        Column(title="RECORDS", cell=lambda row: f"{row.records:,}", right=True),
        Column(title="LAST", cell=lambda row: age(page.now, row.last_at), right=True),
        Column(title="BY", cell=lambda row: row.last_user),
        Column(title="SHA-256", cell=lambda row: row.sha256 or "", wide=True),
    )
    if machines:
        return ["", *table(columns, machines, wide=page.wide, width=page.width)]
    return []


def _lock_lines(locks: Sequence[TeamLock], page: Page) -> list[str]:
    columns: tuple[Column[TeamLock], ...] = (
        Column(title="LOCK", cell=lambda row: row.target),
        Column(title="STATE", cell=lambda row: "expired" if row.expired else "held"),
        Column(title="OWNER", cell=lambda row: row.owner),
        Column(title="MACHINE", cell=lambda row: row.machine, shrinks=True),
        Column(title="PROCESS", cell=lambda row: str(row.pid or ""), right=True, wide=True),
        Column(title="AGE", cell=lambda row: age(page.now, row.since), right=True),
        Column(title="RENEWED", cell=lambda row: age(page.now, row.renewed_at), right=True),
    )
    if locks:
        return ["", *table(columns, locks, wide=page.wide, width=page.width)]
    return []


def _status_lines(status: TeamStatus, page: Page) -> Iterator[str]:
    yield from details(status.facts())
    yield from _lock_lines(status.locks or (), page)
    yield from machine_lines(status.machines, page)


STATUS: View[TeamStatus] = View(
    schema="team.status@1",
    document=TeamStatus,
    lines=_status_lines,
    names=lambda status: [lock.target for lock in status.locks or ()],
)
UNLOCKED: View[TeamLock] = View(
    schema="team.unlock@1",
    document=TeamLock,
    lines=lambda lock, _: [
        f"{lock.target}: broke the lock of {lock.owner} on {lock.machine}",
        "resume or abandon its operation: " + Command("operation list", cluster=None),
    ],
    names=lambda lock: [lock.target],
)
OFFLINE: View[OfflinePermit] = View(
    schema="team.offline@1",
    document=OfflinePermit,
    lines=lambda permit, _: [
        f"{Mark.ATTENTION.glyph} Until {instant(permit.offline_until)}, this machine can make changes without "
        "shared locks",
        "  Locks and new holds of other machines are not checked meanwhile. To end this: "
        + Command("team online", cluster=None),
    ],
    names=lambda _: [],
)
