"""Checks of the rules about a cluster: availability, client hosts, certificates and compliance.

What `status`, `sync check` and `client check` have judged is taken over, not judged again.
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
"""By HSM type, where it is not the current one."""
_FIPS = "FIPS 140-3 certificate #4703"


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
    """Check AV-03 by what a client host reports and what `status` knows. US-05 reports a locked user."""
    reported = (
        Observation(
            outcome=PostureOutcome.UNKNOWN if each.severity is EvidenceSeverity.UNSEEN else PostureOutcome.BROKEN,
            says=each.sentence,
            about=each.name,
            fix=str(each.fix),
            grade=None if each.severity is EvidenceSeverity.UNSEEN else each.grade,
            mild=each.severity in (EvidenceSeverity.ATTRIBUTES, EvidenceSeverity.NOTE),
        )
        for each in report.findings
        if each.cause not in (Trouble.LOCKED, COPYING)
        and not (each.kind is EvidenceKind.COUNT and each.severity is EvidenceSeverity.NOTE)
    )
    counts = from_status(StatusTopic.KEYS, StatusTopic.USERS, quiet=not_applicable("AWS reports no key or user counts"))
    if isinstance(facts.status, Failed):
        known = iter((unknown(str(facts.status.error)),))
    else:
        status = facts.status.value
        seen = subjects_seen(report) | {subject_of(finding) for finding in report.findings if is_kept(finding)}
        absent = any(Trouble.COVERAGE in user.troubles for user in report.evidence.users or ())
        others = (
            each
            for each in status.findings
            if not (
                each.sync_finding
                and each.sync_finding.cause != GONE
                and (subject_of(each.sync_finding) in seen or (absent and each.about == USER_METRIC))
            )
            and not (each.sync_finding and each.sync_finding.kind is EvidenceKind.COUNT and report.evidence.counts)
        )
        known = counts(replace(status, findings=tuple(others)), facts)
    found = (*reported, *known)
    if any(each.outcome is PostureOutcome.BROKEN for each in found) or not facts.cluster.active_hsms:
        return iter(found)
    return iter((*found, *_observe_key_comparison(report, facts)))


def _observe_key_comparison(report: CoverageReport, facts: ClusterFacts) -> Iterator[Observation]:
    """Report whether a listing or a recent sync check compared the keys; equal counts do not suffice."""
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
    known = facts.status.value.facts if isinstance(facts.status, Ok) else None
    if known is None or known.last_check is None:
        return False
    recent_checks = [look for look in known.observations if look.verdict and known.at - look.at <= RECENT]
    listed_keys = any(check.has_checked_keys or UNATTRIBUTED_KEYS in check.scope.subjects for check in recent_checks)
    return listed_keys or set(report.evidence.counts.get(KEY_METRIC, {}).values()) == {0}


def capacity(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check the use of each limit (AV-04); one that was not measured is unknown."""
    found = tuple(from_status(StatusTopic.CAPACITY, quiet=not_applicable("the cluster has no HSMs"))(status, facts))
    yield from found
    measured = {each.about for each in found}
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
        yield kept(f"mode FIPS; {cluster.hsm_type}: {_FIPS}")


