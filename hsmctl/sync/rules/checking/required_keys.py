"""Says whose keys `sync check` must have listed to pass, and what `--require-keys` changes.

Each crypto user can list only the keys that they own or share, so the keys of users who do not log in show only in
CloudWatch's counts. The check fails unless every crypto user's keys were listed, apart from *accepted* users, whose
keys may be compared by count alone (`kmsuser` and the settings `count_only_users` and `retired_users`).

`--require-keys`, the option for scheduled checks, keeps that demand even if `--via` reads less. It is more lenient
about time: keys that are being copied and HSMs that are joining pass, so that a busy cluster raises no false alarm.

A *gap* is a finding that says whose keys were not listed.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode
from hsmctl.base.fix import Fix
from hsmctl.base.settings.hints import ClusterSection, config_set_in
from hsmctl.base.text_format import user_names
from hsmctl.host.rules.user import KMS_USER
from hsmctl.state.rules.notes import UNLISTED_OWNERS
from hsmctl.state.rules.observation import COUNTED_KEYS, NEVER, UNATTRIBUTED_KEYS, Observation, Subject, Topic, keys_of
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    NO_COUNTS,
    ClusterEvidence,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict

NOT_LISTED = "not listed"
"""The cause of a gap."""
_LIMIT_OF_COUNTS = "Counts show a key that an HSM lacks, but not one that differs."


@dataclass(frozen=True, slots=True)
class RequiredUsers:
    """What the settings of a cluster say about its crypto users; the names are in lower case."""

    named: frozenset[str] = frozenset()
    """The users that the context logs in as. They must list their keys in any case."""
    accepted: frozenset[str] = frozenset()
    """The users whose keys may be compared by count alone."""
    section: ClusterSection | None = None
    """The cluster's section of the settings, which suggested commands change; None for the context itself."""
    is_only_counted: bool = False
    """Whether nothing can list the cluster's keys, and its setting `count_only` accepts that."""

    @classmethod
    def of(cls, checked_users: Collection[str], count_only_users: Collection[str]) -> RequiredUsers:
        """Build the requirement from the settings. The user of KMS is accepted without a setting."""
        named = frozenset(user.lower() for user in checked_users if user)
        return cls(named, frozenset({KMS_USER, *map(str.lower, count_only_users)}) - named)


def key_checks(observations: Sequence[Observation]) -> list[Observation]:
    """Return the sync checks that saw, on every HSM, the keys of all users that they tried; newest first."""
    checks = (observation for observation in reversed(observations) if observation.verdict)
    return [check for check in checks if check.scope.subjects & {UNATTRIBUTED_KEYS, COUNTED_KEYS}]


def last_in_sync(observations: Sequence[Observation], hsm_ids: Collection[str]) -> datetime:
    """Return when a check of the keys and users last passed with all these HSMs; NEVER if none is stored."""
    passed = (check for check in observations if check.passed and check.has_checked_keys)
    complete = (check for check in passed if Subject(Topic.USERS) in check.scope.subjects)
    return max((check.at for check in complete if {*hsm_ids} <= {*check.scope.hsms}), default=NEVER)


def all_keys_listed_at(observations: Sequence[Observation], *hsm_ids: str) -> datetime:
    """Return when a check last passed that listed every owner's keys, with these HSMs; NEVER if none is stored."""
    passed = (check for check in observations if check.passed and check.key_count)
    listings = (check for check in passed if {*hsm_ids} <= {*check.scope.hsms})
    complete = (check for check in listings if not check.unlisted_users and not UNLISTED_OWNERS.is_in(check))
    return max((check.at for check in complete), default=NEVER)


def last_sufficient_check(observations: Sequence[Observation], required: RequiredUsers) -> Observation | None:
    """Return the newest sync check that has listed the keys of every required user, or None.

    A later check with fewer passwords changes nothing. But if one with the same passwords had to leave keys out, the
    cluster has a new owner of keys, and the earlier check is no longer enough.
    """
    insufficient_listings: list[set[Subject]] = []
    for check in key_checks(observations):
        listing = {subject for subject in check.scope.subjects if subject.topic is Topic.KEYS}
        if unaccepted_users(check.unlisted_users, required.accepted):
            insufficient_listings.append(listing)
        elif listing.issuperset(map(keys_of, required.named)) and not any(map(listing.issubset, insufficient_listings)):
            return check
    return None


