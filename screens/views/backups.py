"""A cluster's backups: when each was made, when it expires, and where a copy came from."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import ClassVar

from hsmctl.screens.state.cluster_problems import finding_mark
from hsmctl.screens.state.cluster_verdict import problem_word
from hsmctl.screens.state.command import ArgumentKind, UiCommand, form_command
from hsmctl.screens.state.command_list import FILTER
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.problem_panel import sentence
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, instant
from hsmctl.status.rules.finding import StatusTopic

COPY = form_command("copy_backup", "copy a backup to another region", "backup", "copy")._replace(
    key="plus", label="copy to region"
)
DELETE = form_command("delete_backup", "delete a backup; it can be restored for 7 days", "backup", "delete")._replace(
    key="ctrl+d", label="delete"
)
FORMS = (
    COPY,
    DELETE,
    form_command("restore_backup", "restore a deleted backup", "backup", "restore"),
    form_command("retain_backup", "keep a backup forever, whatever the cluster's retention is", "backup", "retain"),
    form_command("release_backup", "apply the cluster's retention to a backup again", "backup", "release"),
)
_MARKS = {BackupState.READY: Mark.REPORTED, BackupState.CREATE_IN_PROGRESS: Mark.PENDING}
_NONE = ((("No backup yet. CloudHSM makes one every day, and when an HSM is added or deleted.", TextRole.MUTED),),)


class BackupsScreen(ClusterBaseScreen):
    """The backups of one cluster, newest first."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (COPY, DELETE, FILTER)
    details_beside = True

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        reading = ((sign(Mark.PENDING), (" reading the backups", TextRole.MUTED)),)
        self.backups: Table[Backup] = Table(self._columns(), lambda it: it.backup_id, id="backups", empty=reading)
        super().__init__(session, cluster, self.backups)

    @property
    def selected_id(self) -> str | None:
        """The id of the selected backup."""
        return self.backups.current.backup_id if self.backups.current else None

    def on_mount(self) -> None:
        """Read the backups."""
        super().on_mount()
        self.reload()

    def show(self) -> None:
        """Show the verdict."""
        self.verdict.draw(self._verdict)

    def reload(self) -> None:
        """Read the backups again."""
        self._read()

    def action_refresh(self) -> None:
        """Ask AWS again."""
        super().action_refresh()
        self.reload()

    @work(group="backups", exclusive=True)
    async def _read(self) -> None:
        try:
            self.backups.show(await self.session.backups(self.cluster))
            self.backups.set_empty_text(_NONE)
        except HsmctlError as error:
            self.backups.set_empty_text(error_lines(error, self.backups.size.width))

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the backups for completion, too."""
        if takes is ArgumentKind.BACKUP:
            return [each.backup_id for each in self.backups.rows.items]
        return super().arguments(takes)

    def form_values(self, form: Form) -> FieldValues:
        """Fill in the selected backup."""
        selected = {"backup": (self.selected_id,)} if self.selected_id and form.field("backup") else {}
        return {**self.cluster_values(form), **selected}

    def describe(self, width: int) -> Description | None:
        """The facts of the selected backup."""
        return (self.selected_id, self._detail(Size(width, 0))) if self.selected_id else None

    def _verdict(self, room: Size) -> list[Spans]:
        status = self.fleet.statuses.get(self.cluster.cluster_id)
        finding = status.on(StatusTopic.BACKUP) if status else None
        kept = f"kept for {self.cluster.backup_retention_days} days" if self.cluster.backup_retention_days else ""
        if problem := self.problem:
            return verdict_lines(problem.mark, problem_word(problem), sentence(problem.text), room.width, kept)
        if finding:
            return verdict_lines(finding_mark(finding), "current", sentence(finding.says), room.width, kept)
        if status:
            return verdict_lines(Mark.UNPROVEN, "not due", "CloudHSM makes no backups in this state", room.width, kept)
        return verdict_lines(Mark.PENDING, "checking", "Reading the backups", room.width)

    def _expires(self, backup: Backup) -> str:
        days = self.cluster.backup_retention_days
        end = backup.deleted or (backup.created + timedelta(days=days) if backup.created and days else None)
        return "never" if backup.never_expires else f"{end:%Y-%m-%d}" if end else ""

    def _detail(self, room: Size) -> list[Spans]:
        backup = self.backups.current
        if backup is None:
            return []
        facts = (
            ("State", backup.state.upper()),
            ("Created", instant(backup.created)),
            ("Restorable until" if backup.deleted else "Expires", self._expires(backup)),
            ("HSM type", f"{backup.hsm_type} {backup.mode}".strip()),
            ("Copied from", f"{backup.source_backup} {backup.source_region}".strip()),
            ("Copied", instant(backup.copied) if backup.copied else ""),
            ("Tags", ", ".join(f"{name}={value}" for name, value in sorted(backup.tags.items()))),
            ("ARN", backup.arn),
        )
        return fact_lines(facts, room.width)

    def _columns(self) -> tuple[TableColumn[Backup], ...]:
        def named(backup: Backup) -> Spans:
            return sign(_MARKS.get(backup.state, Mark.ATTENTION)), (f" {backup.backup_id}", TextRole.PLAIN)

        def old(backup: Backup) -> str:
            return age(self.session.connection.clock.now(), backup.created)

        def made(backup: Backup) -> datetime:
            return backup.created or self.session.connection.clock.now()

        return (
            TableColumn(heading=("BACKUP",), text=lambda backup: backup.backup_id, draw=named, width=20),
            TableColumn(heading=("CREATED",), text=lambda backup: f"{made(backup):%Y-%m-%d %H:%M}", width=16),
            TableColumn(heading=("AGE",), text=old, sort_key=made, role=TextRole.MUTED, width=6, align_right=True),
            TableColumn(heading=("STATE",), text=lambda it: it.state.replace("_", " "), width=5, grows=True),
            TableColumn(heading=("EXPIRES",), text=self._expires, role=TextRole.MUTED, width=10),
        )
