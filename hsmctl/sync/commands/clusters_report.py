"""Builds and prints the answer of `sync check --all-clusters`: a row for each cluster, and the worst result.

A cluster is either skipped, or failed with an error, or has one of two kinds of result. `coverage` is the usual one,
which is judged from CloudWatch's counts and cloudhsm-cli's reports. `comparison` exists if the HSMs were read one by
one. The view `CLUSTERS` renders the report as text, as JSON, or as a `MonitoringResult` for Nagios and JUnit.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.command import advice_lines
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import pluralize
from hsmctl.cli.problem_text import MORE_IN_WIDE
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.sync.checking.all_clusters import ClusterOutcome, Skipped
from hsmctl.sync.commands.evidence_report import (
    CoverageDocument,
    coverage_check,
    coverage_document,
    coverage_lines,
    coverage_problem_lines,
    has_evidence,
    unchecked_keys_note,
)
from hsmctl.sync.commands.replica_report import CHECK, SyncReport, comparison_check, comparison_document
from hsmctl.sync.rules.checking.result import EvidenceResult
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceKind
from hsmctl.sync.rules.evidence.cluster_verdict import gone_keys_sentence
from hsmctl.sync.rules.verdict import SyncVerdict, check_mark

_SKIPPED = "skipped"
_NOT_COMPARED = (SyncVerdict.PARKED, _SKIPPED)
_WORST_VERDICT_FIRST = (*(verdict for verdict in SyncVerdict if verdict not in _NOT_COMPARED), *_NOT_COMPARED)
_WORST_LEVEL_FIRST = (NagiosState.CRITICAL, NagiosState.UNKNOWN, NagiosState.WARNING, NagiosState.OK)
_MOST_IN_LINE = 5
"""How many clusters the line for a monitoring system names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSyncRow:
    """Holds the result of one cluster."""

    cluster_id: str
    name: str | None
    verdict: str
    """The verdict of `sync check`, or `skipped`."""
    exit: int
    says: str
    """The result as a sentence."""
    hint: str | None = None
    """What to do if the check could not run."""
    coverage: CoverageDocument | None = None
    """The cluster's evidence, in the format sync.coverage@1; null unless it was judged by that."""
    comparison: SyncReport | None = None
    """The comparison of its HSMs, in the format sync.check@1; null unless they were read one by one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClustersReport:
    """Holds the results of all clusters of a context."""

    verdict: str
    """The verdict of the worst cluster, which also gives the exit code."""
    exit: int
    says: str
    """How many clusters passed, failed or were skipped."""
    clusters: tuple[ClusterSyncRow, ...]
    """Worst first."""


def clusters_document(outcomes: Mapping[str, ClusterOutcome], names: ClusterNames, aws_requests: int) -> ClustersReport:
    """Build the answer from the outcome of each cluster."""
    rows = [_row(cluster_id, outcome, names, aws_requests) for cluster_id, outcome in outcomes.items()]
    rows.sort(key=lambda row: (not row.exit, _WORST_VERDICT_FIRST.index(row.verdict), row.name or "", row.cluster_id))
    tally = Counter(map(_outcome_word, rows))
    says = f"{pluralize(len(rows), 'cluster')}: " + ", ".join(f"{count} {word}" for word, count in tally.items())
    return ClustersReport(verdict=rows[0].verdict, exit=rows[0].exit, says=says, clusters=tuple(rows))


def _outcome_word(row: ClusterSyncRow) -> str:
    if row.exit:
        return "failed"
    if row.verdict in _NOT_COMPARED:
        return row.verdict
    return "passed"


def _row(cluster_id: str, outcome: ClusterOutcome, names: ClusterNames, aws_requests: int) -> ClusterSyncRow:
    name = names.by_id.get(cluster_id) or None
    row = ClusterSyncRow(cluster_id=cluster_id, name=name, verdict=SyncVerdict.UNKNOWN, exit=ExitCode.UNKNOWN, says="")
    if isinstance(outcome, Skipped):
        return replace(row, verdict=_SKIPPED, exit=ExitCode.OK, says=f"Skipped: {outcome.why}")
    if isinstance(outcome, HsmctlError):
        why = str(outcome).removeprefix(f"{cluster_id}: ")
        return replace(row, says=f"Could not be checked: {why}", hint=outcome.hint or None)
    row = replace(row, exit=outcome.exit_code)
    if isinstance(outcome, EvidenceResult):
        coverage = coverage_document(outcome, aws_requests)
        sentences = (coverage.says, coverage.not_checked or "", gone_keys_sentence(coverage.gone_keys))
        says = ". ".join(sentence.removesuffix(".") for sentence in sentences if sentence)
        return replace(row, verdict=coverage.verdict, says=says, coverage=coverage)
    return replace(
        row, verdict=outcome.verdict, says=outcome.says, comparison=comparison_document(outcome, aws_requests)
    )


def _lines(report: ClustersReport, page: Page) -> Iterator[str]:
    """Yield the problems of each cluster, or its result in one line, and then the count of the results."""
    if page.wide:
        yield from _wide_lines(report, page)
        return
    for row in report.clusters:
        yield from _cluster_lines(row, page)
    yield f"{report.says}."
    if any(row.exit and row.coverage and has_evidence(row.coverage) for row in report.clusters):
        yield MORE_IN_WIDE


def _cluster_lines(row: ClusterSyncRow, page: Page) -> Iterator[str]:
    """Yield the default output for one cluster: one line if it passed, else its problems.

    A cluster that passed still shows its findings if a client host was skipped, a key is gone or the counts differ.
    The note on keys that were not listed ends the one line, or follows the problems. This output is a monitor's
    mail, so a repair comes without its alternatives, which `status` and `-o wide` show.
    """
    name = page.clusters.short(row.cluster_id)
    if row.coverage is None:
        if row.comparison and row.exit:
            yield from (f"{page.clusters.full(row.cluster_id)}:", *CHECK.lines(row.comparison, page))
        else:
            yield from _result_lines(row, page)
        return
    unchecked_note = unchecked_keys_note(row.coverage)
    has_problems = bool(row.exit and row.coverage.findings)
    if not has_problems:
        yield f"{_mark(row).glyph} {name}: {row.coverage.says}. {unchecked_note}".strip()
    if has_problems or row.coverage.skipped_hosts or row.coverage.gone_keys or _has_unequal_counts(row):
        yield from coverage_problem_lines(row.coverage, page, is_brief=True)
    if has_problems and unchecked_note:
        yield f"{Mark.UNPROVEN.glyph} {name}: {unchecked_note}"


def _result_lines(row: ClusterSyncRow, page: Page) -> Iterator[str]:
    """Yield a cluster's result in one line, and the next step if the check could not run."""
    yield f"{_mark(row).glyph} {page.clusters.short(row.cluster_id)}: " + row.says + "."
    if row.hint:
        yield from advice_lines("  next: ", row.hint)


