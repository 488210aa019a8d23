"""The posture rules about a cluster's availability (AV), and about its certificates and compliance (CR).

Whatever `status`, `sync check` and `client check` have already judged is converted to findings, and not judged again.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import timedelta

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import SAME_CLUSTER, Blank, Command, join_text
from hsmctl.base.errors import OtherCa
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import FindingLevel, RuleSeverity
from hsmctl.base.settings.hints import ADD_CLIENT, INSTANCE, SET_CUSTOMER_CA, add_waiver, set_client
from hsmctl.base.settings.repairs import customer_ca_hint
from hsmctl.base.text_format import list_names
from hsmctl.cluster.rules.intended_size import REDUNDANT_MINIMUM
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding
from hsmctl.host.rules.user import UserDefect
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import (
    PostureFinding,
    PostureOutcome,
    broken,
    kept,
    kept_if_empty,
    not_applicable,
    unknown,
)
from hsmctl.posture.rules.rule import KEY_COVERAGE, cluster_rule
from hsmctl.posture.rules.status_findings import findings_from_status
from hsmctl.state.rules.observation import RECENT, UNATTRIBUTED_KEYS
from hsmctl.status.rules.problem import Problem, Remedy, StatusTopic
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    USER_METRIC,
    EvidenceKind,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.observed import is_cluster_problem, subject_of, subjects_seen
from hsmctl.token.rules.hsm_types import CURRENT_TYPE, type_named


@cluster_rule(
    "AV-01",
    RuleSeverity.CRITICAL,
    says="the cluster and all its HSMs should be healthy",
    why="fewer HSMs carry the load, and keys have fewer copies",
    fix=Command("status", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, best practices for cluster management",
    needs="status",
)
def check_health(status: ClusterStatus, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that `status` reports no problem with the state of the cluster or of an HSM (AV-01)."""
    return findings_from_status(
        status, StatusTopic.STATE, StatusTopic.HSM, default=kept("the cluster is in a normal state")
    )


