"""The screen of a cluster's backups: their age, expiry, copies in other regions and restore tests.

The banner rates the newest backup, copy and drill.
"""

import shlex
from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta
from functools import partial
from itertools import groupby
from typing import ClassVar

from textual import on, work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, instant, join_first_names
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.rules.past_drills import PastDrill, failure_of_backup, unresolved_failure
from hsmctl.connection import Connection
from hsmctl.posture.rules.backup_rules import OLDEST_COPY
from hsmctl.posture.rules.facts import BackupCopies
from hsmctl.recovery.rules.proof import PROOF_AGE
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand, form_command, report_command
from hsmctl.screens.state.commands.command_list import CHECK, FILTER
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import problem_verdict
from hsmctl.screens.state.words.capitals import sentence
from hsmctl.screens.views.initialization.screen import UP
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import Detail, heading
from hsmctl.screens.widgets.facts import muted_lines, section, status_line
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.panel import Panel
from hsmctl.screens.widgets.table import Table
from hsmctl.status.rules.problem import StatusTopic

COPY = form_command("copy_backup", "copy a backup to another region", "backup", "copy")._replace(
    key="plus", label="copy to region"
)
DELETE = form_command("delete_backup", "delete a backup; it can be undeleted for 7 days", "backup", "delete")._replace(
    key="ctrl+d", label="delete", at_once=True
)
_HOW_TAKEN: Spans = ((" AWS backs up daily and when an HSM is added or removed, never on request.", TextRole.MUTED),)
DRILL = form_command("drill", "restore a backup into a temporary cluster and compare it", "backup", "drill")._replace(
    key="T", label="restore test", aliases=("restore test",)
)
RESTORE = UiCommand(
    name="restore", help="restore the backup to a new cluster", key="N", takes=ArgumentKind.BACKUP, changes=True
)
UNDELETE = form_command("restore_backup", "cancel the deletion of a backup", "backup", "restore")._replace(
    key="U", label="undelete", aliases=("undelete",), at_once=True
)
FORMS = (
    RESTORE,
    COPY,
    DRILL,
    DELETE,
    UNDELETE,
    form_command("retain_backup", "keep a backup forever, whatever the cluster's retention is", "backup", "retain"),
    form_command("release_backup", "apply the cluster's retention to a backup again", "backup", "release"),
    form_command("share_backup", "let other accounts restore a backup", "backup", "share"),
    form_command("unshare_backup", "stop sharing a backup", "backup", "unshare", label="stop sharing"),
)
REPORTS = (
    report_command(
        "inspect_backup", "show who a backup is shared with, and whether it can be deleted", "backup", "inspect"
    ),
    report_command("all_backups", "list the backups of the region, also of deleted clusters", "backup", "list"),
)
_NO_BACKUP_LINES = (
    (("No backup yet. CloudHSM makes one every day, and when an HSM is added or deleted.", TextRole.MUTED),),
)


