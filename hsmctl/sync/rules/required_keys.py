"""What `--require-keys` demands: every crypto user's keys were listed, and all that is open settles by itself.

`KeyScope.is_enough` says whether a user may be left out.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.fix import Fix
from hsmctl.base.settings.hints import ClusterSection, config_set_in
from hsmctl.base.text_format import user_names
from hsmctl.host.rules.user import KMS_USER
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    CoverageFinding,
    EvidenceKind,
    EvidenceLevel,
    EvidenceSeverity,
    NextStep,
    StepAction,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.sync.rules.key_scope import KeyScope
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict

_COUNTS_SHOW = "Counts show a key that an HSM lacks, but not one that differs."


@dataclass(frozen=True, slots=True)
class RequiredUsers:
    """What the settings of a cluster say about its crypto users; the names are in lower case."""

    named: frozenset[str] = frozenset()
    """Those who must list their keys in any case."""
    accepted: frozenset[str] = frozenset()
    """Those whose keys may be compared by count alone."""
    section: ClusterSection | None = None
    """Where a hint puts the cluster's settings; None for the context itself."""

    @classmethod
    def of(cls, checked_users: Collection[str], count_only_users: Collection[str]) -> RequiredUsers:
        """Build the requirement from the settings. The user of KMS is accepted without a setting."""
        named = frozenset(user.lower() for user in checked_users if user)
        return cls(named, frozenset({KMS_USER, *map(str.lower, count_only_users)}) - named)


def user_failures(listing: ClusterKeyListing) -> list[str]:
    """Return why crypto users have failed to list their keys, apart from those who are accepted."""
    errors = listing.unaccepted_errors
    return [f"the keys of {user} were not read ({errors[user]})" for user in sorted(errors)]


def unaccepted(users: Collection[str], accepted: Collection[str]) -> list[str]:
    """Return the users whose keys must be listed."""
    return sorted(user for user in users if user not in accepted)


def why_unaccepted(users: Sequence[str]) -> str:
    """Return the failure for these users, which names them and the setting."""
    whom = "that user" if len(users) == 1 else "them"
    return f"The keys of {user_names(users)} were not listed, and the setting count_only_users does not name {whom}"


def accept_command(users: Sequence[str], section: ClusterSection | None) -> Command:
    """Return the command that accepts a comparison by count for these users, and leaves other clusters as they are."""
    values = {"count_only_users": ",".join(users)}
    return config_set_in(section, values, add=True)


def listing_gap(scope: KeyScope | None, required: RequiredUsers) -> CoverageFinding | None:
    """Return why a listing of this cluster's keys is not enough; None if it is."""
    listed_by = scope.listed_by if scope else ()
    if named_users := unaccepted(required.named, listed_by):
        return _gap(f"The keys of {user_names(named_users)} were not listed")
    if scope is None:
        return _gap("No keys were listed, because no crypto user logged in")
    if scope.is_enough:
        return None
    if scope.unlisted is None:
        return _gap("The keys of other crypto users were not listed, and no client host has named these users")
    for other in scope.unlisted:
        if other.user in listed_by:
            return _gap(f"The listing of {other.user} is incomplete: {other.why}")
    users = [other.user for other in scope.missing]
    fixes = [Fix.of_hint(other.fix) for other in scope.unlisted if other.user == users[0] and other.fix]
    steps = [NextStep(StepAction.REPAIR, "", fix.says, fix.command, due=True) for fix in fixes]
    accept = accept_command(users, required.section)
    steps.append(NextStep(StepAction.REPAIR, "Accept a comparison by count", _COUNTS_SHOW, accept, due=True))
    return replace(_gap(why_unaccepted(users)), steps=tuple(steps))


def _gap(says: str) -> CoverageFinding:
    level = EvidenceLevel.LOGIN
    return CoverageFinding(EvidenceKind.CONNECTION, level, says, EvidenceSeverity.UNSEEN, level, headline=says)


def require_keys(report: CoverageReport, required: RequiredUsers) -> CoverageReport:
    """Return the report with a finding about keys that were not listed, unless it fails anyway."""
    evidence = report.evidence
    if evidence.are_counts_enough:
        return report
    scope = evidence.key_scope
    if scope is None and any(not other.accepted for other in evidence.unlisted):
        scope = KeyScope.of(0, (), evidence.unlisted, None)
    gap = listing_gap(scope, required)
    if gap is None or settled_exit(report) is not ExitCode.OK:
        return report
    return replace(report, findings=(gap, *report.findings), verdict=SyncVerdict.INCOMPLETE)


def offer_counting(report: CoverageReport, section: ClusterSection) -> CoverageReport:
    """Add the step that accepts the lack of a client host, if that is the worst finding."""
    worst, *others = report.findings
    if worst.kind is not EvidenceKind.CONNECTION or worst.source is EvidenceLevel.CONTROL:
        return report
    title = "Accept a comparison by count while the cluster has no client host"
    step = NextStep(StepAction.REPAIR, title, _COUNTS_SHOW, section.command({"count_only": "true"}), due=True)
    return replace(report, findings=(replace(worst, steps=(*worst.steps, step)), *others))


def settled_exit(report: CoverageReport) -> ExitCode:
    """Return the exit code without regard to keys that are being copied, and to counts that cannot be compared yet."""
    only_needs_time = all(problem.cause == COPYING or problem.kind is EvidenceKind.COUNT for problem in report.problems)
    if report.verdict is SyncVerdict.INCOMPLETE and only_needs_time:
        return ExitCode.OK
    return report.exit_code


def comparison_exit(report: Report) -> ExitCode:
    """Return the exit code of a comparison, ignoring keys that are being copied and HSMs that are joining."""
    if report.exit_code is not ExitCode.PARTIAL:
        return report.exit_code
    has_failed_reading = any(not reading.replica.absent for reading in report.unreadable)
    if has_failed_reading or report.scope.uneven or report.unread_keys:
        return ExitCode.PARTIAL
    return ExitCode.OK
