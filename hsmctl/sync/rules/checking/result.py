"""Joins what a sync check has found into its final verdict, sentence and exit code.

There are two kinds of result. An `EvidenceResult` judges a real cluster by what AWS and a client host report. A
`ComparisonResult` compares replicas. `checks.py` starts with a plain result, and each `with_…` function returns it with
one more aspect: the clusters behind the tokens, or a requirement such as `--min-copies`.

The keys that a check covers are its *scope*.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import ExitCode, HsmctlError
from hsmctl.base.text_format import pluralize, user_names
from hsmctl.state.rules.observation import StoredFinding, Subject, Topic
from hsmctl.sync.rules.checking.baseline import Baseline, BaselineChanges, changes_since
from hsmctl.sync.rules.checking.min_copies import ScarceKey, find_scarce_keys, tokens_to_count
from hsmctl.sync.rules.checking.request import Requirements
from hsmctl.sync.rules.checking.required_keys import (
    RequiredUsers,
    comparison_exit,
    listing_gap,
    require_keys,
    settled_exit,
)
from hsmctl.sync.rules.evidence.cluster_evidence import (
    SURPLUS,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.replica import Replica

_PARTIAL_SCOPE = "The check cannot show that it saw every object, which --require-scope full demands"


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceResult:
    """A cluster, judged by what AWS and a client host report."""

    cluster: Cluster
    levels: frozenset[EvidenceLevel]
    """The levels of evidence that the check tried to read."""
    report: CoverageReport
    exit_code: ExitCode
    leaves_problem: bool = False
    """Whether the cluster has a problem after this check, whatever the options require."""
    not_read: HsmctlError | None = None
    """Why the HSMs could not be read one by one, if `--via each-hsm` fell back to this result."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparisonResult:
    """HSMs or tokens that were read one by one.

    `report` is the bare comparison. `verdict`, `says` (the result as a sentence) and `exit_code` also take the other
    fields into account.
    """

    report: Report
    verdict: SyncVerdict
    says: str
    exit_code: ExitCode
    each_hsm_of: Cluster | None = None
    """The cluster whose HSMs were read through a client host; None if PKCS#11 was used."""
    vanished: tuple[SyncFinding, ...] = ()
    """The keys and users that had a problem earlier, and are now gone without a logged deletion."""
    gaps: tuple[SyncFinding, ...] = ()
    """Why the keys that were listed are not enough."""
    scarce: tuple[ScarceKey, ...] = ()
    """The keys with fewer copies than --min-copies demands."""
    baseline: BaselineChanges | None = None
    clusters: tuple[EvidenceResult, ...] = ()
    """The evidence of the clusters behind the tokens."""
    clusters_error: HsmctlError | None = None
    """The error that kept the evidence of the remaining clusters from being read."""
    other_tokens: ComparisonResult | None = None
    """The separate comparison of the context's tokens, if it has not passed."""

    @property
    def replicas(self) -> list[Replica]:
        """The HSMs or tokens that were compared."""
        return [reading.replica for reading in self.report.readings]

    @property
    def cluster_ids(self) -> list[str]:
        """The clusters that the check was about."""
        cluster_ids = {replica.cluster_id for replica in self.replicas if replica.cluster_id}
        return sorted(cluster_ids.union(evidence.cluster.cluster_id for evidence in self.clusters))

    @property
    def has_whole_listings(self) -> bool:
        """Whether every replica has returned all objects of the users who logged in."""
        return not self.report.unreadable and self.report.unread_keys == self.report.user_failures

    @property
    def has_outdated_baseline(self) -> bool:
        """Whether the baseline differs, and saving it anew would work and forget no loss."""
        changes = self.baseline
        if changes is None or changes.kept or changes.losses or changes.unread_users:
            return False
        return not (self.report.unreadable or self.report.unread_keys)


type SyncResult = EvidenceResult | ComparisonResult
"""The result of any sync check. Each of the two kinds has its own JSON schema."""


