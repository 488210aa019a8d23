"""The rules of auditors for a cluster and its AWS account: what is broken, why it matters, and the next step."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import COPY, DESCRIBE, FILTER, HELP, LINE, OPEN, REFRESH
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.findings import Severity
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, instant
from hsmctl.posture.posture import PostureChecks, PostureOptions, PostureReport
from hsmctl.posture.rules.judge import PostureResult
from hsmctl.posture.rules.observation import PostureOutcome

SECONDS = 60.0
"""Time limit for the check."""
_ASKING: tuple[Spans, ...] = (
    ((f"{Mark.PENDING.glyph} reading the cluster, its network, IAM, CloudTrail and alarms", TextRole.ACCENT),),
)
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
    word = result.severity if result.outcome is PostureOutcome.BROKEN else result.outcome
    return sign(mark), (f" {word}", role(mark) if result.outcome is PostureOutcome.BROKEN else TextRole.PLAIN)


def _seen(result: PostureResult) -> str:
    return "; ".join(each.says for each in result.observations if each.outcome is result.outcome)


_ORDER = {outcome: index for index, outcome in enumerate(PostureOutcome)}
COLUMNS: tuple[TableColumn[PostureResult], ...] = (
    TableColumn(heading=("RULE",), text=lambda each: each.rule.rule_id, width=6),
    TableColumn(
        heading=("RESULT",),
        text=lambda each: f"{each.outcome} {each.severity}",
        draw=_outcome,
        sort_key=lambda each: _ORDER[each.outcome],
        width=16,
    ),
    TableColumn(heading=("REQUIREMENT",), text=lambda each: each.rule.says, width=30, grows=True),
    TableColumn(heading=("SEEN",), text=_seen, role=TextRole.MUTED, width=30, grows=True, from_width=110),
)


class PostureScreen(ClusterBaseScreen):
    """The posture check of one cluster and its account."""

    reload_seconds = 900.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (OPEN, DESCRIBE, COPY, REFRESH, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._report: PostureReport | None = None
        self._error: HsmctlError | None = None
        self._asking = False
        self.rules: Table[PostureResult] = Table(
            COLUMNS, lambda each: (each.rule.rule_id, each.scope), id="posture", empty=_ASKING
        )
        super().__init__(session, cluster, self.rules)

    @property
    def data_time(self) -> datetime | None:
        """When the facts were read."""
        return self._report.at if self._report else None

    @property
    def selected_id(self) -> str | None:
        """The next command for the selected rule, else its id."""
        found = self.rules.current
        return next((each.fix for each in found.observations if each.fix), found.rule.rule_id) if found else None

    def on_mount(self) -> None:
        """Check the rules."""
        super().on_mount()
        self.verdict.draw(lambda room: self._summary(room.width))
        self.read()

    def describe(self, width: int) -> Description | None:
        """The selected rule in full, or the error."""
        found = self.rules.current
        if found is None:
            return error_details(self._error) if self._error else None
        return f"{found.rule.rule_id} {found.rule.says}", fact_lines(_facts(found), width)

    def action_open(self) -> None:
        """Show the selected rule in full."""
        self.action_describe()

    def action_refresh(self) -> None:
        """Check the rules again."""
        self.read()

    def reload(self) -> None:
        """Check the rules again."""
        self.read()

    @work(group="posture", exclusive=True)
    async def read(self) -> None:
        """Read the facts and judge them in the background; the old results stay until then."""
        service = self.session.connection
        options = PostureOptions(ids=(self._cluster.cluster_id,), seconds=SECONDS)
        self._asking = True
        self.verdict.refresh()
        try:
            self._report = await call(lambda: service.use(PostureChecks).check(options), seconds=2 * SECONDS)
            self._error = None
        except HsmctlError as error:
            self._error = error
        finally:
            self._asking = False
            self._fill()

    def _fill(self) -> None:
        if self._error:
            self.rules.set_empty_text(error_lines(self._error, self.size.width))
        if self._report:
            self.rules.show(list(self._report.results))
        self.verdict.refresh(layout=True)
        self.update_header()

    def _summary(self, width: int) -> Iterator[Spans]:
        """How many rules are broken, and what could not be read."""
        pending: Spans = (sign(Mark.PENDING), (" checking   ", TextRole.ACCENT)) if self._asking else ()
        if self._report is None:
            yield ((" ", TextRole.PLAIN), *pending)
            return
        results = self._report.results
        counts = {each: sum(one.outcome is each for one in results) for each in PostureOutcome}
        told = [f"{counted(counts[PostureOutcome.BROKEN], 'rule')} broken"]
        told += [f"{counts[each]} {each}" for each in tuple(PostureOutcome)[1:4] if counts[each]]
        yield (" ", TextRole.PLAIN), *pending, sign(mark_of(results[0])), (f" {', '.join(told)}", TextRole.PLAIN)
        if self._error:
            yield from note_lines(sign(Mark.UNREADABLE), f"the last check failed: {self._error}", width)

    def _detail(self, room: Size) -> list[Spans]:
        found = self.rules.current
        return fact_lines(_facts(found), room.width) if found else []


def _facts(result: PostureResult) -> Iterator[Fact]:
    """What was seen, why it matters, and the next commands."""
    for index, each in enumerate(result.observations):
        known = f" ({each.grade}, {instant(each.at)})" if each.at else f" ({each.grade})" if each.grade else ""
        yield "" if index else "seen", f"{each.says}{known}{f': accepted, {each.waiver}' if each.waiver else ''}"
    if result.outcome in (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN):
        yield "why", result.rule.why
    for index, fix in enumerate(dict.fromkeys(each.fix for each in result.observations if each.fix)):
        yield "" if index else "next", fix
    yield "source", result.rule.basis
    yield "about", result.scope
