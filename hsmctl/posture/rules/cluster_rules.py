"""The posture rules about a cluster's availability (AV), and about its certificates and compliance (CR).

Each decorator declares a rule. Its function gets the fact that `needs` names and all facts of the cluster, and yields
findings: `broken` (failed), `kept` (passed), `unknown` or `not_applicable`. What `status`, `sync check` and `client
check` have already judged is converted to findings, and not judged again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import timedelta

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Blank, Command, joined
from hsmctl.base.errors import OtherCa
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.base.settings.hints import add_waiver
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.cluster.rules.intended_size import REDUNDANT
from hsmctl.host.rules.client_check import ClientFinding
from hsmctl.host.rules.user import Trouble
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import Observation, PostureOutcome, broken, kept, not_applicable, or_kept, unknown
from hsmctl.state.rules.observation import RECENT, UNATTRIBUTED_KEYS
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    USER_METRIC,
    EvidenceKind,
    EvidenceSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.observed import is_kept, subject_of, subjects_seen

_OUTCOMES = {
    StatusSeverity.CRITICAL: PostureOutcome.BROKEN,
    StatusSeverity.WARNING: PostureOutcome.BROKEN,
    StatusSeverity.UNKNOWN: PostureOutcome.UNKNOWN,
    StatusSeverity.PENDING: PostureOutcome.UNKNOWN,
    StatusSeverity.OK: PostureOutcome.KEPT,
}
FIPS_CERTIFICATES = {"hsm1.medium": "FIPS 140-2 certificate #4218, historical since 2026-01-04"}
"""The FIPS certificate of each HSM type whose certificate is no longer current."""
_CURRENT_FIPS_CERTIFICATE = "FIPS 140-3 certificate #4703"


def _outcome(finding: Problem) -> PostureOutcome:
    """Map a problem to an outcome. A new HSM stays unknown, or the rule would pass on the other HSMs' word."""
    is_just_restored = finding.topic is StatusTopic.BACKUP and finding.severity is StatusSeverity.PENDING
    if finding.cause is Cause.PARKED or (is_just_restored and finding.cause is Cause.MISSING):
        return PostureOutcome.NOT_APPLICABLE
    return _OUTCOMES[finding.severity]


def from_status(
    *topics: StatusTopic, quiet: Observation
) -> Callable[[ClusterStatus, ClusterFacts], Iterator[Observation]]:
    """Return a check that takes over what `status` found about these topics; `quiet` is what no finding means."""

    def check(status: ClusterStatus, _: ClusterFacts) -> Iterator[Observation]:
        found = (
            Observation(
                outcome=_outcome(each),
                says=each.says,
                about=each.about,
                fix=str(each.remedy.fix),
                grade=each.grade,
                at=each.as_of,
                mild=each.severity is StatusSeverity.WARNING,
            )
            for each in status.findings
            if each.topic in topics
        )
        return iter(tuple(found) or (quiet,))

    return check