@cluster_rule(
    "AV-02",
    RuleSeverity.HIGH,
    says="HSMs should be in at least two AZs",
    why="if the only AZ fails, no key can be used",
    fix=Command("hsm add", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, best practices for cluster management; NIST SP 800-53 CP-6",
    needs="status",
)
def check_zones(status: ClusterStatus, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the HSMs span at least two AZs (AV-02).

    `status` has no finding about AZs for a cluster that is not in use, nor for an unintended single HSM, which it
    reports under another topic. `default` covers both.
    """
    cluster = facts.cluster
    used_zones = cluster.active_zones
    if len(used_zones) == 1 and facts.size.zones < REDUNDANT_MINIMUM:
        yield not_applicable("the cluster is meant to be in one AZ")
        return
    default = not_applicable("the cluster is not in use")
    if len(cluster.active_hsms) == 1 and cluster.state.in_service:
        default = broken(f"the only active HSM is in {used_zones[0]}")
    for finding in findings_from_status(status, StatusTopic.ZONES, default=default):
        if finding.outcome is PostureOutcome.BROKEN and len(used_zones) == 1:
            yield replace(finding, fix=_add_hsms_fix(cluster, 1))
        else:
            yield finding


def _add_hsms_fix(cluster: Cluster, min_remaining: int) -> str:
    """Return the commands that add HSMs until `min_remaining` of them would survive the failure of any AZ.

    The worst failure is that of the AZ with the most HSMs, so each new HSM goes to the AZ with the fewest. Only the AZs
    in which the cluster has a subnet can be used; with a single one, the result is advice instead.
    """
    counts = Counter(dict.fromkeys(cluster.subnets, 0))
    counts.update(hsm.zone for hsm in cluster.active_hsms)
    if len(counts) < 2:
        return "restore a backup to a cluster with subnets in several AZs: hsmctl help recovery"
    commands = []
    while counts.total() - max(counts.values()) < min_remaining:
        zone = min(counts, key=counts.__getitem__)
        counts[zone] += 1
        commands.append(Command("hsm add", cluster=cluster.cluster_id, options={"--zone": zone}))
    return join_text(" && ", commands)


@cluster_rule(
    "AV-03",
    RuleSeverity.CRITICAL,
    says="keys, users and policies should be the same on every HSM",
    why="requests fail on some HSMs, and a key may exist only once",
    fix=Command("sync check", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, inconsistent values",
    needs="policies",
    also_needs=(KEY_COVERAGE,),
)
def check_drift(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the HSMs have the same keys, users and policies (AV-03).

    The findings come from the `report` of a sync check that a client host has just answered, and from the problems that
    `status` knows.

    Left out are locked users, which US-05 reports, keys too new to be on every HSM (`COPYING`), and notes about counts.
    """
    reported_findings = (
        PostureFinding(
            outcome=PostureOutcome.UNKNOWN if finding.severity is SyncSeverity.UNSEEN else PostureOutcome.BROKEN,
            says=finding.sentence,
            about=finding.name,
            fix=str(finding.fix),
            grade=None if finding.severity is SyncSeverity.UNSEEN else finding.grade,
            mild=finding.severity in (SyncSeverity.ATTRIBUTES, SyncSeverity.NOTE),
        )
        for finding in report.findings
        if finding.cause not in (UserDefect.LOCKED, COPYING)
        and not (finding.kind is EvidenceKind.COUNT and finding.severity is SyncSeverity.NOTE)
    )
    findings = [*reported_findings, *_status_drift_findings(report, facts)]
    yield from findings
    if facts.cluster.active_hsms and not any(finding.outcome is PostureOutcome.BROKEN for finding in findings):
        yield from _key_comparison_findings(report, facts)


def _status_drift_findings(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Yield the problems with keys and users that `status` knows, except those that the report judged anew.

    A key or user that no HSM lists any more (`GONE`) stays a problem even if its `Subject` was checked, because it may
    be lost rather than repaired.
    """
    if isinstance(facts.status, Failed):
        yield unknown(str(facts.status.error))
        return
    checked_subjects = subjects_seen(report) | {
        subject_of(finding) for finding in report.findings if is_cluster_problem(finding)
    }
    has_missing_user = any(UserDefect.COVERAGE in user.troubles for user in report.evidence.users or ())

    def is_superseded(problem: Problem) -> bool:
        earlier = problem.sync_finding
        if not earlier:
            return False
        if earlier.kind is EvidenceKind.COUNT and report.evidence.counts:
            return True
        is_checked = subject_of(earlier) in checked_subjects or (has_missing_user and problem.about == USER_METRIC)
        return is_checked and earlier.cause != GONE

    problems = tuple(problem for problem in facts.status.value.findings if not is_superseded(problem))
    status = replace(facts.status.value, findings=problems)
    default = not_applicable("AWS reports no key or user counts")
    yield from findings_from_status(status, StatusTopic.KEYS, StatusTopic.USERS, default=default)


def _key_comparison_findings(report: CoverageReport, facts: ClusterFacts) -> Iterator[PostureFinding]:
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
    """Return whether a recent sync check listed keys, or there are none to list.

    `observations` are the stored results of earlier commands, and those with a `verdict` are sync checks.
    `UNATTRIBUTED_KEYS` in a scope stands for a complete listing.
    """
    status_facts = facts.status.value.facts if isinstance(facts.status, Ok) else None
    if status_facts is None or status_facts.last_check is None:
        return False
    recent_checks = [
        check for check in status_facts.observations if check.verdict and status_facts.at - check.at <= RECENT
    ]
    listed_keys = any(check.has_checked_keys or UNATTRIBUTED_KEYS in check.scope.subjects for check in recent_checks)
    return listed_keys or set(report.evidence.counts.get(KEY_METRIC, {}).values()) == {0}


@cluster_rule(
    "AV-04",
    RuleSeverity.MEDIUM,
    says="the cluster should not be close to any limit",
    why="new keys, users or connections will be refused",
    fix=Command("status", cluster=SAME_CLUSTER, options={"-o": "wide"}),
    basis="CloudHSM user guide, quotas; NIST SP 800-53 CP-2",
    needs="status",
)
def check_capacity(status: ClusterStatus, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster is not close to a limit (AV-04). A limit whose use was not measured is unknown."""
    default = not_applicable("the cluster has no HSMs")
    findings = tuple(findings_from_status(status, StatusTopic.CAPACITY, default=default))
    yield from findings
    measured = {finding.about for finding in findings}
    if facts.cluster.state.in_service and "HSMs" in measured and not facts.is_parked:
        missing = (name for name in ("keys", "sessions", "users") if name not in measured)
        yield from (unknown(f"CloudWatch has no recent count of {name}", name) for name in missing)


@cluster_rule(
    "AV-05",
    RuleSeverity.CRITICAL,
    says="the cluster's KMS key stores should be connected",
    why="data that KMS encrypted with them cannot be decrypted",
    fix=Command("kms store list", cluster=None),
    basis="KMS developer guide, AWS CloudHSM key stores",
    needs="status",
)
def check_key_stores(status: ClusterStatus, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that each KMS key store on the cluster is connected (AV-05)."""
    return findings_from_status(status, StatusTopic.KMS, default=not_applicable("no KMS key store uses the cluster"))


@cluster_rule(
    "AV-06",
    RuleSeverity.HIGH,
    says="registered clients should reach every HSM",
    why="a client that reaches only some HSMs fails when those do",
    fix=Command("net explain", cluster=SAME_CLUSTER),
    basis="NIST SP 800-53 SC-7, CP-8",
    needs="status",
)
def check_reachability(status: ClusterStatus, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the network lets each registered client reach every HSM (AV-06)."""
    default = not_applicable("no client of the context has a source in AWS")
    if status.facts and facts.cluster.active_hsms and (names := status.facts.sourceless_clients):
        says = f"the path from {list_names(names)} was not checked, because no source is set"
        default = unknown(says, fix=set_client(names[0], source=INSTANCE))
    return findings_from_status(status, StatusTopic.REACH, default=default)


@cluster_rule(
    "AV-07",
    RuleSeverity.LOW,
    says="there should be no unfinished operations or forgotten holds",
    why="the cluster is not in its intended state",
    fix=Command("operation list", cluster=None),
    basis="NIST SP 800-53 CM-3",
    needs="status",
)
def check_open_operations(status: ClusterStatus, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no change is unfinished, and that no hold blocks deletions (AV-07)."""
    says = "no open operations or holds" + ("" if facts.has_shared_state else " on this machine")
    return findings_from_status(status, StatusTopic.OPERATION, StatusTopic.HOLD, default=kept(says))


@cluster_rule(
    "AV-08",
    RuleSeverity.MEDIUM,
    says="two HSMs should remain if any one AZ fails",
    why="clients can use a key only while it is on at least two HSMs",
    basis="CloudHSM user guide, best practices for cluster management",
    needs="cluster",
)
def check_zone_loss(cluster: Cluster, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that two HSMs survive the loss of any AZ (AV-08), unless the cluster is meant to be smaller.

    Only the AZ with the most HSMs has to be tried. A cluster is meant to be small if its settings ask for one AZ, or
    explicitly for at most two HSMs. It is excused only if it has that size.
    """
    size = facts.size
    is_meant_small = size.zones < REDUNDANT_MINIMUM or (size.min_hsms is not None and size.hsms <= REDUNDANT_MINIMUM)
    for zone, lost in Counter(hsm.zone for hsm in cluster.active_hsms).most_common(1):
        remaining = len(cluster.active_hsms) - lost
        says = f"if {zone} fails, {remaining} of {len(cluster.active_hsms)} active HSMs remain"
        if remaining > 1:
            yield kept(says)
        elif is_meant_small and size.is_met_by(cluster):
            yield not_applicable(f"the cluster has its intended size; {says}")
        else:
            yield broken(says, zone, _add_hsms_fix(cluster, 2))


@cluster_rule(
    "AV-09",
    RuleSeverity.HIGH,
    says="client hosts should have a supported SDK, the right addresses and CA, and safe settings",
    why="a client may fail after its next start, or use a key that only one HSM has",
    fix=Command("client check", cluster=SAME_CLUSTER),
    basis="CloudHSM user guide, best practices for application integration; NIST SP 800-53 CM-6, SI-2",
    needs="clients",
)
def check_client_hosts(
    hosts: Mapping[str, Outcome[tuple[ClientFinding, ...]]], facts: ClusterFacts
) -> Iterator[PostureFinding]:
    """Check that each client host passes `client check` (AV-09)."""
    if not hosts and facts.is_parked:
        yield not_applicable("the cluster is parked")
    elif not hosts:
        yield unknown("no client host was checked, because the cluster has none in the context", fix=ADD_CLIENT)
    for host, outcome in sorted(hosts.items()):
        if isinstance(outcome, Failed):
            yield unknown(str(outcome.error), host, outcome.error.hint)
        elif _serves_only_other_clusters(outcome.value) and host not in facts.listed_hosts:
            yield not_applicable(f"{host} is a client of another cluster")
        else:
            tested = [check for check in outcome.value if not check.is_untested]
            findings = [_client_finding(check) for check in tested if check.level is not FindingLevel.OK]
            # This rule promises nothing about a key, which often only its application can read.
            unread = (check for check in outcome.value if check.is_untested and check.what != ClientAspect.CERTIFICATE)
            findings += [unknown(check.says, host) for check in unread]
            yield from kept_if_empty(findings, f"{host} passes all {len(tested)} checks")


def _serves_only_other_clusters(checks: tuple[ClientFinding, ...]) -> bool:
    """Return whether no component has this cluster; one that has it gets its addresses checked."""
    aspects = {check.what for check in checks}
    return ClientAspect.OTHER_CLUSTER in aspects and ClientAspect.ADDRESSES not in aspects


def _client_finding(check: ClientFinding) -> PostureFinding:
    """Convert a failed result of `client check` to a finding of the rule."""
    says = f"{check.host}, {check.component}, {check.what}: {check.says}"
    return replace(broken(says, check.host, check.fix), mild=check.level is FindingLevel.WARN)


@cluster_rule(
    "AV-10",
    RuleSeverity.HIGH,
    says="a new cluster should be initialized within a day",
    why="anyone who may call InitializeCluster can become its owner",
    fix=Command("cluster init run", cluster=SAME_CLUSTER),
    basis="NIST SP 800-53 IA-5",
    needs="cluster",
)
def check_initialization(cluster: Cluster, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster was not left uninitialized (AV-10)."""
    if cluster.state is not ClusterState.UNINITIALIZED:
        yield kept(f"the cluster is {cluster.state.replace('_', ' ')}")
    elif cluster.created is None:
        yield unknown("AWS does not report when the cluster was created")
    else:
        says = f"not initialized since {cluster.created:%Y-%m-%d}"
        yield broken(says) if facts.at - cluster.created > timedelta(days=1) else kept(says)


@cluster_rule(
    "AV-11",
    RuleSeverity.LOW,
    says="the cluster should have owner and environment tags",
    why="in an incident it is unclear whom to call",
    basis="NIST SP 800-53 CM-8",
    needs="cluster",
)
def check_tags(cluster: Cluster, _: ClusterFacts) -> Iterator[PostureFinding]:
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
    return kept_if_empty(missing, f"tags: {', '.join(cluster.tags)}")


@cluster_rule(
    "CR-01",
    RuleSeverity.HIGH,
    says="certificates should be valid for more than 30 days, and the cluster's should use SHA-2",
    why="connections and signatures are refused; a cluster's own certificates cannot be replaced",
    fix=Command("cluster show", cluster=SAME_CLUSTER, options={"-o": "wide"}),
    basis="NIST SP 800-53 SC-12, SC-17",
    needs="status",
    also_needs=("weak_hash", "policies", "clients", "keys"),  # reading the last three finds more certificates
)
def check_certificates(status: ClusterStatus, facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that no certificate expires soon, and that the cluster's has no weak signature (CR-01).

    `facts.certificates` has the status of the certificates, judged again after the other facts were read. `status`
    ignores a weak signature, because clients accept it, so that comes from `facts.weak_hash`: the name of the hash
    algorithm, if it is weak.
    """
    default = not_applicable("the cluster has no certificates yet")
    if facts.certificates is not None:
        # Offer the next step as the fix even if it is only a suggestion, which needs an operator's decision.
        renewals = (replace(problem, remedy=Remedy(fix=problem.next_step)) for problem in facts.certificates)
        status = replace(status, findings=tuple(renewals))
    yield from findings_from_status(status, StatusTopic.CERTIFICATE, default=default)
    if isinstance(facts.weak_hash, Failed):
        yield unknown(str(facts.weak_hash.error), fix=facts.weak_hash.error.hint)
    elif hash_name := facts.weak_hash.value:
        fix = "only a new cluster gets another certificate; to accept this one: " + add_waiver("CR-01", hash_name)
        yield replace(
            broken(f"the cluster's certificate has a weak signature ({hash_name})", hash_name, fix), mild=True
        )


@cluster_rule(
    "CR-02",
    RuleSeverity.CRITICAL,
    says="the HSM type should be supported by AWS, with no migration pending",
    why="AWS ends support for old types and migrates them automatically",
    fix=Command("cluster modify", cluster=SAME_CLUSTER, options={"--type": CURRENT_TYPE.name}),
    basis="CloudHSM user guide, deprecations; NIST SP 800-53 SA-22",
    needs="status",
)
def check_hsm_type(status: ClusterStatus, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that AWS still supports the HSM type (CR-02)."""
    return findings_from_status(
        status, StatusTopic.TYPE, default=kept("AWS supports this type, and no migration is pending")
    )


@cluster_rule(
    "CR-03",
    RuleSeverity.HIGH,
    says="the cluster should run in FIPS mode",
    why="the FIPS 140-3 certificate does not cover other clusters",
    fix="create a new cluster in FIPS mode, and copy the keys: the mode cannot be changed",
    basis="CloudHSM user guide, FIPS validation; NIST SP 800-53 SC-13",
    needs="cluster",
)
def check_fips_mode(cluster: Cluster, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that the cluster is in FIPS mode (CR-03)."""
    hsm_type = type_named(cluster.hsm_type)
    if not cluster.mode:
        yield unknown("AWS does not report the cluster's mode")
    elif cluster.mode != "FIPS":
        yield broken(f"the cluster runs in mode {cluster.mode}")
    elif hsm_type.fips_historical_since:
        yield broken(f"{hsm_type.name}: {hsm_type.fips_certificate}, historical since {hsm_type.fips_historical_since}")
    elif not hsm_type.fips_certificate:
        yield unknown(f"hsmctl knows no FIPS certificate of {cluster.hsm_type}")
    else:
        yield kept(f"mode FIPS; {cluster.hsm_type}: {hsm_type.fips_certificate}")


@cluster_rule(
    "CR-04",
    RuleSeverity.HIGH,
    says="the customer CA certificate should be available",
    why="without it, new clients cannot verify that they are connected to your HSMs",
    fix=SET_CUSTOMER_CA,
    basis="CloudHSM user guide, initialize a cluster",
    needs="cluster",
    also_needs=("customer_ca",),
)
def check_customer_ca(cluster: Cluster, facts: ClusterFacts) -> Iterator[PostureFinding]:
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
