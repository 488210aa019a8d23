"""The KMS key stores of the region with their keys, and the imported keys."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand, form_command
from hsmctl.screens.state.command_list import COPY, DESCRIBE, FILTER, HELP, LINE, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import BaseScreen, Description
from hsmctl.screens.views.kms_rows import COLUMNS, KmsLine, kms_lines
from hsmctl.screens.widgets.detail import Detail, fact_lines, note_lines
from hsmctl.screens.widgets.facts import error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.app import ComposeResult
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.cluster.io.key_stores import AwsKeyStores
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.key_list import KmsKeyList

SECONDS = 120.0
"""Time limit for reading."""
_NONE: tuple[Spans, ...] = (
    (("No key store and no imported key was found.", TextRole.STRONG),),
    ((":preflight_store", TextRole.ACCENT), ("  checks whether a cluster can have a key store", TextRole.MUTED)),
)


def _form(name: str, says: str, *path: str, changes: bool = True) -> UiCommand:
    return form_command(name, says, "kms", *path, changes=changes)


KMS_FORMS = (
    _form("check_store", "check the key store's cluster against the requirements", "store", "show", changes=False),
    _form("repair_store", "repair the key store", "store", "repair"),
    _form("connect_store", "connect the key store", "store", "connect"),
    _form("disconnect_store", "disconnect the key store", "store", "disconnect"),
    _form("preflight_store", "check whether a cluster can have a key store", "store", "preflight", changes=False),
    _form("create_store", "create a key store", "store", "create"),
    _form("delete_store", "delete the key store", "store", "delete"),
    _form("kms_compare", "find missing and orphaned keys in the key store's cluster", "key", "list", changes=False),
    _form("kms_usage", "show who uses the KMS key", "key", "usage", changes=False),
    _form("kms_create", "create a KMS key in the key store", "key", "create"),
    _form("kms_import", "import a key of an HSM into KMS", "key", "import"),
    _form("kms_enable", "enable the KMS key", "key", "enable"),
    _form("kms_disable", "disable the KMS key", "key", "disable"),
    _form("kms_delete", "schedule the deletion of the KMS key", "key", "delete"),
    _form("kms_undelete", "cancel the deletion of the KMS key", "key", "undelete"),
)


class KmsScreen(BaseScreen):
    """Key stores and KMS keys. It is not about one cluster, because a key store can outlive its cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *KMS_FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, COPY, REFRESH, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession) -> None:
        self._stores: Sequence[KeyStore] = ()
        self._keys: KmsKeyList | None = None
        self._at: datetime | None = None
        self._error: HsmctlError | None = None
        self.verdict = Detail(id="verdict")
        self.lines: Table[KmsLine] = Table(COLUMNS, lambda line: line.identity, id="kms")
        super().__init__(session, ("fleet", "kms"), self.lines)

    @property
    def data_time(self) -> datetime | None:
        """When KMS last answered completely."""
        return self._at

    @property
    def selected_id(self) -> str | None:
        """The id of the selected key store, or the ARN of the key."""
        return self.lines.current.identity if self.lines.current else None

    def body(self) -> ComposeResult:
        """The summary, the table, and the details."""
        yield from (self.verdict, self.lines, self.detail)

    def on_mount(self) -> None:
        """Ask KMS."""
        super().on_mount()
        self.verdict.draw(lambda room: self._summary(room.width))
        self.read()

    def reload(self) -> None:
        """Ask KMS again."""
        self.read()

    def action_refresh(self) -> None:
        """Ask KMS again."""
        self.read()

    def describe(self, width: int) -> Description | None:
        """The selected key store or key in full, or the error."""
        if line := self.lines.current:
            return line.name, fact_lines(line.facts, width)
        return error_details(self._error) if self._error else None

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected key store and key."""
        line = self.lines.current
        known = {"store": line.store, "kms_key": line.key, "compare": "yes"} if line else {}
        return {name: (value,) for name, value in known.items() if value and form.field(name)}

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the key store or key that the form is about."""
        values = self.form_values(form) or {}
        return [((f"  {values[name][0]}", TextRole.STRONG),) for name in ("store", "kms_key") if name in values]

    @work(group="kms", exclusive=True)
    async def read(self) -> None:
        """Read in the background. Key stores are shown first, because keys take longer and need more rights."""
        connection = self.session.connection
        try:
            self._stores = await call(lambda: connection.use(AwsKeyStores).all(), seconds=SECONDS)
            self._fill()
            self._keys = await call(
                lambda: connection.use(KmsKeyReader).list(self._stores, imported=True), seconds=SECONDS
            )
            self._at, self._error = connection.clock.now(), None
        except HsmctlError as error:
            self._error = error
        self.lines.set_empty_text(error_lines(self._error, self.size.width) if self._error else _NONE)
        self._fill()

    def _fill(self) -> None:
        self.lines.show(list(kms_lines(self._stores, self._keys.entries if self._keys else ())))
        self.detail.draw(self._detail)
        self.verdict.refresh(layout=True)
        self.update_header()

    def _summary(self, width: int) -> Iterator[Spans]:
        """How much there is, how much of it needs attention, and what could not be read."""
        if self._keys:
            wrong = [line.mark for line in self.lines.rows.items if line.mark in (Mark.BAD, Mark.ATTENTION)]
            counts = f"{counted(len(self._stores), 'key store')}, {counted(len(self._keys.entries), 'KMS key')}"
            worst = min(wrong, key=list(Mark).index, default=Mark.REPORTED)
            yield from note_lines(
                sign(worst), f"{counted(len(wrong), 'problem')} in {counts}" if wrong else counts, width
            )
        elif not self._error:
            yield from note_lines(sign(Mark.PENDING), "asking KMS", width)
        for unknown in (str(self._error),) if self._error else self._keys.unknown if self._keys else ():
            yield from note_lines(sign(Mark.UNREADABLE), unknown, width)

    def _detail(self, room: Size) -> list[Spans]:
        return fact_lines(self.lines.current.facts, room.width) if self.lines.current else []