class BackupsScreen(ClusterBaseScreen):
    """The backups of one cluster, newest first."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *FORMS, *REPORTS, CHECK)
    split = "-beside -fitted"
    own: OwnData[Sequence[Backup]]
    """Loads the backups in the background, and fills the table and the verdict with them."""

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._copies: BackupCopies | None = None
        self._drills: Sequence[PastDrill] = ()
        self._calendar = Detail()
        self.backups: Table[Backup] = Table(self._columns(), lambda backup: backup.backup_id, id="backups")
        self.backups.lists_targets = True
        self.own = OwnData(
            self,
            "the backups",
            self._read_backups,
            show=self._show_backups,
            judge=self._verdict,
            empty=_NO_BACKUP_LINES,
        )
        super().__init__(session, cluster, self.backups)

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected backup."""
        return self.backups.current.backup_id if self.backups.current else None

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer: those that apply to the selected backup."""
        commands = (RESTORE, UNDELETE, COPY, DRILL, DELETE, FILTER)
        return tuple(command for command in commands if not self.why_unfit(command))

    def why_unfit(self, command: UiCommand) -> str:
        """Return why a command does not apply to the selected backup, or an empty string if it does."""
        backup = self.backups.current
        if backup is None or command not in FORMS:
            return ""
        required_state = BackupState.PENDING_DELETION if command is UNDELETE else BackupState.READY
        if backup.state is required_state:
            return ""
        return f"the backup is {backup.state.upper()}"

    async def action_restore(self, backup_id: str = "") -> None:
        """Open the form that restores the named or the selected backup."""
        backup_id = backup_id or self.selected_id or ""
        if not backup_id:
            self.warn("no backup is selected")
        elif backup_id == self.selected_id and (why := self.why_unfit(RESTORE)):
            self.warn(f"Only a READY backup can be restored; {why}")
        else:
            await self.perform(UP, shlex.join(("--from-backup", backup_id)))

    @on(Table.Moved)
    def _follow_selected_backup(self) -> None:
        self.update_header()

    def body(self) -> ComposeResult:
        """Lay out the verdict, the list with its details, and the calendar."""
        yield from super().body()
        yield Panel("Days with a backup", self._calendar, note="■ ready   · none", id="calendar", classes="fitted")

    def action_refresh(self) -> None:
        """Read the backups again, and the cluster's status, on which the verdict is based."""
        super().action_refresh()
        self.hsmctl_app.look(afresh=True)

    async def _read_backups(self) -> Sequence[Backup]:
        """Read the cluster's restore tests from the journal, then return its backups from AWS."""
        drills = await call(lambda: self.session.connection.use(Backups).drills())
        self._drills = [drill for drill in drills if drill.cluster_id == self.cluster.cluster_id]
        backups = await self.session.backups(self.cluster)
        self._read_copies()
        return backups

    def show(self) -> None:
        """Take the backups from a newer status."""
        facts = self.fleet.facts(self.cluster)
        if facts and isinstance(facts.backups, Ok) and facts.backups.value is not self.own.value:
            self.own.take(facts.backups.value, facts.at)

    def _show_backups(self, backups: Sequence[Backup]) -> None:
        self.backups.show(backups)
        self.backups.point_out_new_rows()
        self._calendar.show(list(_calendar_lines(backups, self.session.connection.clock.now().date())))

    @work(group="copies", exclusive=True)
    async def _read_copies(self) -> None:
        """Search the other regions for copies in the background. A failure is shown as unread regions."""
        try:
            self._copies = await call(partial(_copies_elsewhere, self.session.connection))
        except HsmctlError as error:
            self._copies = BackupCopies(copies=(), unread={"the other regions": str(error)})
        self.backups.redraw()
        self.verdict.update()
        self.detail.update()

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Return the completions for an argument on the command line, including backup ids."""
        if takes is ArgumentKind.BACKUP:
            return [backup.backup_id for backup in self.backups.rows.items]
        return super().arguments(takes)

    def form_values(self, form: Form) -> FieldValues:
        """Return the initial values of a form: the cluster and the selected backup.

        The undelete form stays empty if the selected backup is not deleted, so that it offers the deleted ones.
        """
        if form.path == ("backup", "list") or (form.path == UNDELETE.form and self.why_unfit(UNDELETE)):
            return {}
        values = dict(self.cluster_values(form))
        if self.selected_id and form.field("backup"):
            values["backup"] = (self.selected_id,)
        return values

    def _verdict(self, _: Sequence[Backup], width: int) -> list[Spans]:
        return [
            *self._backup_verdict_lines(width),
            status_line((self._copy_status(), self._drill_status())),
            _HOW_TAKEN,
        ]

    def _copy_status(self) -> tuple[Mark, str]:
        """Return a mark and a phrase for the newest READY copy in another region."""
        if self._copies is None:
            return Mark.PENDING, "Looking for copies"
        own_copies = (copy for copy in self._copies.copies if copy.source_cluster == self.cluster.cluster_id)
        ready = [
            (copy.created, _region(copy)) for copy in own_copies if copy.state is BackupState.READY and copy.created
        ]
        if ready:
            (created, region) = max(ready)
            now = self.session.connection.clock.now()
            mark = Mark.REPORTED if now - created <= OLDEST_COPY else Mark.ATTENTION
            return mark, f"Copy in {region}, {age(now, created)} old"
        if self._copies.unread:
            return Mark.UNREADABLE, f"Copies unknown in {join_first_names(list(self._copies.unread), 1)}"
        return Mark.ATTENTION, "No copy in another region"

    def _drill_status(self) -> tuple[Mark, str]:
        """Return a mark and a phrase for the restore tests.

        An unresolved failure decides. Otherwise the newest pass is shown, as a warning if it is older than `PROOF_AGE`.
        """
        now = self.session.connection.clock.now()
        failed = unresolved_failure(self.cluster.cluster_id, self._drills)
        if failed:
            return Mark.BAD, f"Restore test failed {age(now, failed.at)} ago"
        if passed := next((drill for drill in self._drills if drill.passed), None):
            mark = Mark.REPORTED if now - passed.at <= PROOF_AGE else Mark.ATTENTION
            return mark, f"Restore test passed {age(now, passed.at)} ago"
        return Mark.UNPROVEN, "No restore test in the journal"

    def _copies_of(self, backup: Backup) -> list[Backup]:
        if self._copies:
            return [copy for copy in self._copies.copies if copy.source_backup == backup.backup_id]
        return []

    def _drills_of(self, backup: Backup) -> list[PastDrill]:
        """Return the restore tests of a backup and of its copies."""
        backup_ids = {backup.backup_id, *(copy.backup_id for copy in self._copies_of(backup))}
        return [drill for drill in self._drills if drill.backup_id in backup_ids]

    def _backup_verdict_lines(self, width: int) -> list[Spans]:
        """Return the banner with the status check's result for the backups, and the retention."""
        status = self.fleet.statuses.get(self.cluster.cluster_id)
        finding = None
        if status:
            finding = status.worst_finding(StatusTopic.BACKUP)
        retention = ""
        if self.cluster.backup_retention_days:
            retention = f"Kept for {self.cluster.backup_retention_days} days"
        if problem := self.problem:
            return verdict_lines(*problem_verdict(problem), width, retention)
        if finding:
            return verdict_lines(
                *self.banner_verdict((finding.mark, "current", sentence(finding.says))), width, retention
            )
        if status:
            return verdict_lines(Mark.UNPROVEN, "not due", "CloudHSM makes no backups in this state", width, retention)
        return verdict_lines(Mark.PENDING, "checking", "Reading the backups", width)

    def _expiry_text(self, backup: Backup) -> str:
        """Return the date on which AWS deletes a backup, "never", or an empty string if unknown."""
        days = self.cluster.backup_retention_days
        if backup.never_expires:
            return "never"
        if backup.deleted:
            return f"{backup.deleted:%Y-%m-%d}"
        if backup.created and days:
            return f"{backup.created + timedelta(days=days):%Y-%m-%d}"
        return ""

    def _detail(self, room: Size) -> list[Spans]:
        backup = self.backups.current
        if backup is None:
            return []
        expiry_label = "Gone after" if backup.deleted else "Expires"
        copied_at = ""
        if backup.copied:
            copied_at = instant(backup.copied)
        facts = (
            ("State", backup.state.replace("_", " ")),
            ("Created", instant(backup.created)),
            (expiry_label, self._expiry_text(backup)),
            ("HSM type", f"{backup.hsm_type} {backup.mode}".strip()),
            ("Copied from", f"{backup.source_backup} {backup.source_region}".strip()),
            ("Copied", copied_at),
            ("Tags", ", ".join(f"{name}={value}" for name, value in sorted(backup.tags.items()))),
        )
        width = room.width
        copies = [
            (_region(copy), f"{copy.backup_id} {copy.state.replace('_', ' ')}") for copy in self._copies_of(backup)
        ]
        if self._copies and self._copies.unread:
            copies.append(("Not read", join_first_names(list(self._copies.unread), 3)))
        drills = [(f"{drill.at:%Y-%m-%d}", f"{_result(drill)}: {drill.says}") for drill in self._drills_of(backup)]
        lines = [*section("Backup", facts, width)]
        if copy_lines := section("Copies in other regions", copies, width):
            lines += copy_lines
        elif self._copies:
            lines += [heading("Copies in other regions"), (SPACE, *keycap("+", "None yet; copy it")), ()]
        else:
            lines += [heading("Copies in other regions"), *muted_lines("Reading", width), ()]
        if drill_lines := section("Restore tests", drills, width):
            lines += drill_lines
        else:
            lines += [heading("Restore tests"), (SPACE, *keycap("T", "None yet; test it")), ()]
        if backup.arn:
            lines += [heading("ARN"), *muted_lines(backup.arn, width)]
        return lines

    def _columns(self) -> tuple[TableColumn[Backup], ...]:
        def draw_id(backup: Backup) -> Spans:
            mark = Mark.BAD if test_result(backup) == "failed" else backup.state.mark
            return sign(mark), (f" {backup.backup_id}", TextRole.PLAIN)

        def test_result(backup: Backup) -> str:
            failures = (failure_of_backup(tested, self._drills) for tested in (backup, *self._copies_of(backup)))
            return next(map(_result, (*filter(None, failures), *self._drills_of(backup))), "")

        def copy_regions(backup: Backup) -> str:
            return " ".join(map(_region, self._copies_of(backup)))

        def age_text(backup: Backup) -> str:
            return age(self.session.connection.clock.now(), backup.created)

        def creation_time(backup: Backup) -> datetime:
            return backup.created or self.session.connection.clock.now()

        return (
            TableColumn(heading=("BACKUP",), text=lambda backup: backup.backup_id, draw=draw_id, width=20),
            TableColumn(
                heading=("CREATED",),
                text=lambda backup: f"{creation_time(backup):%Y-%m-%d %H:%M}",
                width=16,
                from_width=100,
            ),
            TableColumn(heading=("AGE",), text=age_text, sort_key=creation_time, width=6, align_right=True),
            TableColumn(heading=("STATE",), text=lambda backup: backup.state.replace("_", " "), width=5, grows=True),
            TableColumn(heading=("EXPIRES",), text=self._expiry_text, role=TextRole.MUTED, width=10),
            TableColumn(heading=("COPIES",), text=copy_regions, width=9, grows=True),
            TableColumn(heading=("TEST",), text=test_result, width=6),
        )


