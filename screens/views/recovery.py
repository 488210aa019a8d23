"""The screen that shows whether a cluster can be recovered, would survive the loss of an AZ, and has capacity left.

It merges three *parts*, listed in `_PARTS`: the results of `hsmctl recovery`, `cluster capacity` and `cluster what-if`.
Each is read in its own background worker and appears when it is ready.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import ClassVar, NamedTuple

from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Failed
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize, printable
from hsmctl.base.time_limit import seconds_left
from hsmctl.connection import Connection
from hsmctl.recovery.capacity import Capacities
from hsmctl.recovery.report import RecoveryReports
from hsmctl.recovery.rules.finding import RecoveryFinding, unread, worst
from hsmctl.recovery.rules.what_if import losses, simulate_loss
from hsmctl.recovery.what_if import WhatIfs
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand, form_command
from hsmctl.screens.state.commands.command_list import FILTER, FIX, REFRESH
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.views.backups import DRILL
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading
from hsmctl.screens.widgets.facts import command_lines, finding_lines, muted_lines, status_line
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table

FORMS = (
    form_command(
        "manifest",
        "sign the list of keys that a restore test needs",
        "recovery",
        "manifest",
        changes=False,
        label="sign manifest",
    ),
    DRILL,
    form_command(
        "what_if",
        "show what the loss of an HSM or the region would mean",
        "cluster",
        "what-if",
        changes=False,
        label="simulate outage",
    ),
    form_command(
        "clean_drill", "delete what an unfinished restore test left", "recovery", "clean", label="clean up restore test"
    ),
)


class RecoveryRow(NamedTuple):
    """One table row. `about` is the finding's group, such as "Backups" or "If us-east-1a fails"."""

    about: str
    finding: RecoveryFinding