def evidence_result(
    cluster: Cluster,
    levels: frozenset[EvidenceLevel],
    report: CoverageReport,
    requirements: Requirements,
    required: RequiredUsers,
) -> EvidenceResult:
    """Return the result of a cluster's evidence under these requirements.

    An unmet requirement becomes a finding of this result alone; the stored observation does not have it.
    """
    code = report.exit_code
    leaves_problem = settled_exit(report) is not ExitCode.OK or has_sync_problem(report.unresolved, required)
    if report.parking:  # a parked cluster has no HSM, so no keys to list
        requirements = Requirements()
    if requirements.every_owner or requirements.listed_keys:
        report = require_keys(report, required)
        code = settled_exit(report) if requirements.listed_keys else report.exit_code
    if requirements.full_scope and not report.full_scope and code is ExitCode.OK:
        level = EvidenceLevel.LOGIN
        steps = _steps_to_full_scope(report, required)
        unmet = SyncFinding(
            EvidenceKind.COUNT, "scope", report.scope, SyncSeverity.UNSEEN, level, headline=_PARTIAL_SCOPE, steps=steps
        )
        report = replace(report, findings=(unmet, *report.findings), verdict=SyncVerdict.INCOMPLETE)
        code = report.exit_code
    return EvidenceResult(cluster=cluster, levels=levels, report=report, exit_code=code, leaves_problem=leaves_problem)


def _steps_to_full_scope(report: CoverageReport, required: RequiredUsers) -> tuple[NextStep, ...]:
    """Return what an operator can do about a check that has passed without a full scope."""
    cluster_id = report.evidence.cluster_id
    scope = report.evidence.key_scope
    if scope and scope.complete and scope.unseen_keys:
        says = "AWS's count may include stored certificates, and is some minutes old. List them, then check again."
        return (NextStep(StepAction.REPAIR, "", says, Command("key cert list", cluster=cluster_id), due=True),)
    if scope and scope.complete:
        return (NextStep(StepAction.WAIT, "", "Check again when AWS has a count of every HSM.", due=True),)
    gap = listing_gap(scope, required) if scope and scope.missing else None
    if gap and (password_steps := gap.steps[:-1]):  # the last one accepts counts, which is no full scope
        return password_steps
    says = "Only a check that logs in as every crypto user can. To accept what the settings allow, require less."
    require_less = Command("sync check", cluster=cluster_id, options={"--require-keys": True})
    return (NextStep(StepAction.REPAIR, "", says, require_less, due=True),)


def has_sync_problem(unresolved: Iterable[StoredFinding], required: RequiredUsers) -> bool:
    """Return whether one of a cluster's open problems is for a sync check to resolve, and not just a new key."""
    topics = {Topic.KEYS, Topic.USERS, Topic.POLICIES, Topic.ENFORCEMENT, Topic.TOKENS}
    if not required.is_only_counted:
        topics |= {Topic.LOGIN, Topic.CHECK}
    needless_logins = {Subject(Topic.LOGIN, user) for user in required.accepted}
    # The check's own findings say what has become of a surplus.
    lasting = (finding for finding in unresolved if not finding.is_new and finding.cause != SURPLUS)
    subjects = {finding.subject for finding in lasting} - needless_logins
    return any(subject.topic in topics for subject in subjects)


def comparison_result(report: Report, vanished: Sequence[SyncFinding] = ()) -> ComparisonResult:
    """Return the result of a comparison.

    HSMs that agree do not pass if a key or user has `vanished`: they may agree only because the last copy is gone.
    """
    result = ComparisonResult(
        report=report, verdict=report.verdict, says=report.words, exit_code=report.exit_code, vanished=tuple(vanished)
    )
    if not vanished or report.exit_code not in (ExitCode.OK, ExitCode.PARTIAL):
        return result
    if lost_findings := [finding for finding in vanished if finding.severity.exit_code is ExitCode.NO]:
        return replace(result, verdict=SyncVerdict.NOT_IN_SYNC, says=lost_findings[0].sentence, exit_code=ExitCode.NO)
    return replace(result, verdict=SyncVerdict.INCOMPLETE, says=vanished[0].sentence, exit_code=ExitCode.PARTIAL)


