"""A cluster: its HSMs by zone, its facts from AWS, and the result of the key check."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.cluster_problems import hsm_mark, hsm_problem, problems_of, problems_of_hsm, worst_hsms_first
from hsmctl.screens.state.command import ArgumentKind, UiCommand, bindings, form_command, needs_initialization
from hsmctl.screens.state.command_list import (
    ADD,
    CEREMONY,
    CHECK,
    COPY,
    DESCRIBE,
    HELP,
    HOLD,
    KEY,
    LINE,
    NET,
    OPEN,
    RELEASE,
    REMOVE,
    REPLACE,
    SYNC,
    TIMELINE,
)
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.short_names import state_word, zone_names
from hsmctl.screens.views import recent_events
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.check_verdict import key_count, next_step_lines, result_lines
from hsmctl.screens.views.cluster_details import backup_lines, certificate_lines, change_lines
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.hsm_details import hsm_description
from hsmctl.screens.views.recent_events import RecentEvents
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import Detail, fact_lines, note_lines
from hsmctl.screens.widgets.facts import Fact, cluster_facts, cluster_title, problem_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.aws.cluster import Backup, BackupState, Cluster, Hsm
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted
from hsmctl.status.rules.cluster_findings import RUNNING_STATES

_FEW, _MANY = 2, 6
"""Number of problems shown above the HSMs, on a low and on a high terminal."""
_NO_HSM = (
    (("This cluster has no HSM.", TextRole.STRONG),),
    (("Its keys cannot be used until you create one. Without HSMs it costs nothing.", TextRole.MUTED),),
)

FORMS = (
    form_command("backups", "list the backups", "backup", "list", changes=False),
    form_command("copy_backup", "copy a backup to another region", "backup", "copy"),
    form_command("delete_backup", "delete a backup; it can be restored for 7 days", "backup", "delete"),
    form_command("restore_backup", "restore a deleted backup", "backup", "restore"),
    form_command("retain_backup", "keep a backup forever, whatever the cluster's retention is", "backup", "retain"),
    form_command("release_backup", "apply the cluster's retention to a backup again", "backup", "release"),
    form_command("scale", "set the number of HSMs", "cluster", "scale")._replace(
        shorthand=lambda word: "total" if word.isdecimal() else ""
    ),
    form_command("reset_login", "allow refused PINs to be tried again", "login", "reset", changes=False),
    form_command("modify", "change backup retention or HSM type", "cluster", "modify"),
    form_command("delete_cluster", "delete the cluster; it must have no HSM", "cluster", "delete"),
)
"""Forms of `hsmctl backup`, `hsmctl cluster` and `hsmctl login`."""


class ClusterScreen(ClusterBaseScreen):
    """The screen of one cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *ClusterBaseScreen.commands,
        CHECK,
        HOLD,
        RELEASE,
        ADD,
        REMOVE,
        REPLACE,
        *FORMS,
    )
    BINDINGS = bindings([CHECK])
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, SYNC, KEY, CHECK)
    before: ClassVar[tuple[UiCommand, ...]] = (CEREMONY, NET, DESCRIBE, COPY, TIMELINE, LINE, HELP)
    """The key line before the cluster is initialized."""

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._backups: tuple[Backup, ...] | HsmctlError | None = None
        self._story: RecentEvents | None = None
        self.hsms: Table[Hsm] = Table(self._columns(), lambda hsm: hsm.hsm_id, id="hsms", empty=_NO_HSM)
        self.recent = Detail(id="recent")
        super().__init__(session, cluster, (), self.hsms)

    @property
    def selected_id(self) -> str | None:
        """The id of the selected HSM."""
        return self.hsms.current.hsm_id if self.hsms.current else self._cluster.cluster_id

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """The commands in the key line."""
        return self.before if needs_initialization(self) else self.main_commands

    def body(self) -> ComposeResult:
        """State, HSMs and facts; recent events too if there is room."""
        yield self.verdict
        yield self.hsms
        yield self.recent
        yield self.detail

    def on_mount(self) -> None:
        """Read the backups and recent events as well."""
        super().on_mount()
        self.ask_backups()
        self.ask_story()

    def show(self) -> None:
        """Show the current data."""
        self.hsms.show(worst_hsms_first(self.cluster, self.fleet))
        self.verdict.draw(lambda room: self._verdict(room.width))
        self._redraw()

    def describe(self, width: int) -> Description | None:
        """What is wrong with the selected HSM, and its facts; without an HSM, those of the cluster."""
        if hsm := self.hsms.current:
            return hsm.hsm_id, hsm_description(self.cluster, hsm, self.fleet, width)
        return cluster_title(self.cluster), fact_lines(cluster_facts(self.cluster), width)

    def action_open(self) -> None:
        """Open the selected HSM."""
        if self.hsms.current:
            self.action_go("hsm")
        else:
            self.action_describe()

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the cluster's backups for completion, too."""
        if takes is ArgumentKind.BACKUP:
            return [each.backup_id for each in self._backups] if isinstance(self._backups, tuple) else ()
        return super().arguments(takes)

    def reload(self) -> None:
        """Read the backups and recent events again."""
        self.ask_backups()
        self.ask_story()

    def action_refresh(self) -> None:
        """Ask AWS again, including backups and recent events."""
        super().action_refresh()
        self.ask_backups()
        self.ask_story()

    @work(group="backups", exclusive=True)
    async def ask_backups(self) -> None:
        """Read the backups in the background."""
        try:
            self._backups = await self.session.backups(self._cluster)
        except HsmctlError as error:
            self._backups = error
        self.show()

    @work(group="story", exclusive=True)
    async def ask_story(self) -> None:
        """Read the events of the last day in the background."""
        connection, name, runs = self.session.connection, self._cluster.cluster_id, self.session.fleet.runs
        try:
            self._story = await call(
                lambda: recent_events.read_recent_events(connection, name, runs), seconds=2 * recent_events.SECONDS
            )
        except HsmctlError as error:
            self._story = RecentEvents(interrupted=(), timeline=error)
        self._redraw()

    def _redraw(self) -> None:
        self.recent.draw(self._recent_lines)
        self.detail.draw(self._detail)

    def _verdict(self, width: int) -> list[Spans]:
        """The result of the check, or the next step, then as many problems as fit."""
        cluster, check = self.cluster, self.session.fleet.check(self.cluster)
        found = problems_of(cluster, self.session.fleet)
        lines = result_lines(check, width) if cluster.state in RUNNING_STATES else next_step_lines(cluster, width)
        for problem in found[: _MANY if self.has_class("-tall") else _FEW]:
            lines += note_lines(sign(problem.mark), problem.text)
        return lines

    def _detail(self, room: Size) -> list[Spans]:
        """What is wrong with the selected HSM, changes in progress, facts, certificates and backups."""
        cluster = self.cluster
        told = self._story
        lines = problem_lines(problems_of_hsm(cluster, self.hsm_id, self.fleet), room.width)
        lines += change_lines(self.session.fleet.runs, cluster)
        lines += recent_events.interruption_lines(told.interrupted, room.width) if told else ()
        lines += self._facts(room.width)
        if not self.recent.display:
            lines += self._recent_lines(room)
        lines += [(), *certificate_lines(cluster)]
        if isinstance(self._backups, tuple):
            lines += [(), *backup_lines(self._backups, self._now())]
        return lines

    def _recent_lines(self, room: Size) -> list[Spans]:
        """Events of the last day."""
        happened = (
            list(recent_events.event_lines(self._story.timeline, self._cluster.cluster_id, room)) if self._story else []
        )
        return [(), *happened] if happened else []

    def _facts(self, width: int) -> list[Spans]:
        return fact_lines((*cluster_facts(self.cluster), *self._backup_facts()), width)

    def _backup_facts(self) -> Iterable[Fact]:
        match self._backups:
            case None:
                yield "backups", f"{Mark.PENDING.glyph} loading"
            case HsmctlError() as error:
                yield "backups", f"{Mark.UNREADABLE.glyph} {error}"
            case backups:
                ready = [backup for backup in backups if backup.state is BackupState.READY]
                newest = f", newest {age(self._now(), ready[0].created)} old" if ready else ""
                yield "backups", f"{counted(len(ready), 'backup')} ready{newest}"

    def _columns(self) -> tuple[TableColumn[Hsm], ...]:
        """The columns. They read the current data each time they are drawn."""

        def mark(hsm: Hsm) -> Spans:
            return sign(hsm_mark(hsm, self.cluster, self.fleet)), (f" {hsm.hsm_id}", TextRole.STRONG)

        def zone(hsm: Hsm) -> str:
            names = zone_names(self.cluster.subnets or (hsm.zone,))
            return names.get(hsm.zone, hsm.zone)

        def keys(hsm: Hsm) -> str:
            return key_count(self.session.fleet.check(self.cluster), hsm.hsm_id)

        def why(hsm: Hsm) -> str:
            return hsm_problem(self.cluster, hsm.hsm_id, self.session.fleet)

        return (
            TableColumn(heading=("HSM",), text=lambda hsm: hsm.hsm_id, draw=mark, width=17, grows=True),
            TableColumn(heading=("ZONE",), text=zone, width=4, grows=True),
            TableColumn(heading=("STATE",), text=lambda hsm: state_word(hsm.state), width=6, grows=True),
            TableColumn(heading=("ADDRESS",), text=lambda hsm: hsm.address or "–", width=11, grows=True, from_width=90),
            TableColumn(heading=("KEYS",), text=keys, width=4, align_right=True, grows=True),
            TableColumn(heading=("WHY",), text=why, width=8, grows=True),
            TableColumn(
                heading=("INTERFACE",), text=lambda hsm: hsm.eni_id, role=TextRole.MUTED, width=21, from_width=120
            ),
        )

    def _now(self) -> datetime:
        return self.session.connection.clock.now()
