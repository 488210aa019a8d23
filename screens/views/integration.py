"""The servers and programs that use keys: their checks, worst first, each with its fix."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import COPY, FILTER, FIX, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import BaseScreen
from hsmctl.screens.views.finding_fix import finding_fix, fix_title
from hsmctl.screens.views.own_data import OwnData
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted
from hsmctl.integration.checks import IntegrationChecks
from hsmctl.integration.rules.finding import CheckedIntegration, summary, worst

_SECONDS = 90.0
_ORDER = list(FindingLevel)
_NONE: tuple[Spans, ...] = (
    (("No server or program is set up yet.", TextRole.STRONG),),
    keycap("e", "Set up NGINX, Apache, HAProxy, Tomcat, Java, PKCS#11 or Oracle"),
    ((":guide", TextRole.ACCENT), (" shows the steps for Windows and Vault", TextRole.MUTED)),
)
APPLY = UiCommand(
    name="apply",
    help="set up, change or repair an integration",
    form=("integration", "apply"),
    changes=True,
    key="e,plus",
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
    main_commands: ClassVar[tuple[UiCommand, ...]] = (APPLY, FIX, COPY, REFRESH, FILTER)
    has_verdict = True
    own: OwnData[Sequence[CheckedIntegration]]

    def __init__(self, session: ContextSession) -> None:
        self.integrations: Table[CheckedIntegration] = Table(COLUMNS, lambda it: (it.host, it.name), id="integrations")
        self.own = OwnData(
            self, "the client hosts", self._ask, show=self.integrations.show, judge=_verdict, empty=_NONE
        )
        super().__init__(session, self.integrations)

    @property
    def selected_id(self) -> str | None:
        """The first fix for the selected integration, else its name."""
        found = self.integrations.current
        return next((each.fix for each in found.worst_first if each.fix), found.name) if found else None

    @property
    def detail_title(self) -> str:
        """The selected integration."""
        found = self.integrations.current
        return found.name or found.host if found else "Details"

    @property
    def selected_fix(self) -> Fix:
        """The fix of the worst finding of the selected integration that has one."""
        found = self.integrations.current
        first = next((each for each in found.worst_first if each.fix), None) if found else None
        return finding_fix(first.fix) if first else NO_FIX

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected integration. Its cluster is left out, because the record has it."""
        found = self.integrations.current
        return {"name": (found.name,), "host": (found.host,)} if found and form.field("name") else {}

    async def _ask(self) -> Sequence[CheckedIntegration]:
        connection = self.session.connection
        checked = await call(lambda: connection.use(IntegrationChecks).check(seconds=_SECONDS), seconds=2 * _SECONDS)
        return sorted(checked, key=_rank)

    def _detail(self, room: Size) -> list[Spans]:
        found, width, fix = self.integrations.current, room.width, fix_title(self.selected_fix)
        if found is None:
            return []
        lines: list[Spans] = []
        for each in (each for each in found.worst_first if each.level is not FindingLevel.OK):
            says = f"{capital(each.says)}. Fix: {each.fix}" if each.fix else capital(each.says)
            lines += finding_lines(each.level.mark, capital(each.what), says, width, fix=fix if each.fix else "")
            fix = "" if each.fix else fix
        if passed := [each for each in found.worst_first if each.level is FindingLevel.OK]:
            told = (note_lines(sign(Mark.REPORTED), f"{capital(each.what)}: {each.says}", width) for each in passed)
            lines += [heading("Passed"), *(line for part in told for line in part), ()]
        if one := found.integration:
            facts = ("Library", one.library), ("Keys in", one.cluster_id or one.token), ("Files", one.path())
            lines += section("Setup", facts, width)
        return lines


def _verdict(checked: Sequence[CheckedIntegration], width: int) -> list[Spans]:
    """`checked` is sorted, worst first."""
    if not checked:
        return verdict_lines(Mark.UNPROVEN, "not used", "No integrations on the client hosts", width)
    level, wrong = worst(checked[0].findings), sum(worst(each.findings) is not FindingLevel.OK for each in checked)
    word = dict(zip(FindingLevel, ("failed", "unknown", "warning", "passed"), strict=True))[level]
    total = counted(len(checked), "integration")
    return verdict_lines(level.mark, word, f"{wrong} of {total} did not pass" if wrong else f"{total} checked", width)
