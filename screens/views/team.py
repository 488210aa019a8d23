"""The shared state of a team: who holds which lock, and whether the bucket can be used."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand, form_command
from hsmctl.screens.state.command_list import DESCRIBE
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import BaseScreen, Description
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.app.team import Team, TeamStatus
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, counted
from hsmctl.state.shared_locks import TeamLock

UNLOCK = form_command("break_lock", "break the selected lock", "team", "unlock")
VERIFY = form_command("verify_journal", "check the hashes of the journal", "journal", "verify", changes=False)
OFFLINE = form_command("offline", "allow changes for one hour although S3 fails", "team", "offline")
ONLINE = form_command("online", "refuse changes again while S3 fails", "team", "online", changes=False)
_READING: tuple[Spans, ...] = ((sign(Mark.PENDING), (" reading the shared state", TextRole.ACCENT)),)
_NOT_SHARED: tuple[Spans, ...] = (
    (("Locks, holds and the journal are on this machine only.", TextRole.STRONG),),
    (('To share them, set state = "s3://BUCKET/PREFIX" in the context.', TextRole.MUTED),),
)
_NO_LOCKS: tuple[Spans, ...] = ((("No machine holds a lock.", TextRole.STRONG),),)


class TeamScreen(BaseScreen):
    """The locks of all machines."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, UNLOCK, VERIFY, OFFLINE, ONLINE)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, UNLOCK)
    reload_seconds = 15.0

    def __init__(self, session: ContextSession) -> None:
        self._status: TeamStatus | None = None
        self._error: HsmctlError | None = None
        self._at: datetime | None = None
        self.locks: Table[TeamLock] = Table(self._columns(), lambda lock: lock.target, id="locks", empty=_READING)
        super().__init__(session, self.locks)

    @property
    def data_time(self) -> datetime | None:
        """When the locks were read."""
        return self._at

    @property
    def selected_id(self) -> str | None:
        """The target of the selected lock."""
        return self.locks.current.target if self.locks.current else None

    def on_mount(self) -> None:
        """Read the shared state."""
        super().on_mount()
        self.read()

    def action_refresh(self) -> None:
        """Read the shared state again."""
        self.read()

    def reload(self) -> None:
        """Read the shared state again."""
        self.read()

    def form_values(self, form: Form) -> FieldValues | None:
        """The selected lock."""
        return {"target": (self.selected_id,)} if self.selected_id and form.field("target") else {}

    def describe(self, width: int) -> Description | None:
        """The error, or all details."""
        return error_details(self._error) if self._error else ("shared state", fact_lines(self._facts(), width))

    @work(group="team", exclusive=True)
    async def read(self) -> None:
        """Read the shared state in the background."""
        if self.session.connection.context.state is None:
            self.locks.set_empty_text(_NOT_SHARED)
            return
        try:
            self._status, self._error = await call(lambda: self.session.connection.use(Team).status())
        except HsmctlError as error:
            self._status, self._error = None, error
        self._at = self.session.connection.clock.now()
        self.locks.set_empty_text(error_lines(self._error, self.size.width) if self._error else _NO_LOCKS)
        self.locks.show(list(self._status.locks or ()) if self._status else [])
        self.detail.draw(self._detail)
        self.update_header()

    def _detail(self, room: Size) -> list[Spans]:
        return fact_lines(self._facts(), room.width)

    def _facts(self) -> Iterator[Fact]:
        if self._status is None:
            return
        if lock := self.locks.current:
            yield "holder", f"{lock.owner} on {lock.machine}, process {lock.pid}, seen {self._age(lock.renewed_at)} ago"
            if self._error:
                yield "error", f"{self._error}; {self._error.hint}"
        yield from self._status.facts()
        for each in self._status.machines:
            last = f", last {self._age(each.last_at)} ago by {each.last_user}" if each.last_at else ""
            yield "journal", f"{each.machine}: {counted(each.records, 'record')}{last}"

    def _age(self, moment: datetime | None) -> str:
        return age(self.session.connection.clock.now(), moment)

    def _columns(self) -> tuple[TableColumn[TeamLock], ...]:
        return (
            TableColumn(heading=("LOCK",), text=lambda lock: lock.target, role=TextRole.STRONG, width=21),
            TableColumn(heading=("STATE",), text=_state, draw=_drawn_state, width=10),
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


def _drawn_state(lock: TeamLock) -> Spans:
    return sign(Mark.ATTENTION if lock.expired else Mark.PENDING), (f" {_state(lock)}", TextRole.PLAIN)
