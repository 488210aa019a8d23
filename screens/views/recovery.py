"""Whether a cluster can be recovered, what the loss of each zone would mean, and its capacity."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from typing import ClassVar, NamedTuple

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand, form_command
from hsmctl.screens.state.command_list import DESCRIBE, FILTER, HELP, LINE, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import Fact
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import printable
from hsmctl.connection import Connection
from hsmctl.recovery.capacity import Capacities
from hsmctl.recovery.report import RecoveryReports
from hsmctl.recovery.rules.finding import RecoveryFinding, unread, worst
from hsmctl.recovery.rules.what_if import after, losses
from hsmctl.recovery.what_if import WhatIfs

SECONDS = 120.0
"""Time limit for each part."""
FORMS = (
    form_command("manifest", "sign the list of keys and users", "recovery", "manifest", changes=False),
    form_command("drill", "restore a backup into a temporary cluster and compare it", "backup", "drill"),
    form_command(
        "what_if", "show what the loss of an HSM or the region would mean", "cluster", "what-if", changes=False
    ),
    form_command("clean_drill", "delete what an unfinished drill left", "recovery", "clean"),
)


class RecoveryRow(NamedTuple):
    """One statement, and the question that it answers."""

    about: str
    finding: RecoveryFinding


def _report(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    found = connection.use(RecoveryReports).report(cluster, seconds=SECONDS)
    groups = {"backups": found.home, "takeover": found.standby}
    return [RecoveryRow(about, each) for about, findings in groups.items() for each in findings]


def _zones(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    facts = connection.use(WhatIfs).facts(
        cluster, connection.use(WhatIfs).key_reader(connection.stored_login()), SECONDS
    )
    groups = {f"without {loss.name.rpartition('-')[2]}": after(facts, loss).findings for loss in losses(cluster)}
    return [RecoveryRow(about, each) for about, findings in groups.items() for each in findings]


def _capacity(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    return [RecoveryRow("capacity", each.finding) for each in connection.use(Capacities).read(cluster, SECONDS)]


_PARTS: Mapping[str, Callable[[Connection, Cluster], list[RecoveryRow]]] = {
    "backups and takeover": _report,
    "capacity": _capacity,
    "loss of a zone": _zones,
}
COLUMNS: tuple[TableColumn[RecoveryRow], ...] = (
    TableColumn(heading=("ABOUT",), text=lambda row: row.about, role=TextRole.MUTED, width=10),
    TableColumn(
        heading=("WHAT",),
        text=lambda row: f"{row.finding.level} {row.finding.topic}",
        draw=lambda row: (sign(row.finding.level.mark), (f" {printable(row.finding.topic)}", TextRole.PLAIN)),
        width=24,
    ),
    TableColumn(heading=("RESULT",), text=lambda row: printable(row.finding.says), width=30, grows=True),
)


class RecoveryScreen(ClusterBaseScreen):
    """The recovery report, capacity and what-if of one cluster; each part appears when it is read."""

    reload_seconds = 900.0
    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, REFRESH, *FORMS[:2], FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._found: dict[str, list[RecoveryRow]] = {}
        self._times: dict[str, datetime] = {}
        self._reading = set(_PARTS)
        waiting: Spans = (sign(Mark.PENDING), (" reading backups, regions, keys and clients", TextRole.ACCENT))
        self.rows: Table[RecoveryRow] = Table(
            COLUMNS, lambda row: (row.about, row.finding.topic), id="recovery", empty=(waiting,)
        )
        super().__init__(session, cluster, self.rows)

    @property
    def data_time(self) -> datetime | None:
        """When the oldest part was read."""
        return min(self._times.values(), default=None)

    @property
    def selected_id(self) -> str | None:
        """The next command for the selected statement, else its text."""
        row = self.rows.current
        return row.finding.fix or row.finding.says if row else None

    def on_mount(self) -> None:
        """Read all parts."""
        super().on_mount()
        self.verdict.draw(lambda _: [tuple(span for part in _PARTS for span in self._summary(part))])
        self.reload()

    def describe(self, width: int) -> Description | None:
        """The selected statement in full."""
        row = self.rows.current
        return (f"{row.about}: {row.finding.topic}", fact_lines(_facts(row.finding), width)) if row else None

    def action_refresh(self) -> None:
        """Read all parts again."""
        self.reload()

    def reload(self) -> None:
        """Read all parts in the background; the old rows stay until then."""
        self._reading = set(_PARTS)
        self.verdict.refresh()
        self.workers.cancel_group(self, "recovery")
        for part in _PARTS:
            self._read(part)

    @work(group="recovery")
    async def _read(self, part: str) -> None:
        connection, cluster = self.session.connection, self.cluster
        try:
            self._found[part] = await call(lambda: _PARTS[part](connection, cluster), seconds=2 * SECONDS)
        except HsmctlError as error:
            self._found[part] = [RecoveryRow("", unread(part, Failed(error)))]
        self._times[part] = connection.clock.now()
        self._reading.discard(part)
        rows = (row for name in _PARTS for row in self._found.get(name, ()))
        self.rows.show(sorted(rows, key=lambda row: list(FindingLevel).index(row.finding.level)))
        self.verdict.refresh()
        self.update_header()

    def _summary(self, part: str) -> Spans:
        mark = Mark.PENDING if part in self._reading else worst(row.finding for row in self._found[part]).mark
        return (" ", TextRole.PLAIN), sign(mark), (f" {part}  ", TextRole.PLAIN)

    def _detail(self, room: Size) -> list[Spans]:
        row = self.rows.current
        return fact_lines(_facts(row.finding), room.width) if row else []


def _facts(finding: RecoveryFinding) -> Iterator[Fact]:
    yield finding.level, printable(finding.says)
    if finding.fix:
        yield "next", finding.fix
    for index, name in enumerate(finding.names):
        yield "" if index else "about", printable(name)
