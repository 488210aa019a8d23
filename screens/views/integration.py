"""The screen of integrations.

It runs the checks of `hsmctl integration check` on the context's client hosts and lists the results, worst first. The
other `hsmctl integration` commands open as forms.
"""

from collections.abc import Sequence
from typing import ClassVar

from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.base.findings import FindingLevel
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.integration.checks import IntegrationChecks
from hsmctl.integration.rules.finding import CheckedIntegration, summary, worst
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import COPY, FILTER, FIX, REFRESH
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, sign
from hsmctl.screens.widgets.table import Table

_NO_INTEGRATION_LINES: tuple[Spans, ...] = (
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


def _key_labels(checked: CheckedIntegration) -> str:
    if checked.integration:
        return ", ".join(key.label for key in checked.integration.keys)
    return ""


def _product(checked: CheckedIntegration) -> str:
    return checked.integration.product if checked.integration else ""


def _severity_rank(checked: CheckedIntegration) -> int:
    return worst(checked.findings).rank


COLUMNS: tuple[TableColumn[CheckedIntegration], ...] = (
    TableColumn(heading=("NAME",), text=lambda checked: checked.name or "–", width=10, grows=True),
    TableColumn(heading=("HOST",), text=lambda checked: checked.host, width=8, grows=True),
    TableColumn(heading=("PRODUCT",), text=_product, width=8),
    TableColumn(
        heading=("CHECK",),
        text=lambda checked: summary(checked.findings),
        draw=lambda checked: (sign(worst(checked.findings).mark), (f" {summary(checked.findings)}", TextRole.PLAIN)),
        sort_key=_severity_rank,
        width=24,
        grows=True,
    ),
    TableColumn(heading=("KEYS",), text=_key_labels, role=TextRole.MUTED, width=16, grows=True, from_width=100),
)


class IntegrationScreen(BaseScreen):
    """The integrations on the client hosts of the context."""

    reload_logs_in = True
    reload_seconds = 900.0
    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *_FORMS)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (APPLY, FIX, COPY, REFRESH, FILTER)
    has_verdict = True
    own: OwnData[Sequence[CheckedIntegration]]
    """Runs the checks in the background, and fills the table and the banner with the results."""

    def __init__(self, session: ContextSession) -> None:
        self.integrations: Table[CheckedIntegration] = Table(
            COLUMNS, lambda checked: (checked.host, checked.name), id="integrations"
        )
        self.own = OwnData(
            self,
            "the client hosts",
            self._check_integrations,
            show=self.integrations.show,
            judge=_verdict,
            empty=_NO_INTEGRATION_LINES,
        )
        super().__init__(session, self.integrations)

    @property
    def selected_id(self) -> str | None:
        """Return the text to copy: the first fix for the selected integration, else its name."""
        checked = self.integrations.current
        if checked:
            return next((finding.fix for finding in checked.worst_first if finding.fix), checked.name)
        return None

    @property
    def row_name(self) -> str | None:
        """Return the selected integration's name or host."""
        return self.detail_title if self.integrations.current else None

    @property
    def detail_title(self) -> str:
        """Return the title of the detail pane: the selected integration's name or host."""
        checked = self.integrations.current
        if checked:
            return checked.name or checked.host
        return "Details"

    @property
    def selected_fix(self) -> Fix:
        """Return the fix of the worst finding of the selected integration that has one."""
        if checked := self.integrations.current:
            for finding in checked.worst_first:
                if finding.fix:
                    return Fix.from_hint(finding.fix)
        return NO_FIX

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected integration's name and host. Its stored record already names the cluster."""
        checked = self.integrations.current
        if checked and form.field("name"):
            return {"name": (checked.name,), "host": (checked.host,)}
        return {}

    async def _check_integrations(self) -> Sequence[CheckedIntegration]:
        connection = self.session.connection
        checked = await call(lambda: connection.use(IntegrationChecks).check(seconds=seconds_left()))
        return sorted(checked, key=_severity_rank)

    def _detail(self, room: Size) -> list[Spans]:
        checked = self.integrations.current
        width = room.width
        fix = fix_title(self.selected_fix)
        if checked is None:
            return []
        lines: list[Spans] = []
        for finding in checked.worst_first:
            if finding.level is FindingLevel.OK:
                continue
            mark = finding.level.mark
            says = capital(finding.says)
            if finding.fix:
                with_step = self.runnable(says + ". Next: " + finding.fix)
                lines += finding_lines(mark, capital(finding.what), with_step, width, fix=fix)
                fix = ""  # the key runs only the first fix
            else:
                lines += finding_lines(mark, capital(finding.what), says, width)
        if passed := [finding for finding in checked.worst_first if finding.level is FindingLevel.OK]:
            lines.append(heading("Passed"))
            for finding in passed:
                lines += note_lines(sign(Mark.REPORTED), f"{capital(finding.what)}: {finding.says}", width)
            lines.append(())
        if setup := checked.integration:
            facts = ("Library", setup.library), ("Keys in", setup.cluster_id or setup.token), ("Files", setup.path())
            lines += section("Setup", facts, width)
        return lines


def _verdict(checked: Sequence[CheckedIntegration], width: int) -> list[Spans]:
    """Return the verdict on the integrations; `checked` is sorted, worst first."""
    if not checked:
        return verdict_lines(Mark.UNPROVEN, "not used", "No integrations on the client hosts", width)
    level = worst(checked[0].findings)
    not_passed = sum(worst(integration.findings) is not FindingLevel.OK for integration in checked)
    word = dict(zip(FindingLevel, ("failed", "unknown", "warning", "passed"), strict=True))[level]
    total = pluralize(len(checked), "integration")
    if not_passed:
        says = f"{not_passed} of {total} did not pass"
    else:
        says = f"{total} checked"
    return verdict_lines(level.mark, word, says, width)