def with_listed_keys(
    result: ComparisonResult, required: Mapping[str, RequiredUsers], *, awaits_copies: bool
) -> ComparisonResult:
    """Return a result that passes as PARTIAL if a cluster has a *gap*, a finding that required keys were not listed.

    Args:
        required: By cluster id, whose keys must be listed.
        awaits_copies: Whether keys that are being copied and HSMs that are joining pass, as under --require-keys. They
            do not if a key or user has vanished.
    """
    report = result.report
    code = comparison_exit(report) if awaits_copies and not result.vanished else result.exit_code
    findings = (listing_gap(report.key_scopes.get(cluster_id), users) for cluster_id, users in required.items())
    gaps = tuple(filter(None, findings))
    if code is not ExitCode.OK or not gaps:
        return replace(result, exit_code=code)
    return replace(_add_failure(result, [gap.says for gap in gaps], ExitCode.PARTIAL), gaps=gaps)


def with_requirements(result: ComparisonResult, requirements: Requirements) -> ComparisonResult:
    """Return the result under the baseline, --min-copies, --require and --require-scope.

    A token that stands for a cluster counts once for each HSM with the key, so copies are not counted if the evidence
    of a cluster could not be read.

    A key that is missing, changed or has too few copies gives the exit code NO. It gives only PARTIAL if a replica or
    some of its objects could not be read, because the key may be there.
    """
    report = result.report
    missing_key_exit_code = ExitCode.NO if result.has_whole_listings else ExitCode.PARTIAL
    if requirements.baseline:
        result = _with_baseline(result, requirements.baseline, missing_key_exit_code)
    counts_hsms = bool(tokens_to_count(result.replicas, requirements.copies))
    if requirements.copies and not (counts_hsms and result.clusters_error):
        clusters = [cluster.report for cluster in result.clusters]
        scarce = find_scarce_keys(report, requirements.copies, clusters, awaits_copies=requirements.listed_keys)
        result = replace(result, scarce=scarce)
        if result.scarce:
            says = f"{pluralize(len(result.scarce), 'key')} with fewer than {requirements.copies} copies"
            result = _add_failure(result, [says], missing_key_exit_code)
        elif counts_hsms and result.exit_code is ExitCode.OK and result.verdict is not SyncVerdict.INCOMPLETE:
            result = replace(result, says=f"No key has fewer than {requirements.copies} copies. {result.says}")
    if result.exit_code is not ExitCode.OK:
        return result
    if requirements.proved and report.unproven:
        says = f"Could not verify {pluralize(report.unproven, 'key')}, which --require proved demands"
        return _add_failure(result, [says], ExitCode.PARTIAL)
    if requirements.full_scope and not report.scope.full:
        return _add_failure(result, [_PARTIAL_SCOPE], ExitCode.PARTIAL)
    return result


def _with_baseline(result: ComparisonResult, baseline: Baseline, missing_key_exit_code: ExitCode) -> ComparisonResult:
    """Return the result with its changes since the baseline.

    The keys of a crypto user who could not list them now are not called missing.
    """
    if len(result.report.unreadable) == len(result.report.readings):
        return _add_failure(result, ["No keys were compared with the baseline"], ExitCode.PARTIAL)
    unlisted_users = set()
    for scope in result.report.key_scopes.values():
        # If a cluster's users are unknown, any further user of the baseline may have been left out.
        if scope.unlisted is None and not scope.complete:
            unlisted_users |= baseline.further_keys.keys() - {*scope.listed_by}
        # `open_users` did not list their keys, and AWS's count does not show that they have none.
        unlisted_users.update(scope.open_users)
    changes = changes_since(baseline, result.report.readings, unlisted_users)
    result = replace(result, baseline=changes)
    if changes.unread_users:
        says = f"The keys of {user_names(changes.unread_users)} were not compared with the baseline"
        result = _add_failure(result, [says], ExitCode.PARTIAL)
    if not changes.kept:
        says = f"{len(changes.gone):,} missing and {len(changes.changed):,} changed since the baseline"
        result = _add_failure(result, [says], missing_key_exit_code)
    if changes.uncovered_users:
        result = replace(
            result, says=f"{result.says}. The baseline has no keys of {user_names(changes.uncovered_users)}"
        )
    return result


