"""The rules of auditors for a cluster and its AWS account: what is broken, why it matters, and the next step."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import COPY, FILTER, FIX, OPEN, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.views.finding_fix import finding_fix, fix_title
from hsmctl.screens.views.own_data import OwnData
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import (
    command_lines,
    finding_lines,
    section,
)
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.findings import Severity
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, instant
from hsmctl.posture.posture import PostureChecks, PostureOptions, PostureReport
from hsmctl.posture.rules.judge import PostureResult
from hsmctl.posture.rules.observation import PostureOutcome

SECONDS = 60.0
"""Time limit for the check."""
_WORDS = {PostureOutcome.BROKEN: "failed", PostureOutcome.KEPT: "passed", PostureOutcome.NOT_APPLICABLE: "n/a"}
_SEVERE = (Severity.CRITICAL, Severity.HIGH)


def mark_of(result: PostureResult) -> Mark:
    """The mark of a rule's result, as in `hsmctl posture check`."""
    match result.outcome:
        case PostureOutcome.BROKEN:
            return Mark.BAD if result.severity in _SEVERE else Mark.ATTENTION
        case PostureOutcome.UNKNOWN:
            return Mark.UNREADABLE
        case PostureOutcome.KEPT:
            return Mark.REPORTED
        case _:
            return Mark.UNPROVEN


def _outcome(result: PostureResult) -> Spans:
    mark = mark_of(result)
    word = result.severity if result.outcome is PostureOutcome.BROKEN else _WORDS.get(result.outcome, result.outcome)
    return sign(mark), (f" {word}", role(mark) if result.outcome is PostureOutcome.BROKEN else TextRole.PLAIN)


def _seen(result: PostureResult) -> str:
    return "; ".join(each.says for each in result.observations if each.outcome is result.outcome) or result.rule.says


_ORDER = {outcome: index for index, outcome in enumerate(PostureOutcome)}
COLUMNS: tuple[TableColumn[PostureResult], ...] = (
    TableColumn(heading=("RULE",), text=lambda each: each.rule.rule_id, width=6),
    TableColumn(
        heading=("RESULT",),
        text=lambda each: f"{each.outcome} {_WORDS.get(each.outcome, '')} {each.severity}",
        draw=_outcome,
        sort_key=lambda each: _ORDER[each.outcome],
        width=10,
        grows=True,
    ),
    TableColumn(heading=("SEEN",), text=_seen, width=30, fills=True),
    TableColumn(
        heading=("REQUIREMENT",), text=lambda each: each.rule.says, role=TextRole.MUTED, width=50, from_width=120
    ),
)


class PostureScreen(ClusterBaseScreen):
    """The posture check of one cluster and its account."""

    reload_seconds = 900.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, FIX, COPY, REFRESH, FILTER)
    split = "-beside"
    own: OwnData[PostureReport]

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self.rules: Table[PostureResult] = Table(COLUMNS, lambda each: (each.rule.rule_id, each.scope), id="posture")
        what = "the cluster, its network, IAM, CloudTrail and alarms"
        self.own = OwnData(self, what, self._ask, show=lambda report: self.rules.show(report.results), judge=_verdict)
        super().__init__(session, cluster, self.rules)

    @property
    def selected_id(self) -> str | None:
        """The next command for the selected rule, else its id."""
        found = self.rules.current
        return next(_fixes(found), found.rule.rule_id) if found else None

    @property
    def detail_title(self) -> str:
        """The id of the selected rule."""
        return self.rules.current.rule.rule_id if self.rules.current else "Details"

    @property
    def selected_fix(self) -> Fix:
        """The fix of the selected rule."""
        found = self.rules.current
        return finding_fix(next(_fixes(found), "")) if found else NO_FIX

    async def _ask(self) -> PostureReport:
        options = PostureOptions(ids=(self._cluster.cluster_id,), seconds=SECONDS)
        return await call(lambda: self.session.connection.use(PostureChecks).check(options), seconds=2 * SECONDS)

    def _detail(self, room: Size) -> list[Spans]:
        """What was seen, why it matters, and the next commands."""
        found, width = self.rules.current, room.width
        if found is None:
            return []
        open_ = found.outcome in (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)
        title = f"Required: {found.rule.says}" if open_ else capital(found.rule.says)
        why = f"{capital(found.rule.why)}." if open_ else ""
        lines = [*finding_lines(mark_of(found), title, why, width, fix=fix_title(self.selected_fix)), heading("Seen")]
        for each in found.observations:
            known = f" ({each.grade}, {instant(each.at)})" if each.at else f" ({each.grade})" if each.grade else ""
            waived = f": accepted, {each.waiver}" if each.waiver else ""
            lines += note_lines(("·", TextRole.MUTED), f"{each.says}{known}{waived}", width)
        about = ("Severity", found.severity), ("Source", found.rule.basis), ("About", found.scope)
        return [*lines, (), *command_lines(_fixes(found), width), *section("Rule", about, width)]


def _fixes(result: PostureResult) -> Iterator[str]:
    return iter(dict.fromkeys(each.fix for each in result.observations if each.fix))


def _verdict(report: PostureReport, width: int) -> list[Spans]:
    counts = Counter(each.outcome for each in report.results)
    broken, unknown = counts[PostureOutcome.BROKEN], counts[PostureOutcome.UNKNOWN]
    mark = mark_of(report.results[0])
    word = "failed" if broken else "incomplete" if unknown else "passed"
    says = ", ".join(f"{counts[each]} {_WORDS.get(each, each)}" for each in PostureOutcome if counts[each])
    return verdict_lines(mark, word, f"{counted(len(report.results), 'rule')}: {says}", width)