def _calendar_lines(backups: Sequence[Backup], today: date) -> Iterator[Spans]:
    """Yield a calendar of this month and the three before, with a square for each day with a READY backup."""
    backup_days = {backup.created.date() for backup in backups if backup.created and backup.state is BackupState.READY}
    first_day = (today.replace(day=1) - timedelta(days=80)).replace(day=1)
    day_scale = "".join(map(_day_label, range(1, 32)))
    yield ((" " * 9 + day_scale, TextRole.MUTED),)
    days = (first_day + timedelta(days=count) for count in range((today - first_day).days + 1))
    for month, days_of_month in groupby(days, key=lambda day: f" {day:%b %Y}"):
        yield (month, TextRole.MUTED), *(_day_sign(day, backup_days) for day in days_of_month)


def _day_label(day: int) -> str:
    if day == 1 or day % 5 == 0:
        return f"{day:>2} "
    return "   "


def _day_sign(day: date, backup_days: set[date]) -> tuple[str, TextRole]:
    if day in backup_days:
        return " ■ ", TextRole.GOOD
    return " · ", TextRole.LINE


def _copies_elsewhere(connection: Connection) -> BackupCopies:
    """Return the copies of this region's backups that are in other regions."""
    from hsmctl.posture.posture import PostureChecks

    return connection.use(PostureChecks).copies_elsewhere()


def _region(backup: Backup) -> str:
    """Return the region in a backup's ARN."""
    return next(iter(backup.arn.split(":")[3:4]), "another region")


def _result(drill: PastDrill) -> str:
    return "passed" if drill.passed else "failed"
