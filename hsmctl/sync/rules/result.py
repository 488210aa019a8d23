"""The result of a sync check: what its sources found, joined into one verdict, one sentence and one exit code."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.text_format import counted
from hsmctl.sync.rules.evidence.cluster_evidence import CoverageFinding, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.baseline import BaselineChanges, since
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.replicas.remarks import scarce
from hsmctl.sync.rules.request import Requirements
from hsmctl.sync.rules.required_keys import comparison_exit, require_keys, settled_exit, why_unlisted
from hsmctl.sync.rules.verdict import SyncVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceResult:
    """A cluster, judged by what AWS and a client host report."""

    cluster: Cluster
    levels: frozenset[EvidenceLevel]
    report: CoverageReport
    exit_code: ExitCode
    not_read: HsmctlError | None = None
    """Why its HSMs were not read one by one, if that was asked for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparisonResult:
    """HSMs or tokens that were read one by one. Verdict, sentence and exit code include all that follows them."""

    report: Report
    verdict: SyncVerdict
    says: str
    exit_code: ExitCode
    each_hsm_of: Cluster | None = None
    """The cluster whose HSMs were read through a client host."""
    vanished: tuple[CoverageFinding, ...] = ()
    """The reported keys and users that are gone without a deletion."""
    scarce: tuple[ComparedKey, ...] = ()
    baseline: BaselineChanges | None = None
    clusters: tuple[EvidenceResult, ...] = ()
    """The evidence of the clusters behind the tokens."""
    clusters_error: HsmctlError | None = None
    """Why that of the other clusters was not read."""


SyncResult = EvidenceResult | ComparisonResult
"""Each has a JSON schema of its own."""


def evidence_result(
    cluster: Cluster,
    levels: frozenset[EvidenceLevel],
    report: CoverageReport,
    requirements: Requirements,
    configured_users: Sequence[str],
) -> EvidenceResult:
    """The result of a cluster's evidence under these requirements."""
    code = report.exit_code
    if requirements.listed_keys:
        report = require_keys(report, configured_users)
        code = settled_exit(report)
    if requirements.full_scope and not report.full_scope and code is ExitCode.OK:
        code = ExitCode.PARTIAL
    return EvidenceResult(cluster=cluster, levels=levels, report=report, exit_code=code)


def comparison_result(report: Report, vanished: Sequence[CoverageFinding] = ()) -> ComparisonResult:
    """The result of a comparison. HSMs that agree do not pass if all of them lack something that was reported."""
    result = ComparisonResult(
        report=report, verdict=report.verdict, says=report.words, exit_code=report.exit_code, vanished=tuple(vanished)
    )
    if not vanished or report.exit_code not in (ExitCode.OK, ExitCode.PARTIAL):
        return result
    if lost := [finding for finding in vanished if finding.severity.exit_code is ExitCode.NO]:
        return replace(result, verdict=SyncVerdict.NOT_IN_SYNC, says=lost[0].sentence, exit_code=ExitCode.NO)
    return replace(result, verdict=SyncVerdict.INCOMPLETE, says=vanished[0].sentence, exit_code=ExitCode.PARTIAL)


def with_requirements(
    result: ComparisonResult, requirements: Requirements, configured_users: Sequence[str]
) -> ComparisonResult:
    """The result with the requirements that were not met; they come first in its sentence."""
    report = result.report
    scarce_keys = scarce(report, requirements.copies)
    changes = since(requirements.baseline, report.readings) if requirements.baseline else None
    sentences = []
    if scarce_keys:
        sentences.append(f"{counted(len(scarce_keys), 'key')} with fewer than {requirements.copies} copies")
    if changes and not changes.kept:
        sentences.append(f"{len(changes.gone):,} missing and {len(changes.changed):,} changed since the baseline")
    code = result.exit_code
    if requirements.listed_keys and not result.vanished:
        code = comparison_exit(report, configured_users)
    if sentences and code in (ExitCode.OK, ExitCode.PARTIAL):
        # The missing copy may be on a replica that could not be read.
        code = ExitCode.PARTIAL if report.unreadable else ExitCode.NO
    lacks_proof = requirements.proved and report.unproven > 0
    lacks_scope = requirements.full_scope and not report.scope.full
    if (lacks_proof or lacks_scope) and code is ExitCode.OK:
        code = ExitCode.PARTIAL
    if requirements.listed_keys and configured_users:
        sentences.append(why_unlisted(configured_users, report.scope.users))
    says = ". ".join(filter(None, [*sentences, result.says]))
    return replace(result, says=says, exit_code=code, scarce=scarce_keys, baseline=changes)


def with_clusters(
    result: ComparisonResult, clusters: Sequence[EvidenceResult], error: HsmctlError | None
) -> ComparisonResult:
    """A comparison of tokens with the evidence of their clusters; the worst of them decides."""
    reports = [cluster.report for cluster in clusters]
    sentences = [f"{report.evidence.cluster_id}: {report.headline}" for report in reports if report.problems]
    verdicts = {report.verdict for report in reports}
    codes = {cluster.exit_code for cluster in clusters}
    if error:
        sentences.append(f"The cluster's own evidence was not read: {error}")
        verdicts.add(SyncVerdict.UNKNOWN)
        codes.add(ExitCode.UNKNOWN)
    says = result.says
    if sentences:
        says = ". ".join([*sentences, f"Comparison: {says}"])
    return replace(
        result,
        verdict=_joined_verdict(result.verdict, verdicts),
        says=says,
        exit_code=_joined_exit(result.exit_code, codes),
        clusters=tuple(clusters),
        clusters_error=error,
    )


def _joined_verdict(comparison: SyncVerdict, evidence: set[SyncVerdict]) -> SyncVerdict:
    if SyncVerdict.NOT_IN_SYNC in (comparison, *evidence):
        return SyncVerdict.NOT_IN_SYNC
    if SyncVerdict.ATTRIBUTES_DIFFER in evidence:
        return SyncVerdict.ATTRIBUTES_DIFFER
    if comparison.exit_code is ExitCode.OK and evidence & {SyncVerdict.INCOMPLETE, SyncVerdict.UNKNOWN}:
        return SyncVerdict.INCOMPLETE
    return comparison


def _joined_exit(comparison: ExitCode, evidence: set[ExitCode]) -> ExitCode:
    if ExitCode.NO in evidence:
        return ExitCode.NO
    if comparison is ExitCode.OK and evidence - {ExitCode.OK}:
        return ExitCode.PARTIAL
    return comparison