def certificates(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check the certificates (CR-01), also for a weak signature, which clients accept and `status` ignores."""
    quiet = not_applicable("the cluster has no certificates yet")
    if facts.certificates is not None:
        renewals = (replace(finding, remedy=Remedy(fix=finding.next_step)) for finding in facts.certificates)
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
    """Check the customer CA against the cluster's certificate (CR-04)."""
    found = facts.customer_ca
    if not cluster.certificates.cluster:
        yield not_applicable("the cluster has no certificate yet")
    elif isinstance(found, Ok):
        yield kept(f"it issued the cluster's certificate: {found.value}")
    elif isinstance(found.error, OtherCa):
        yield broken(str(found.error), fix=found.error.hint)
    else:
        yield unknown(str(found.error), fix=customer_ca_hint(found.error))


def zones(status: ClusterStatus, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that the HSMs span enough AZs (AV-02), also for a single HSM, whose AZ `status` does not judge."""
    cluster = facts.cluster
    used_zones = cluster.active_zones
    if len(used_zones) == 1 and facts.size.zones < REDUNDANT:
        yield not_applicable("the cluster is meant to be in one AZ")
        return
    quiet = not_applicable("the cluster is not in use")
    if len(cluster.active_hsms) == 1 and cluster.state.in_service:
        quiet = broken(f"the only active HSM is in {used_zones[0]}")
    for observation in from_status(StatusTopic.ZONES, quiet=quiet)(status, facts):
        if observation.outcome is PostureOutcome.BROKEN and len(used_zones) == 1:
            yield replace(observation, fix=_more_hsms(cluster, 1))
        else:
            yield observation


def _more_hsms(cluster: Cluster, left: int) -> str:
    """Return the commands after which so many HSMs remain if any zone fails; they remove none."""
    counts = Counter(dict.fromkeys(cluster.subnets, 0))
    counts.update(hsm.zone for hsm in cluster.active_hsms)
    if len(counts) < 2:
        return "restore a backup to a cluster with subnets in several AZs: hsmctl help recovery"
    commands = []
    while counts.total() - max(counts.values()) < left:
        zone = min(counts, key=counts.__getitem__)
        counts[zone] += 1
        commands.append(Command("hsm add", cluster=cluster.cluster_id, options={"--zone": zone}))
    return joined(" && ", commands)


def zone_loss(cluster: Cluster, facts: ClusterFacts) -> Iterator[Observation]:
    """Check that enough HSMs outlast the loss of an AZ (AV-08), unless the cluster is meant to be too small."""
    size = facts.size
    is_meant_small = size.zones < REDUNDANT or (size.min_hsms is not None and size.hsms <= REDUNDANT)
    for zone, lost in Counter(hsm.zone for hsm in cluster.active_hsms).most_common(1):
        left = len(cluster.active_hsms) - lost
        says = f"if {zone} fails, {left} of {len(cluster.active_hsms)} active HSMs remain"
        if left > 1:
            yield kept(says)
        elif is_meant_small and size.is_met_by(cluster):
            yield not_applicable(f"the cluster has its intended size; {says}")
        else:
            yield broken(says, zone, _more_hsms(cluster, 2))


def client_hosts(hosts: Mapping[str, Outcome[tuple[ClientFinding, ...]]], _: ClusterFacts) -> Iterator[Observation]:
    """Check the set-up of each client host (AV-09)."""
    if not hosts:
        yield not_applicable("the context has no client host")
    for host, outcome in hosts.items():
        if isinstance(outcome, Failed):
            yield unknown(str(outcome.error), host, outcome.error.hint)
        elif {each.what for each in outcome.value} & {"cluster", "addresses"} == {"cluster"}:
            yield not_applicable(f"{host} is a client of another cluster")
        else:
            found = (_of_client(each) for each in outcome.value if each.level is not FindingLevel.OK)
            yield from or_kept(found, f"{host} passes all {len(outcome.value)} checks")


def _of_client(found: ClientFinding) -> Observation:
    says = f"{found.host}, {found.component}, {found.what}: {found.says}"
    return replace(broken(says, found.host, found.fix), mild=found.level is FindingLevel.WARN)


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
    """Check that the cluster has the expected tags (AV-11)."""
    names = {name.lower() for name, value in cluster.tags.items() if value}
    missing = (
        broken(
            f"no tag {wanted[0]}",
            wanted[0],
            Command("cluster tag", Blank(f"{wanted[0]}=NAME"), cluster=cluster.cluster_id),
        )
        for wanted in (("owner", "team"), ("environment", "env", "stage"))
        if names.isdisjoint(wanted)
    )
    return or_kept(missing, f"tags: {', '.join(cluster.tags)}")
