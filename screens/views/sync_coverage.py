"""The sync screen of a real cluster: AWS's counts for each HSM, and coverage as cloudhsm-cli reports it.

PKCS#11 shows a cluster as one replica, so no cell can name an HSM that lacks a key. Only the counts are known for each
HSM.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import ClassVar

from hsmctl.screens.state.command import UiCommand
from hsmctl.screens.state.command_list import CHECK, COPY, DESCRIBE, FILTER, HELP, HOLD, LINE, RELEASE, USER
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.state.run_coverage_check import COVERAGE_MARKS
from hsmctl.screens.state.sync_check import SyncCheck
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.glyph import Span, Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual.geometry import Size

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Grade
from hsmctl.base.marks import VERDICTS, Mark
from hsmctl.base.text_format import shortened
from hsmctl.sync.rules.cluster_evidence import KEY_METRIC, USER_METRIC, CoverageFinding, EvidenceSeverity
from hsmctl.sync.rules.cluster_verdict import CoverageReport

_METRICS = {KEY_METRIC: "token keys", USER_METRIC: "free users"}
_OWN = (CHECK, HOLD, RELEASE)
_CELL = 9
"""Width of an HSM's column."""
_REPAIR = {
    EvidenceSeverity.NOTE: "nothing to fix; check again in a minute",
    EvidenceSeverity.UNSEEN: "not everything could be read, so differences are possible",
}


class CoverageScreen(ClusterBaseScreen):
    """The findings of the last check."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *_OWN)
    main_commands: ClassVar[tuple[UiCommand, ...]] = (CHECK, DESCRIBE, USER, COPY, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self.findings: Table[CoverageFinding] = Table(
            _COLUMNS, lambda finding: (finding.kind, finding.name, finding.says), id="findings"
        )
        super().__init__(session, cluster, self.findings)

    @property
    def check(self) -> SyncCheck:
        """The cluster's last check."""
        return self.session.fleet.check(self._cluster)

    @property
    def data_time(self) -> datetime | None:
        """When the check ended."""
        return self.check.at

    @property
    def selected_id(self) -> str | None:
        """The name of the selected finding."""
        return self.findings.current.name if self.findings.current else None

    def show(self) -> None:
        """Show the last check."""
        check = self.check
        self.verdict.draw(lambda room: list(self._verdict(room.width)))
        self.findings.set_empty_text(_empty(check))
        self.findings.show(check.coverage.findings if check.coverage else ())
        self.detail.draw(self._detail)

    def describe(self, width: int) -> Description | None:
        """All details of the selected finding."""
        finding = self.findings.current
        if finding is None:
            return None
        told = (
            ("what", str(finding.kind)),
            ("found", finding.says),
            ("severity", str(finding.severity)),
            ("source", str(finding.source)),
            ("grade", str(finding.grade)),
            ("repair", finding.next_command or _REPAIR.get(finding.severity, "")),
        )
        return finding.name, fact_lines(told, width)

    def _verdict(self, width: int) -> Iterator[Spans]:
        check, report = self.check, self.check.coverage
        if report is not None:
            mark = VERDICTS[report.verdict]
            said = report.headline
            yield (" ", TextRole.PLAIN), sign(mark), (f" {said}", role(mark))
            for line in note_lines((" ", TextRole.PLAIN), report.checked, width):
                yield tuple((text, TextRole.MUTED) for text, _ in line)
        elif check.error is not None:
            yield (" ", TextRole.PLAIN), sign(Mark.UNREADABLE), (f" {check.error}", TextRole.PLAIN)
        held = self.session.fleet.holds.get(self._cluster.cluster_id)
        if held is not None:
            yield from note_lines(sign(Mark.ATTENTION), f"on hold by {held.set_by}: {held.reason}", width)

    def _detail(self, room: Size) -> list[Spans]:
        """How to fix the selected finding, and AWS's counts for each HSM."""
        finding, report = self.findings.current, self.check.coverage
        lines: list[Spans] = []
        if finding is not None:
            lines += note_lines(sign(COVERAGE_MARKS[finding.severity]), finding.sentence, room.width)
            lines.append(((f"   {finding.grade} by {finding.source}", TextRole.MUTED),))
            mending = finding.next_command or _REPAIR.get(finding.severity, "")
            if mending:
                lines += note_lines(("▸", TextRole.ACCENT), ui_hint(mending), room.width)
            lines.append(())
        return [*lines, *(_counts(report, room.width) if report else ())]


def _counts(report: CoverageReport, width: int) -> Iterator[Spans]:
    """CloudWatch's counts, a column for each HSM. Counts that differ from the largest stand out."""
    evidence = report.evidence
    if not evidence.counts:
        return
    each_line = max(1, (width - 16) // (_CELL + 1))
    yield ((" PER HSM", TextRole.STRONG), (" inferred from CloudWatch, some minutes old", TextRole.MUTED))
    for start in range(0, len(evidence.active), each_line):
        hsms = evidence.active[start : start + each_line]
        heads = "".join(f" {shortened(name, _CELL):>{_CELL}}" for name in hsms)
        yield ((f"   {'':<13}{heads}", TextRole.MUTED),)
        for metric, name in _METRICS.items():
            counts = evidence.counts.get(metric, {})
            usual = max(counts.values(), default=0)
            cells: list[Span] = [(f"   {name:<13}", TextRole.MUTED)]
            for hsm_id in hsms:
                count = counts.get(hsm_id)
                shown = f" {Mark.UNREADABLE.glyph if count is None else f'{count:,}':>{_CELL}}"
                cells.append(
                    (shown, TextRole.PLAIN if count == usual else TextRole.LOUD if count is None else TextRole.WARN)
                )
            yield tuple(cells)


def _empty(check: SyncCheck) -> tuple[Spans, ...]:
    """The text shown when there is no finding."""
    if check.running and check.coverage is None:
        return (((f"{Mark.PENDING.glyph} reading CloudWatch, and cloudhsm-cli on a client host", TextRole.ACCENT),),)
    if check.coverage is not None:
        return (((f"{Mark.REPORTED.glyph} no difference found", TextRole.GOOD),),)
    if check.error is not None:
        return (((check.error.hint, TextRole.ACCENT),),)
    return (
        (("This cluster was not checked yet.", TextRole.STRONG),),
        (
            (
                "A check reads users, trust anchors and quorum with cloudhsm-cli, and counts from CloudWatch.",
                TextRole.MUTED,
            ),
        ),
        ((CHECK.key, TextRole.ACCENT), ("  checks now; it logs in as the crypto user and uses no key", TextRole.MUTED)),
    )


def _name(finding: CoverageFinding) -> Spans:
    return sign(COVERAGE_MARKS[finding.severity]), (f" {finding.name}", TextRole.STRONG)


def _graded(finding: CoverageFinding) -> Spans:
    mark = Mark.INFERRED if finding.grade is Grade.INFERRED else Mark.REPORTED
    return (f"{mark.glyph} {finding.grade}", TextRole.MUTED),  # fmt: skip


_COLUMNS: tuple[TableColumn[CoverageFinding], ...] = (
    TableColumn(heading=("FINDING",), text=lambda finding: finding.name, draw=_name, width=22),
    TableColumn(heading=("WHAT",), text=lambda finding: str(finding.kind), role=TextRole.MUTED, width=12),
    TableColumn(heading=("SAYS",), text=lambda finding: finding.says, width=24, grows=True),
    TableColumn(heading=("BY",), text=lambda finding: str(finding.source), role=TextRole.MUTED, width=8, from_width=90),
    TableColumn(heading=("GRADE",), text=lambda finding: str(finding.grade), draw=_graded, width=11),
)