def _wide_lines(report: ClustersReport, page: Page) -> Iterator[str]:
    """Yield a line for each cluster, and then the whole result of each."""
    for row in report.clusters:
        yield from _result_lines(row, page)
    yield f"{report.says}."
    for row in report.clusters:
        heading = ("", f"{page.clusters.full(row.cluster_id)}:")
        if row.coverage:
            yield from (*heading, *coverage_lines(row.coverage, page))
        elif row.comparison:
            yield from (*heading, *CHECK.lines(row.comparison, page))


def _has_unequal_counts(row: ClusterSyncRow) -> bool:
    return row.coverage is not None and any(finding.kind == EvidenceKind.COUNT for finding in row.coverage.findings)


def _mark(row: ClusterSyncRow) -> Mark:
    """Return the symbol of a row."""
    if row.verdict == _SKIPPED:
        return Mark.UNPROVEN
    return check_mark(row.verdict, row.exit)


def _row_check(row: ClusterSyncRow) -> MonitoringResult:
    """Convert a cluster's result for a monitoring system. It is OK exactly if its exit code is 0."""
    check = MonitoringResult(level=NagiosState.UNKNOWN, says=row.says, figures={})
    if row.coverage:
        check = coverage_check(row.coverage)
    elif row.comparison:
        check = comparison_check(row.comparison)
    if row.exit == ExitCode.OK:
        check = replace(check, says=row.says)
    return check.with_exit_code(row.exit)


def _monitoring_check(report: ClustersReport) -> MonitoringResult:
    """Return one result for a monitoring system: the worst level, and the cases of all clusters."""
    cases = []
    levels = []
    sentences = []
    key_count = 0
    for row in report.clusters:
        check = _row_check(row)
        cases.append(Case(labels={"cluster": row.cluster_id}, level=check.level, says=check.says))
        cases += [replace(case, labels={"cluster": row.cluster_id, **case.labels}) for case in check.cases]
        levels.append(check.level)
        key_count += check.figures.get("keys", 0)
        if row.exit or not report.exit:
            sentences.append(f"{row.name or row.cluster_id}: {check.says}")
    return MonitoringResult(
        level=min(levels, key=_WORST_LEVEL_FIRST.index),
        says="; ".join((report.says, *sentences[:_MOST_IN_LINE])),
        figures={"clusters": len(levels), "failed": len(levels) - levels.count(NagiosState.OK), "keys": key_count},
        cases=cases,
    )


CLUSTERS: View[ClustersReport] = View(
    schema="sync.clusters@1",
    document=ClustersReport,
    lines=_lines,
    names=lambda report: [row.cluster_id for row in report.clusters if row.exit],
    items=lambda report: report.clusters,
    check=_monitoring_check,
)