def user_failures(listing: ClusterKeyListing) -> list[str]:
    """Return why crypto users have failed to list their keys, apart from those who are accepted."""
    errors = listing.unaccepted_errors
    return [f"the keys of {user} were not read ({errors[user]})" for user in sorted(errors)]


def unaccepted_users(users: Collection[str], accepted: Collection[str]) -> list[str]:
    """Return the users who are not among the `accepted` ones, sorted."""
    return sorted(user for user in users if user not in accepted)


def why_unaccepted(users: Sequence[str]) -> str:
    """Return the sentence that these users' keys were not listed, and that no setting exempts them."""
    whom = "that user" if len(users) == 1 else "them"
    return f"The keys of {user_names(users)} were not listed, and the setting count_only_users does not name {whom}"


def accept_command(users: Sequence[str], section: ClusterSection | None) -> Command:
    """Return the command that adds these users to `count_only_users` in the cluster's section of the settings."""
    values = {"count_only_users": ",".join(users)}
    return config_set_in(section, values, add=True)


def listing_gap(scope: KeyScope | None, required: RequiredUsers) -> SyncFinding | None:
    """Return a finding that says why the listing of a cluster's keys is not enough; None if it is.

    Args:
        scope: Whose keys were listed; None if no crypto user logged in.
    """
    listed_by = scope.listed_by if scope else ()
    if named_users := unaccepted_users(required.named, listed_by):
        return _gap_finding(f"The keys of {user_names(named_users)} were not listed", _gap_steps(scope, required))
    if scope is None:
        return _gap_finding("No keys were listed, because no crypto user logged in")
    if scope.is_enough:
        return None
    if scope.unlisted is None:
        return _gap_finding("The keys of other crypto users were not listed, and no client host has named these users")
    for unlisted_user in scope.unlisted:
        if unlisted_user.user in listed_by:
            return _gap_finding(f"The listing of {unlisted_user.user} is incomplete: {unlisted_user.why}")
    return _gap_finding(why_unaccepted([other.user for other in scope.missing]), _gap_steps(scope, required))


def required_scope(evidence: ClusterEvidence) -> KeyScope | None:
    """Return whose keys were listed. If nobody logged in and a user is not accepted, an empty scope names the users."""
    if evidence.keys is None and any(not other.accepted for other in evidence.unlisted):
        return KeyScope.of(0, (), evidence.unlisted, None)
    return evidence.key_scope


def lacking_users(scope: KeyScope | None, required: RequiredUsers) -> list[UnlistedUser]:
    """Return the cluster's users who had to list their keys, and did not."""
    if scope is None:
        return []
    return [other for other in scope.unlisted or () if other in scope.missing or other.user in required.named]


def _gap_steps(scope: KeyScope | None, required: RequiredUsers) -> tuple[NextStep, ...]:
    """Return the step that lists the keys of one lacking user, and then the one that accepts counts for all.

    A user that the context logs in as comes first, because the finding names only those.
    """
    users = lacking_users(scope, required)
    if not users:
        return ()
    accept = accept_command([other.user for other in users], required.section)
    accept_step = NextStep(StepAction.REPAIR, "Accept a comparison by count", _LIMIT_OF_COUNTS, accept, due=True)
    first_user = next((other for other in users if other.user in required.named), users[0])
    fix = Fix.from_hint(first_user.fix)
    command = fix.shell_line
    if (
        first_user.reason is UnlistedReason.NO_PASSWORD
        and isinstance(command, Command)
        and command.verb == "config set"
    ):
        title = f"Say where the password of {first_user.user} is stored"
        return NextStep(StepAction.REPAIR, title, "", command, due=True), accept_step
    if fix:
        return NextStep(StepAction.REPAIR, "", fix.says, fix.command, due=True), accept_step
    return (accept_step,)


