"""What `--require-keys` demands: every crypto user's keys were listed, and all that is open settles by itself."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from hsmctl.base.errors import ExitCode
from hsmctl.base.text_format import user_names
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict


def why_unlisted(configured_users: Collection[str], listing_users: Collection[str]) -> str:
    """Whose keys were not listed, as a sentence; empty if those of all configured users and of one at least were."""
    unlisted_users = {user.lower() for user in configured_users if user} - {user.lower() for user in listing_users}
    if unlisted_users:
        return f"The keys of {user_names(sorted(unlisted_users))} were not listed"
    if not listing_users:
        return "No keys were listed, because no crypto user logged in"
    return ""


def require_keys(report: CoverageReport, configured_users: Collection[str]) -> CoverageReport:
    """The report with a finding about keys that were not listed, unless it fails anyway."""
    evidence = report.evidence
    says = why_unlisted(configured_users, evidence.as_users)
    listed = len(evidence.keys or ())
    if not says and (evidence.total or 0) > listed:
        says = f"Only {listed:,} of {evidence.total:,} keys were listed"
    if not says or settled_exit(report) is not ExitCode.OK:
        return report
    level = EvidenceLevel.LOGIN
    finding = CoverageFinding(EvidenceKind.CONNECTION, level, says, EvidenceSeverity.UNSEEN, level, headline=says)
    return replace(report, findings=(finding, *report.findings), verdict=SyncVerdict.INCOMPLETE)


def settled_exit(report: CoverageReport) -> ExitCode:
    """The exit code without regard to keys that are being copied, and to counts that cannot be compared yet."""
    only_needs_time = all(problem.cause == COPYING or problem.kind is EvidenceKind.COUNT for problem in report.problems)
    if report.verdict is SyncVerdict.INCOMPLETE and only_needs_time:
        return ExitCode.OK
    return report.exit_code


def comparison_exit(report: Report, configured_users: Collection[str]) -> ExitCode:
    """The exit code of a comparison, without regard to keys that are being copied and to HSMs that are joining."""
    if report.exit_code not in (ExitCode.OK, ExitCode.PARTIAL):
        return report.exit_code
    has_failed_reading = any(not reading.replica.absent for reading in report.unreadable)
    if has_failed_reading or report.scope.uneven or why_unlisted(configured_users, report.scope.users):
        return ExitCode.PARTIAL
    return ExitCode.OK
