"""The evidence of the clusters behind several tokens, which `sync check` and `sync watch` add to their comparison."""

from __future__ import annotations

from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.fanout import within
from hsmctl.cli.session import Session
from hsmctl.sync.check_sources import joined_exit, plain_levels
from hsmctl.sync.commands.evidence_report import coverage_document
from hsmctl.sync.commands.replica_report import SyncReport
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.rules import required_keys
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.time_limits import EVIDENCE_SECONDS
from hsmctl.sync.rules.verdict import SyncVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenClusters:
    """The checks of the clusters, as far as they could be made."""

    reports: tuple[CoverageReport, ...] = ()
    error: HsmctlError | None = None
    """Why the other clusters were not checked."""
    require_keys: bool = False

    def exit_code(self, comparison: ExitCode) -> ExitCode:
        """The exit code together with that of the comparison."""
        codes = [report.exit_code for report in self.reports]
        if self.require_keys:
            codes = [required_keys.settled_exit(report) for report in self.reports]
        if self.error:
            codes.append(ExitCode.UNKNOWN)
        return joined_exit(comparison, codes)


def check_token_clusters(
    session: Session, cluster: str | None, client: str | None, deadline: float | None, *, require_keys: bool = False
) -> TokenClusters:
    """Check the named cluster, or those of the context. `deadline` is a monotonic time."""
    connection = session.connection
    reports: list[CoverageReport] = []
    aws_deadline = deadline or connection.clock.monotonic() + EVIDENCE_SECONDS
    try:
        clusters = within(lambda: _clusters(session, cluster), "AWS", clock=connection.clock, deadline=aws_deadline)
        for described_cluster in clusters:
            report = connection.use(EvidenceChecks).check_and_record(
                described_cluster, plain_levels(connection.context), client, deadline
            )
            if require_keys:
                report = required_keys.require_keys(report, connection.context_of(described_cluster).checked_users)
            reports.append(report)
    except HsmctlError as error:
        return TokenClusters(reports=tuple(reports), error=error)
    return TokenClusters(reports=tuple(reports), require_keys=require_keys)


def with_clusters(answer: SyncReport, clusters: TokenClusters, session: Session) -> SyncReport:
    """The document of a comparison with the evidence added; the worse of the two decides."""
    sentences = [f"{report.evidence.cluster_id}: {report.headline}" for report in clusters.reports if report.problems]
    if clusters.error:
        sentences.append(f"The cluster's own evidence was not read: {clusters.error}")
    says = answer.says
    if sentences:
        says = ". ".join([*sentences, f"Comparison: {answer.says}"])
    return replace(
        answer,
        verdict=_verdict(SyncVerdict(answer.verdict), clusters),
        says=says,
        exit=clusters.exit_code(ExitCode(answer.exit)),
        clusters=tuple(
            coverage_document(report, plain_levels(session.connection.context), session) for report in clusters.reports
        ),
        aws_requests=session.connection.aws.requests,
    )


def _clusters(session: Session, cluster: str | None) -> tuple[Cluster, ...]:
    session.check_account(cluster)
    context = session.connection.context
    account = session.connection.account
    if cluster:
        return (account.cluster(cluster),)
    if context.clusters:
        return account.clusters()
    return account.clusters(list(dict.fromkeys(token.cluster for token in context.tokens if token.cluster)))


def _verdict(comparison: SyncVerdict, clusters: TokenClusters) -> SyncVerdict:
    verdicts = {report.verdict for report in clusters.reports}
    if comparison is SyncVerdict.NOT_IN_SYNC or SyncVerdict.NOT_IN_SYNC in verdicts:
        return SyncVerdict.NOT_IN_SYNC
    if SyncVerdict.ATTRIBUTES_DIFFER in verdicts:
        return SyncVerdict.ATTRIBUTES_DIFFER
    passed = comparison in (SyncVerdict.IN_SYNC, SyncVerdict.NO_DIFFERENCE_SEEN)
    if passed and (clusters.error or verdicts & {SyncVerdict.INCOMPLETE, SyncVerdict.UNKNOWN}):
        return SyncVerdict.INCOMPLETE
    return comparison
