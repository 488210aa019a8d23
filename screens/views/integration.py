"""The servers and programs that use keys: their checks, worst first, each with its fix."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import COPY, DESCRIBE, HELP, LINE, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import BaseScreen, Description
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.base.errors import HsmctlError
from hsmctl.base.findings import FindingLevel
from hsmctl.base.marks import Mark
from hsmctl.integration.checks import IntegrationChecks
from hsmctl.integration.rules.finding import CheckedIntegration, summary, worst

_SECONDS = 90.0
_ORDER = list(FindingLevel)
_ASKING: tuple[Spans, ...] = (((f"{Mark.PENDING.glyph} checking the client hosts", TextRole.ACCENT),),)
_NONE: tuple[Spans, ...] = (
    (("no integrations", TextRole.PLAIN),),
    ((":apply sets up NGINX, Apache, HAProxy, Tomcat, Java, PKCS#11 or Oracle", TextRole.MUTED),),
    ((":guide shows the steps for Windows and Vault", TextRole.MUTED),),
)
APPLY = UiCommand(
    name="apply", help="set up, change or repair an integration", form=("integration", "apply"), changes=True, key="e"
)
_FORMS = (
    APPLY,
    UiCommand(name="plan", help="show every line that apply would write", form=("integration", "plan")),
    UiCommand(
        name="remove_integration",
        help="remove this integration; its keys stay",
        form=("integration", "remove"),
        changes=True,
    ),
    UiCommand(name="guide", help="show the steps for Windows, Vault or SQL Server", form=("integration", "guide")),
)


def _keys(checked: CheckedIntegration) -> str:
    return ", ".join(key.label for key in checked.integration.keys) if checked.integration else ""


def _rank(checked: CheckedIntegration) -> int:
    return _ORDER.index(worst(checked.findings))


COLUMNS: tuple[TableColumn[CheckedIntegration], ...] = (
    TableColumn(heading=("NAME",), text=lambda each: each.name or "–", width=10, grows=True),
    TableColumn(heading=("HOST",), text=lambda each: each.host, width=8, grows=True),
    TableColumn(heading=("PRODUCT",), text=lambda each: each.integration.product if each.integration else "", width=8),
    TableColumn(
        heading=("CHECK",),
        text=lambda each: summary(each.findings),
        draw=lambda each: (sign(worst(each.findings).mark), (f" {summary(each.findings)}", TextRole.PLAIN)),
        sort_key=_rank,
        width=24,
        grows=True,
    ),
    TableColumn(heading=("KEYS",), text=_keys, role=TextRole.MUTED, width=16, grows=True, from_width=100),
)


class IntegrationScreen(BaseScreen):
    """The integrations on the client hosts of the context."""

    reload_seconds = 900.0
    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *_FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, APPLY, COPY, REFRESH, LINE, HELP)

    def __init__(self, session: ContextSession) -> None:
        self._checked_at: datetime | None = None
        self._error: HsmctlError | None = None
        self.integrations: Table[CheckedIntegration] = Table(
            COLUMNS, lambda each: (each.host, each.name), id="integrations", empty=_ASKING
        )
        super().__init__(session, self.integrations)

    @property
    def data_time(self) -> datetime | None:
        """When the last check ended."""
        return self._checked_at

    @property
    def selected_id(self) -> str | None:
        """The first fix for the selected integration, else its name."""
        found = self.integrations.current
        return next((each.fix for each in found.worst_first if each.fix), found.name) if found else None

    def on_mount(self) -> None:
        """Check the integrations."""
        super().on_mount()
        self.reload()

    def describe(self, width: int) -> Description | None:
        """All findings of the selected integration, or the error."""
        found = self.integrations.current
        if found is None:
            return error_details(self._error) if self._error else None
        return str(found.integration or found.host), list(_lines(found, width))

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected integration. Its cluster is left out, because the record has it."""
        found = self.integrations.current
        return {"name": (found.name,), "host": (found.host,)} if found and form.field("name") else {}

    def action_open(self) -> None:
        """Show all findings."""
        self.action_describe()

    def action_refresh(self) -> None:
        """Check again."""
        self.reload()

    def reload(self) -> None:
        """Check again in the background; the old results stay until then."""
        self._check()

    @work(group="integrations", exclusive=True)
    async def _check(self) -> None:
        connection = self.session.connection
        checked: Sequence[CheckedIntegration] = ()
        try:
            checked = await call(
                lambda: connection.use(IntegrationChecks).check(seconds=_SECONDS), seconds=2 * _SECONDS
            )
            self._error = None
        except HsmctlError as error:
            self._error = error
        self._checked_at = connection.clock.now()
        self.integrations.set_empty_text(error_lines(self._error, self.size.width) if self._error else _NONE)
        self.integrations.show(sorted(checked, key=_rank))
        self.detail.update()
        self.update_header()

    def _detail(self, room: Size) -> list[Spans]:
        found = self.integrations.current
        return list(_lines(found, room.width)) if found else []


def _lines(checked: CheckedIntegration, width: int) -> Iterator[Spans]:
    for each in checked.worst_first:
        yield from note_lines(sign(each.level.mark), f"{each.what}: {each.says}", width)
        if each.fix:
            yield from note_lines((" ", TextRole.PLAIN), f"fix: {each.fix}", width)
    if one := checked.integration:
        facts: tuple[Fact, ...] = (
            ("library", one.library),
            ("keys in", one.cluster_id or one.token),
            ("files", one.path()),
        )
        yield from fact_lines(facts, width)