def find_gap(report: CoverageReport) -> SyncFinding | None:
    """Return the report's finding that required keys were not listed; None if it has none."""
    return next((finding for finding in report.findings if finding.cause == NOT_LISTED), None)


def with_gap_step(report: CoverageReport, step: NextStep) -> CoverageReport:
    """Return the report with one more way to list the keys of its gap, before the step that accepts counts."""
    findings = (
        replace(finding, steps=(*finding.steps[:-1], step, *finding.steps[-1:]))
        if finding.cause == NOT_LISTED
        else finding
        for finding in report.findings
    )
    return replace(report, findings=tuple(findings))


def _gap_finding(says: str, steps: tuple[NextStep, ...] = ()) -> SyncFinding:
    """Return a finding that something could not be checked (UNSEEN) for lack of a crypto user's login.

    The level LOGIN serves both as the name of what the finding is about, and as its source.
    """
    level = EvidenceLevel.LOGIN
    kind, severity = EvidenceKind.CONNECTION, SyncSeverity.UNSEEN
    return SyncFinding(kind, level, says, severity, level, headline=says, cause=NOT_LISTED, steps=steps)


def require_keys(report: CoverageReport, required: RequiredUsers) -> CoverageReport:
    """Return the report as incomplete if required keys were not listed. One that fails anyway is unchanged.

    Nothing has to be listed if the cluster has no crypto user, or all keys may be compared by count. Those keys need
    the count of every HSM that is not new.
    """
    evidence = report.evidence
    if required.is_only_counted or evidence.needs_no_login or report.postponed_by:
        return report
    if evidence.has_no_owner or settled_exit(report) is not ExitCode.OK:
        return report
    if gap := listing_gap(required_scope(evidence), required):
        return replace(report, findings=(gap, *report.findings), verdict=SyncVerdict.INCOMPLETE)
    for note in report.findings:
        if note.cause == NO_COUNTS:
            other_findings = (finding for finding in report.findings if finding is not note)
            findings = (replace(note, severity=SyncSeverity.UNSEEN), *other_findings)
            return replace(report, findings=findings, verdict=SyncVerdict.INCOMPLETE)
    return report


def offer_counting(report: CoverageReport, section: ClusterSection) -> CoverageReport:
    """Return the report with a step that sets `count_only`, if its worst finding is about a host or a login.

    This is for a cluster without a client host, where only counts can be compared. The report must have findings, the
    worst first. A CONNECTION finding whose source is CONTROL is about AWS's API instead, and the setting would not
    help.
    """
    worst_finding, *other_findings = report.findings
    if worst_finding.kind is not EvidenceKind.CONNECTION or worst_finding.source is EvidenceLevel.CONTROL:
        return report
    title = "Accept a comparison by count while the cluster has no client host"
    step = NextStep(StepAction.REPAIR, title, _LIMIT_OF_COUNTS, section.command({"count_only": "true"}), due=True)
    return replace(report, findings=(replace(worst_finding, steps=(*worst_finding.steps, step)), *other_findings))


def only_needs_time(finding: SyncFinding) -> bool:
    """Return whether something that a check could not judge is a key being copied, or counts that are too young."""
    return finding.cause == COPYING or (finding.kind is EvidenceKind.COUNT and finding.cause != NO_COUNTS)


def settled_exit(report: CoverageReport) -> ExitCode:
    """Return the exit code, ignoring what only needs time."""
    if report.verdict is SyncVerdict.INCOMPLETE and all(map(only_needs_time, report.problems)):
        return ExitCode.OK
    return report.exit_code


def comparison_exit(report: Report) -> ExitCode:
    """Return the exit code of a comparison, ignoring keys that are being copied and HSMs that are joining.

    PARTIAL becomes OK, unless a replica failed that is not just joining (`absent`), some keys could not be read, or the
    HSMs have different numbers of objects that the users cannot see (`scope.uneven`).
    """
    if report.exit_code is not ExitCode.PARTIAL:
        return report.exit_code
    has_failed_reading = any(not reading.replica.absent for reading in report.unreadable)
    if has_failed_reading or report.scope.uneven or report.unread_keys:
        return ExitCode.PARTIAL
    return ExitCode.OK