def drift(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the HSMs have the same keys, users and policies (AV-03).

    The findings come from what a client host has just reported, and from the problems that `status` knows. Locked users
    are left to US-05.
    """
    reported_findings = (
        Observation(
            outcome=PostureOutcome.UNKNOWN if finding.severity is EvidenceSeverity.UNSEEN else PostureOutcome.BROKEN,
            says=finding.sentence,
            about=finding.name,
            fix=str(finding.fix),
            grade=None if finding.severity is EvidenceSeverity.UNSEEN else finding.grade,
            mild=finding.severity in (EvidenceSeverity.ATTRIBUTES, EvidenceSeverity.NOTE),
        )
        for finding in report.findings
        if finding.cause not in (Trouble.LOCKED, COPYING)
        and not (finding.kind is EvidenceKind.COUNT and finding.severity is EvidenceSeverity.NOTE)
    )
    counts = from_status(StatusTopic.KEYS, StatusTopic.USERS, quiet=not_applicable("AWS reports no key or user counts"))
    if isinstance(facts.status, Failed):
        status_findings = iter((unknown(str(facts.status.error)),))
    else:
        status = facts.status.value
        checked_subjects = subjects_seen(report) | {
            subject_of(finding) for finding in report.findings if is_kept(finding)
        }
        has_missing_user = any(Trouble.COVERAGE in user.troubles for user in report.evidence.users or ())
        other_problems = (
            problem
            for problem in status.findings
            if not (
                problem.sync_finding
                and problem.sync_finding.cause != GONE
                and (
                    subject_of(problem.sync_finding) in checked_subjects
                    or (has_missing_user and problem.about == USER_METRIC)
                )
            )
            and not (
                problem.sync_finding and problem.sync_finding.kind is EvidenceKind.COUNT and report.evidence.counts
            )
        )
        status_findings = counts(replace(status, findings=tuple(other_problems)), facts)
    findings = (*reported_findings, *status_findings)
    if any(finding.outcome is PostureOutcome.BROKEN for finding in findings) or not facts.cluster.active_hsms:
        return iter(findings)
    return iter((*findings, *_key_comparison_findings(report, facts)))


def _key_comparison_findings(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """Yield whether the keys were compared, now or by a recent sync check. Equal counts are not enough."""
    evidence = report.evidence
    if scope := evidence.key_scope:
        says = f"{report.headline}. {report.not_checked}".rstrip(". ")
        if scope.is_enough:
            yield kept(says)
        else:
            yield unknown(says, scope.only_missing_user, scope.fix)
    elif not _last_check_listed_keys(report, facts):
        fix = Command("sync check", cluster=evidence.cluster_id)
        yield unknown("the keys were not compared, and equal counts do not prove that they are the same", "keys", fix)


def _last_check_listed_keys(report: CoverageReport, facts: ClusterFacts) -> bool:
    """Return whether a recent sync check listed keys, or had none to list."""
    status_facts = facts.status.value.facts if isinstance(facts.status, Ok) else None
    if status_facts is None or status_facts.last_check is None:
        return False
    recent_checks = [
        check for check in status_facts.observations if check.verdict and status_facts.at - check.at <= RECENT
    ]
    listed_keys = any(check.has_checked_keys or UNATTRIBUTED_KEYS in check.scope.subjects for check in recent_checks)
    return listed_keys or set(report.evidence.counts.get(KEY_METRIC, {}).values()) == {0}


def capacity(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster is not close to a limit (AV-04). A limit whose use was not measured is unknown."""
    findings = tuple(from_status(StatusTopic.CAPACITY, quiet=not_applicable("the cluster has no HSMs"))(status, facts))
    yield from findings
    measured = {finding.about for finding in findings}
    if facts.cluster.state.in_service and "HSMs" in measured and not facts.is_parked:
        missing = (name for name in ("keys", "sessions", "users") if name not in measured)
        yield from (unknown(f"CloudWatch has no recent count of {name}", name) for name in missing)


def fips(cluster: Cluster, _: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster is in FIPS mode (CR-03)."""
    if not cluster.mode:
        yield unknown("AWS does not report the cluster's mode")
    elif cluster.mode != "FIPS":
        yield broken(f"the cluster runs in mode {cluster.mode}")
    elif cluster.hsm_type in FIPS_CERTIFICATES:
        yield broken(f"{cluster.hsm_type}: {FIPS_CERTIFICATES[cluster.hsm_type]}")
    elif cluster.hsm_type != "hsm2m.medium":
        yield unknown(f"hsmctl knows no FIPS certificate of {cluster.hsm_type}")
    else:
        yield kept(f"mode FIPS; {cluster.hsm_type}: {_CURRENT_FIPS_CERTIFICATE}")


def certificates(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that no certificate expires soon, and that the cluster's has no weak signature (CR-01).

    `status` ignores a weak signature, because clients accept it.
    """
    quiet = not_applicable("the cluster has no certificates yet")
    if facts.certificates is not None:
        renewals = (replace(problem, remedy=Remedy(fix=problem.next_step)) for problem in facts.certificates)
        status = replace(status, findings=tuple(renewals))
    yield from from_status(StatusTopic.CERTIFICATE, quiet=quiet)(status, facts)
    if isinstance(facts.weak_hash, Failed):
        yield unknown(str(facts.weak_hash.error), fix=facts.weak_hash.error.hint)
    elif hash_name := facts.weak_hash.value:
        fix = "only a new cluster gets another certificate; to accept this one: " + add_waiver("CR-01", hash_name)
        yield replace(
            broken(f"the cluster's certificate has a weak signature ({hash_name})", hash_name, fix), mild=True
        )


def customer_ca(cluster: Cluster, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the configured customer CA issued the cluster's certificate (CR-04)."""
    ca_lookup = facts.customer_ca
    if not cluster.certificates.cluster:
        yield not_applicable("the cluster has no certificate yet")
    elif isinstance(ca_lookup, Ok):
        yield kept(f"it issued the cluster's certificate: {ca_lookup.value}")
    elif isinstance(ca_lookup.error, OtherCa):
        yield broken(str(ca_lookup.error), fix=ca_lookup.error.hint)
    else:
        yield unknown(str(ca_lookup.error), fix=customer_ca_hint(ca_lookup.error))


def zones(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the HSMs span at least two AZs (AV-02). `status` does not judge the AZ of a single HSM; this does."""
    cluster = facts.cluster
    used_zones = cluster.active_zones
    if len(used_zones) == 1 and facts.size.zones < REDUNDANT:
        yield not_applicable("the cluster is meant to be in one AZ")
        return
    quiet = not_applicable("the cluster is not in use")
    if len(cluster.active_hsms) == 1 and cluster.state.in_service:
        quiet = broken(f"the only active HSM is in {used_zones[0]}")
    for finding in from_status(StatusTopic.ZONES, quiet=quiet)(status, facts):
        if finding.outcome is PostureOutcome.BROKEN and len(used_zones) == 1:
            yield replace(finding, fix=_add_hsms_fix(cluster, 1))
        else:
            yield finding


def _add_hsms_fix(cluster: Cluster, min_remaining: int) -> str:
    """Return the commands that add HSMs until `min_remaining` of them would survive the failure of any AZ."""
    counts = Counter(dict.fromkeys(cluster.subnets, 0))
    counts.update(hsm.zone for hsm in cluster.active_hsms)
    if len(counts) < 2:
        return "restore a backup to a cluster with subnets in several AZs: hsmctl help recovery"
    commands = []
    while counts.total() - max(counts.values()) < min_remaining:
        zone = min(counts, key=counts.__getitem__)
        counts[zone] += 1
        commands.append(Command("hsm add", cluster=cluster.cluster_id, options={"--zone": zone}))
    return joined(" && ", commands)


def zone_loss(cluster: Cluster, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that two HSMs survive the loss of any AZ (AV-08), unless the cluster is meant to be smaller."""
    size = facts.size
    is_meant_small = size.zones < REDUNDANT or (size.min_hsms is not None and size.hsms <= REDUNDANT)
    for zone, lost in Counter(hsm.zone for hsm in cluster.active_hsms).most_common(1):
        remaining = len(cluster.active_hsms) - lost
        says = f"if {zone} fails, {remaining} of {len(cluster.active_hsms)} active HSMs remain"
        if remaining > 1:
            yield kept(says)
        elif is_meant_small and size.is_met_by(cluster):
            yield not_applicable(f"the cluster has its intended size; {says}")
        else:
            yield broken(says, zone, _add_hsms_fix(cluster, 2))


def client_hosts(hosts: Mapping[str, Outcome[tuple[ClientFinding, ...]]], _: ClusterFacts) -> Iterator[Observation]:
    """Check that each client host passes `client check` (AV-09)."""
    if not hosts:
        yield not_applicable("the context has no client host")
    for host, outcome in hosts.items():
        if isinstance(outcome, Failed):
            yield unknown(str(outcome.error), host, outcome.error.hint)
        elif {check.what for check in outcome.value} & {"cluster", "addresses"} == {"cluster"}:
            yield not_applicable(f"{host} is a client of another cluster")
        else:
            findings = (_client_finding(check) for check in outcome.value if check.level is not FindingLevel.OK)
            yield from or_kept(findings, f"{host} passes all {len(outcome.value)} checks")


def _client_finding(check: ClientFinding) -> Observation:
    """Convert a failed result of `client check` to a finding of the rule."""
    says = f"{check.host}, {check.component}, {check.what}: {check.says}"
    return replace(broken(says, check.host, check.fix), mild=check.level is FindingLevel.WARN)


def initialized(cluster: Cluster, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster was not left uninitialized (AV-10)."""
    if cluster.state is not ClusterState.UNINITIALIZED:
        yield kept(f"the cluster is {cluster.state.replace('_', ' ')}")
    elif cluster.created is None:
        yield unknown("AWS does not report when the cluster was created")
    else:
        says = f"not initialized since {cluster.created:%Y-%m-%d}"
        yield broken(says) if facts.at - cluster.created > timedelta(days=1) else kept(says)


def tags(cluster: Cluster, _: ClusterFacts) -> Iterator[Observation]:
    """Check that the cluster has a tag for its owner and one for its environment (AV-11)."""
    names = {name.lower() for name, value in cluster.tags.items() if value}
    missing = (
        broken(
            f"no tag {synonyms[0]}",
            synonyms[0],
            Command("cluster tag", Blank(f"{synonyms[0]}=NAME"), cluster=cluster.cluster_id),
        )
        for synonyms in (("owner", "team"), ("environment", "env", "stage"))
        if names.isdisjoint(synonyms)
    )
    return or_kept(missing, f"tags: {', '.join(cluster.tags)}")