def _add_failure(result: ComparisonResult, sentences: Sequence[str], code: ExitCode) -> ComparisonResult:
    """Return the result with these sentences put first, and with this exit code in place of OK or PARTIAL."""
    if result.exit_code not in (ExitCode.OK, ExitCode.PARTIAL):
        code = result.exit_code
    return replace(result, says=". ".join([*sentences, result.says]), exit_code=code)


def with_clusters(
    result: ComparisonResult, clusters: Sequence[EvidenceResult], error: HsmctlError | None
) -> ComparisonResult:
    """Return a comparison of tokens with the evidence of their clusters; the worst of them decides."""
    reports = [cluster.report for cluster in clusters]
    sentences = [f"{report.evidence.cluster_id}: {report.headline}" for report in reports if report.problems]
    has_read_hsms = result.each_hsm_of or all(replica.is_single_hsm for replica in result.replicas)
    if has_read_hsms and result.exit_code is ExitCode.NO:
        sentences = []  # the comparison says more exactly what is wrong with the same HSMs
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


def with_other_tokens(result: SyncResult, tokens: ComparisonResult) -> SyncResult:
    """Return a cluster's result with the comparison of the context's tokens; the worse one decides."""
    if tokens.exit_code is ExitCode.OK:
        return result
    says = f"The context's tokens: {tokens.says}"
    code = _joined_exit(result.exit_code, {tokens.exit_code})
    if isinstance(result, ComparisonResult):
        verdict = _joined_verdict(result.verdict, {tokens.verdict})
        return replace(result, verdict=verdict, says=f"{says}. {result.says}", exit_code=code, other_tokens=tokens)
    severity = SyncSeverity.DRIFT if tokens.exit_code is ExitCode.NO else SyncSeverity.UNSEEN
    finding = SyncFinding(EvidenceKind.KEY, "tokens", tokens.says, severity, EvidenceLevel.LOGIN, headline=says)
    verdict = _joined_verdict(result.report.verdict, {tokens.verdict})
    report = replace(result.report, findings=(*result.report.findings, finding), verdict=verdict)
    return replace(result, report=report, exit_code=code)


def _joined_verdict(comparison: SyncVerdict, evidence: set[SyncVerdict]) -> SyncVerdict:
    """Return the overall verdict. A cluster that could not be checked makes a passing comparison incomplete."""
    if SyncVerdict.NOT_IN_SYNC in (comparison, *evidence):
        return SyncVerdict.NOT_IN_SYNC
    if SyncVerdict.ATTRIBUTES_DIFFER in evidence:
        return SyncVerdict.ATTRIBUTES_DIFFER
    if comparison.exit_code is ExitCode.OK and evidence & {SyncVerdict.INCOMPLETE, SyncVerdict.UNKNOWN}:
        return SyncVerdict.INCOMPLETE
    return comparison


def _joined_exit(comparison: ExitCode, evidence: set[ExitCode]) -> ExitCode:
    """Return the overall exit code from that of the comparison and those of the clusters.

    A cluster with NO decides. Any other failure of a cluster means that it was not fully checked, which makes a passing
    comparison PARTIAL.
    """
    if ExitCode.NO in evidence:
        return ExitCode.NO
    if comparison is ExitCode.OK and evidence - {ExitCode.OK}:
        return ExitCode.PARTIAL
    return comparison
