"""The screen of a team's shared state: who holds which lock, and whether the S3 bucket can be used.

If a context sets `state`, its locks, holds and journals are kept in S3, so that operators on several machines do not
change a cluster at the same time. This screen shows what `hsmctl team status` reads, and offers the forms that break a
lock or work offline.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import ClassVar

from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.app.team import Team, TeamStatus
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.settings.hints import STATE_URL, config_set
from hsmctl.base.text_format import age, pluralize
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand, form_command
from hsmctl.screens.state.commands.command_list import DESCRIBE
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.hints import error_text
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import error_details, error_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.state.shared_locks import TeamLock

UNLOCK = form_command("break_lock", "break the selected lock", "team", "unlock")._replace(key="ctrl+d")
VERIFY = form_command("verify_journal", "check the hashes of the journal", "journal", "verify", changes=False)
OFFLINE = form_command(
    "offline", "work without shared locks for an hour during an S3 outage", "team", "offline", label="work offline"
)
ONLINE = form_command(
    "online", "refuse changes again while S3 fails", "team", "online", changes=False, label="work online"
)
_NOT_SHARED: tuple[Spans, ...] = (
    (("To share locks, holds and the journal: " + config_set({"state": STATE_URL}), TextRole.MUTED),),
)
_NO_LOCKS: tuple[Spans, ...] = ((("No machine holds a lock.", TextRole.STRONG),),)


class TeamScreen(BaseScreen):
    """The locks of all machines.

    Each read sets `_status` and `_error`. `_status` stays None if the context shares no state. If the bucket fails,
    `_error` says why, and `_status` has what is still known. An error that the read raises is kept in `own.error`
    instead.
    """

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, UNLOCK, VERIFY, OFFLINE, ONLINE)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (UNLOCK, VERIFY, DESCRIBE)
    reload_seconds = 15.0
    has_verdict = True
    own: OwnData[Sequence[TeamLock]]
    """Reads the shared state in the background, and fills the table and the banner with its locks."""

    def __init__(self, session: ContextSession) -> None:
        self._status: TeamStatus | None = None
        self._error: HsmctlError | None = None
        """Why the shared state cannot be used, though something of it is known."""
        self.locks: Table[TeamLock] = Table(self._columns(), lambda lock: lock.target, id="locks")
        self.own = OwnData(self, "the shared state", self._read_locks, show=self._show_locks, judge=self._verdict)
        super().__init__(session, self.locks)

    @property
    def selected_id(self) -> str | None:
        """Return the target of the selected lock."""
        return self.locks.current.target if self.locks.current else None

    @property
    def detail_title(self) -> str:
        """Return the title of the details, which is the same for all locks."""
        return "Shared state"

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected lock as the form's target."""
        if self.selected_id and form.field("target"):
            return {"target": (self.selected_id,)}
        return {}

    def describe(self, width: int) -> Description | None:
        """Describe the error, or all details."""
        error = self.own.error or self._error
        if error:
            return error_details(error, self.runnable)
        return (self.detail_title, self._detail(Size(width, 0)))

    async def _read_locks(self) -> Sequence[TeamLock]:
        if self.session.connection.context.state is not None:
            self._status, self._error = await call(lambda: self.session.connection.use(Team).status())
        if self._status:
            return self._status.locks or ()
        return ()

    def _show_locks(self, locks: Sequence[TeamLock]) -> None:
        self.list_panel.entitle("Locks")
        if self._error:
            self.locks.set_empty_text(error_lines(self._error, self.locks.size.width, self.runnable))
        elif self._status:
            self.locks.set_empty_text(_NO_LOCKS)
        else:
            self.locks.set_empty_text(_NOT_SHARED)
        self.locks.show(locks)

    def _verdict(self, locks: Sequence[TeamLock], width: int) -> list[Spans]:
        """Return the banner, which says whether the state is shared and usable, and whether locks have expired.

        The bucket's error is added only if there are locks, because an empty table shows that error itself.
        """
        if self._status is None:
            return verdict_lines(Mark.REPORTED, "local", "Locks, holds and the journal are on this machine only", width)
        if self._error:
            why = []
            if locks:
                why = note_lines(sign(Mark.BAD), self.runnable(error_text(self._error)), width)
            return [*verdict_lines(Mark.BAD, "failed", "The shared state cannot be used", width), *why]
        if expired := sum(lock.expired for lock in locks):
            return verdict_lines(Mark.ATTENTION, "warning", f"{pluralize(expired, 'lock')} expired", width)
        says = f"{pluralize(len(locks), 'lock')}, journals of {pluralize(len(self._status.machines), 'machine')}"
        return verdict_lines(Mark.REPORTED, "shared", says, width)

    def _detail(self, room: Size) -> list[Spans]:
        if self._status is None:
            return []
        lock = self.locks.current
        width = room.width
        holder = []
        if lock:
            holder = [
                ("Holder", f"{lock.owner} on {lock.machine}, process {lock.pid}"),
                ("Last seen", f"{self._age(lock.renewed_at)} ago"),
            ]
        journals = []
        for journal in self._status.machines:
            says = pluralize(journal.records, "record")
            if journal.last_at:
                says += f", last {self._age(journal.last_at)} ago by {journal.last_user}"
            journals.append((journal.machine, says))
        bucket = section("Bucket", self._status.facts(), width)
        return [*section("Lock", holder, width), *bucket, *section("Journals", journals, width)]

    def _age(self, moment: datetime | None) -> str:
        return age(self.session.connection.clock.now(), moment)

    def _columns(self) -> tuple[TableColumn[TeamLock], ...]:
        return (
            TableColumn(heading=("LOCK",), text=lambda lock: lock.target, role=TextRole.STRONG, width=21),
            TableColumn(heading=("STATE",), text=_state, draw=_state_cell, width=10),
            TableColumn(heading=("OWNER",), text=lambda lock: lock.owner, width=12),
            TableColumn(heading=("MACHINE",), text=lambda lock: lock.machine, width=16, grows=True),
            TableColumn(
                heading=("AGE",),
                text=lambda lock: self._age(lock.since),
                sort_key=lambda lock: -(lock.since or lock.renewed_at).timestamp(),
                width=6,
                align_right=True,
            ),
        )


def _state(lock: TeamLock) -> str:
    return "expired" if lock.expired else "held"


def _state_cell(lock: TeamLock) -> Spans:
    mark = Mark.ATTENTION if lock.expired else Mark.PENDING
    return sign(mark), (f" {_state(lock)}", TextRole.PLAIN)