def _read_recovery_rows(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    report = connection.use(RecoveryReports).report(cluster, seconds=seconds_left())
    groups = {"Backups": report.home, "Failover": report.standby}
    return [RecoveryRow(about, finding) for about, findings in groups.items() for finding in findings]


def _read_zone_loss_rows(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    facts = connection.use(WhatIfs).facts(cluster, seconds_left())
    groups = {f"If {loss.name} fails": simulate_loss(facts, loss).findings for loss in losses(cluster)}
    return [RecoveryRow(about, finding) for about, findings in groups.items() for finding in findings]


def _read_capacity_rows(connection: Connection, cluster: Cluster) -> list[RecoveryRow]:
    return [
        RecoveryRow("Capacity", capacity.finding)
        for capacity in connection.use(Capacities).read(cluster, seconds_left())
    ]


def _finding_title(finding: RecoveryFinding) -> str:
    return capital(printable(finding.title))


_COUNT_LABELS = dict(zip(FindingLevel, ("failed", "unknown", "with warnings", "passed"), strict=True))
_BANNER_WORDS = dict(zip(FindingLevel, ("at risk", "unknown", "warning", "ready"), strict=True))
_PARTS: Mapping[str, Callable[[Connection, Cluster], list[RecoveryRow]]] = {
    "Backups and failover": _read_recovery_rows,
    "Capacity": _read_capacity_rows,
    "Loss of an AZ": _read_zone_loss_rows,
}
COLUMNS: tuple[TableColumn[RecoveryRow], ...] = (
    TableColumn(heading=("ABOUT",), text=lambda row: row.about, role=TextRole.MUTED, width=10, grows=True),
    TableColumn(
        heading=("WHAT",),
        text=lambda row: f"{row.finding.level} {row.finding.topic} {_finding_title(row.finding)}",
        draw=lambda row: (sign(row.finding.level.mark), (f" {_finding_title(row.finding)}", TextRole.PLAIN)),
        width=16,
        grows=True,
    ),
    TableColumn(heading=("RESULT",), text=lambda row: printable(row.finding.says), width=30, fills=True),
)


class RecoveryScreen(ClusterBaseScreen):
    """The recovery report, capacity and what-if of one cluster; each part appears when it is read."""

    reload_logs_in = True
    audits_keys = True
    reload_seconds = 900.0
    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (FIX, DRILL, FORMS[0], REFRESH, FILTER)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._rows_by_part: dict[str, list[RecoveryRow]] = {}
        self._read_times: dict[str, datetime] = {}
        self._pending_parts = set(_PARTS)
        self._errors: list[HsmctlError] = []
        self.rows: Table[RecoveryRow] = Table(COLUMNS, lambda row: (row.about, row.finding.topic), id="recovery")
        super().__init__(session, cluster, self.rows)

    @property
    def data_time(self) -> datetime | None:
        """Return when the oldest part was read."""
        return min(self._read_times.values(), default=None)

    @property
    def selected_id(self) -> str | None:
        """Return the text to copy: the selected finding's fix, else its sentence."""
        row = self.rows.current
        if row:
            return row.finding.fix or row.finding.says
        return None

    @property
    def row_name(self) -> str | None:
        """Return None: a finding has no name."""
        return None

    @property
    def detail_title(self) -> str:
        """Return the group of the selected finding."""
        if self.rows.current:
            return self.rows.current.about or "Details"
        return "Details"

    @property
    def selected_fix(self) -> Fix:
        """Return the fix of the selected finding."""
        row = self.rows.current
        if row:
            return Fix.from_hint(row.finding.fix)
        return NO_FIX

    def on_mount(self) -> None:
        """Read all parts."""
        super().on_mount()
        self.verdict.draw(self._verdict)
        self.reload()

    def action_refresh(self) -> None:
        """Read all parts again."""
        self.reload()

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why parts could not be read."""
        return self._errors

    def reload(self) -> None:
        """Read all parts in the background; the old rows stay until then."""
        self._pending_parts = set(_PARTS)
        self._errors = []
        self.verdict.update()
        self.workers.cancel_group(self, "recovery")
        for part in _PARTS:
            self._read(part)

    @work(group="recovery")
    async def _read(self, part: str) -> None:
        """Read one part and merge its rows into the table. An error becomes a row of its own."""
        connection = self.session.connection
        cluster = self.cluster
        try:
            self._rows_by_part[part] = await call(lambda: _PARTS[part](connection, cluster))
        except HsmctlError as error:
            self._errors.append(error)
            self._rows_by_part[part] = [RecoveryRow("", unread(part, Failed(error)))]
        self._read_times[part] = connection.clock.now()
        self._pending_parts.discard(part)
        rows = (row for name in _PARTS for row in self._rows_by_part.get(name, ()))
        self.rows.show(sorted(rows, key=lambda row: row.finding.level.rank))
        self.verdict.update()
        self.update_header()

    def _verdict(self, room: Size) -> list[Spans]:
        levels = Counter(row.finding.level for row in self.rows.rows.items)
        level = FindingLevel.worst(levels, FindingLevel.OK)
        says = ", ".join(
            f"{levels[counted_level]} {word}" for counted_level, word in _COUNT_LABELS.items() if levels[counted_level]
        )
        if self._pending_parts and level is not FindingLevel.BAD:
            verdict = Mark.PENDING, "reading", "Reading backups, regions, keys and clients"
        else:
            verdict = level.mark, _BANNER_WORDS[level], f"{pluralize(levels.total(), 'check')}: {says}"
        parts = ((self._part_mark(part), part) for part in _PARTS)
        return [*verdict_lines(*verdict, room.width), status_line(parts)]

    def _part_mark(self, part: str) -> Mark:
        if part in self._pending_parts:
            return Mark.PENDING
        return worst(row.finding for row in self._rows_by_part[part]).mark

    def _detail(self, room: Size) -> list[Spans]:
        if self.rows.current is None:
            return []
        finding = self.rows.current.finding
        width = room.width
        fix = fix_title(self.selected_fix)
        lines = finding_lines(finding.level.mark, _finding_title(finding), capital(finding.says), width, fix=fix)
        lines += command_lines((finding.fix,), width)
        if finding.names:
            lines += [heading("About"), *muted_lines(", ".join(finding.names), width)]
        return lines
