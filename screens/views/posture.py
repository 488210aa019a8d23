"""The screen of `hsmctl posture check`: audit rules for a cluster and its AWS account, with their results."""

from collections import Counter
from collections.abc import Iterator
from typing import ClassVar

from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import advice_lines, caution_first, first_command
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant, pluralize
from hsmctl.posture.posture import PostureChecks, PostureOptions, PostureReport
from hsmctl.posture.rules.judge import PostureResult
from hsmctl.posture.rules.observation import PostureOutcome
from hsmctl.screens.frame.cluster_screen import ClusterBaseScreen
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.state.commands.command_list import COPY, FILTER, FIX, OPEN, REFRESH
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import command_lines, finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table

_OUTCOME_LABELS = {PostureOutcome.BROKEN: "failed", PostureOutcome.KEPT: "passed", PostureOutcome.NOT_APPLICABLE: "n/a"}


def mark_of(result: PostureResult) -> Mark:
    """Return the mark of a rule's result, as in `hsmctl posture check`."""
    return result.outcome.mark_for(result.severity)


def _outcome_cell(result: PostureResult) -> Spans:
    mark = mark_of(result)
    if result.outcome is PostureOutcome.BROKEN:
        return sign(mark), (f" {result.severity}", role(mark))
    return sign(mark), (f" {_OUTCOME_LABELS.get(result.outcome, result.outcome)}", TextRole.PLAIN)


def _observations_text(result: PostureResult) -> str:
    """Return the findings that decided a rule's outcome, or the rule's own text if there are none."""
    return (
        "; ".join(observation.says for observation in result.observations if observation.outcome is result.outcome)
        or result.rule.says
    )


_ORDER = {outcome: index for index, outcome in enumerate(PostureOutcome)}
COLUMNS: tuple[TableColumn[PostureResult], ...] = (
    TableColumn(heading=("RULE",), text=lambda result: result.rule.rule_id, width=6),
    TableColumn(
        heading=("RESULT",),
        text=lambda result: f"{result.outcome} {_OUTCOME_LABELS.get(result.outcome, '')} {result.severity}",
        draw=_outcome_cell,
        sort_key=lambda result: _ORDER[result.outcome],
        width=10,
        grows=True,
    ),
    TableColumn(heading=("SEEN",), text=_observations_text, width=30, fills=True),
    TableColumn(
        heading=("REQUIREMENT",), text=lambda result: result.rule.says, role=TextRole.MUTED, width=50, from_width=120
    ),
)


class PostureScreen(ClusterBaseScreen):
    """The posture check of one cluster and its account."""

    reload_logs_in = True
    audits_keys = True
    reload_seconds = 900.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FIX, COPY, REFRESH, FILTER)
    split = "-beside"
    """The CSS class of the layout: the details stand beside the list from 100 columns on."""
    own: OwnData[PostureReport]
    """Runs the check in the background, and fills the table and the banner with its report."""

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self.rules: Table[PostureResult] = Table(
            COLUMNS, lambda result: (result.rule.rule_id, result.scope), id="posture"
        )
        what = "the cluster, its network, IAM, CloudTrail and alarms"
        self.own = OwnData(
            self, what, self._run_check, show=lambda report: self.rules.show(report.results), judge=_verdict
        )
        super().__init__(session, cluster, self.rules)

    @property
    def selected_id(self) -> str | None:
        """Return the text to copy: the selected rule's first fix, else its id."""
        result = self.rules.current
        if result:
            fix = next(_fixes(result), result.rule.rule_id)
            return first_command(fix) or fix
        return None

    @property
    def row_name(self) -> str | None:
        """Return the id of the selected rule."""
        return self.detail_title if self.rules.current else None

    @property
    def detail_title(self) -> str:
        """Return the id of the selected rule."""
        return self.rules.current.rule.rule_id if self.rules.current else "Details"

    @property
    def selected_fix(self) -> Fix:
        """Return the fix of the selected rule."""
        result = self.rules.current
        if result:
            return Fix.from_hint(caution_first(next(_fixes(result), "")))
        return NO_FIX

    async def _run_check(self) -> PostureReport:
        options = PostureOptions(ids=(self._cluster.cluster_id,))
        return await call(lambda: self.session.connection.use(PostureChecks).check(options))

    def _detail(self, room: Size) -> list[Spans]:
        """Describe what was seen, why it matters, and the next commands."""
        result = self.rules.current
        width = room.width
        if result is None:
            return []
        if result.outcome in (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN):
            title = f"Required: {result.rule.says}"
            why = f"{capital(result.rule.why)}."
        else:
            title = capital(result.rule.says)
            why = ""
        lines = [*finding_lines(mark_of(result), title, why, width, fix=fix_title(self.selected_fix)), heading("Seen")]
        for observation in result.observations:
            if observation.at:
                evidence = f" ({observation.grade}, {instant(observation.at)})"
            elif observation.grade:
                evidence = f" ({observation.grade})"
            else:
                evidence = ""
            waived = ""
            if observation.waiver:
                waived = f": accepted, {observation.waiver}"
            lines += note_lines(("·", TextRole.MUTED), f"{observation.says}{evidence}{waived}", width)
        rule_facts = ("Severity", result.severity), ("Source", result.rule.basis), ("About", result.scope)
        fixes = for_shell(tuple(_fixes(result)), self.session.connection.context)
        return [
            *lines,
            (),
            *command_lines([line for fix in fixes for line in advice_lines("", fix)], width),
            *section("Rule", rule_facts, width),
        ]


def _fixes(result: PostureResult) -> Iterator[str]:
    """Return the distinct next steps of a rule's findings, that of the most urgent finding first."""
    return iter(dict.fromkeys(observation.fix for observation in result.observations if observation.fix))


def _verdict(report: PostureReport, width: int) -> list[Spans]:
    """Return the banner with the number of rules for each outcome. The report lists its worst result first."""
    counts = Counter(result.outcome for result in report.results)
    broken = counts[PostureOutcome.BROKEN]
    unknown = counts[PostureOutcome.UNKNOWN]
    mark = mark_of(report.results[0])
    if broken:
        word = "failed"
    elif unknown:
        word = "incomplete"
    else:
        word = "passed"
    says = ", ".join(
        f"{counts[outcome]} {_OUTCOME_LABELS.get(outcome, outcome)}" for outcome in PostureOutcome if counts[outcome]
    )
    says = "; ".join((says, *report.waiver_warnings))
    return verdict_lines(mark, word, f"{pluralize(len(report.results), 'rule')}: {says}", width)
