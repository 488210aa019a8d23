"""Checks whether a CloudHSM cluster meets the requirements for a KMS key store.

`store_checks.py` collects the `StoreFacts`, in which an `Outcome` is either a value or the error of reading it. Each
requirement becomes a `Precondition`, which is unknown if its facts could not be read. `kms store preflight` and `kms
store show` print them, and plans include them. The requirements are from the KMS developer guide, pages create-keystore
and fix-keystore.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster, ClusterState, next_command
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.evidence import Failed, Grade, Outcome
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.creation_checks import ClusterSubnet
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role
from hsmctl.net.rules.security_group import Permission, SecurityGroup

MOST_STORES = 10
_PORTS = (2223, 2224, 2225)
_REGIONS_WITHOUT_STORES = ("ap-southeast-4", "eu-south-2", "cn-")
_OTHER_SUBNETS_FIX = "restore a backup to a cluster in other subnets: " + Command(
    "cluster create", cluster=None, options={"--from-backup": Blank("ID"), "--subnet": Blank("ID")}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsUserFacts:
    """What a client host reports about kmsuser, the crypto user that KMS logs in as, and about mutual TLS."""

    user: HsmUser | None
    """The user kmsuser; None if it does not exist."""
    connected: int
    """The number of HSMs that the client host is connected to."""
    enforces_mtls: bool | None
    """None if only a login could tell, and no crypto user could log in."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreFacts:
    """What is known about a cluster that KMS is to connect to."""

    cluster: Cluster
    subnets: Outcome[Sequence[ClusterSubnet]]
    public_subnets: Outcome[Collection[str]]
    group: Outcome[SecurityGroup | None]
    """The cluster's security group; the value is None if it was deleted."""
    users: Outcome[KmsUserFacts]


def cluster_requirements(facts: StoreFacts, zones: int) -> tuple[Precondition, ...]:
    """Check the cluster's state, HSMs, subnets and security group, and that mutual TLS is not enforced.

    Args:
        zones: The number of Availability Zones that must have an ACTIVE HSM.
    """
    cluster = facts.cluster
    state_problem = "" if cluster.state is ClusterState.ACTIVE else f"it is {cluster.state}"
    return (
        _requirement(
            f"{cluster.cluster_id} is active",
            f"{cluster.cluster_id} is not active",
            state_problem,
            next_command(cluster),
        ),
        hsms_in_zones(cluster, zones),
        _judge_fact(
            "the cluster's subnets exist",
            "a subnet of the cluster is missing",
            facts.subnets,
            lambda subnets: _describe_deleted_subnets(cluster, subnets),
            _OTHER_SUBNETS_FIX,
        ),
        _judge_fact(
            "each subnet has a free IP address",
            "a subnet has no free IP address",
            facts.subnets,
            _describe_full_subnets,
            "ask the network's owner to free one, or " + _OTHER_SUBNETS_FIX,
        ),
        _judge_fact(
            "the cluster has private subnets in two AZs",
            "KMS needs private subnets in two AZs",
            facts.public_subnets,
            lambda public: _describe_too_few_private_subnets(cluster, public),
            _OTHER_SUBNETS_FIX,
        ),
        _judge_fact(
            "the cluster's security group allows TCP 2223-2225 in and out",
            "the cluster's security group blocks TCP 2223-2225",
            facts.group,
            _describe_blocked_ports,
            f"allow TCP 2223-2225 in {cluster.security_group}, with the group itself as source and destination",
        ),
        _check_mtls_not_enforced(facts.users),
    )


def hsms_in_zones(cluster: Cluster, zones: int) -> Precondition:
    """Check that this many zones have an ACTIVE HSM: two to create a key store or a key, and otherwise one."""
    zone_count = len(cluster.active_zones)
    what = "the cluster has an ACTIVE HSM" if zones == 1 else "the cluster has ACTIVE HSMs in two AZs"
    reason = (
        ""
        if zone_count >= zones
        else f"it has {pluralize(len(cluster.active_hsms), 'HSM')} in {pluralize(zone_count, 'AZ')}"
    )
    return _requirement(
        what,
        "the cluster has no ACTIVE HSM" if zones == 1 else "KMS needs ACTIVE HSMs in two AZs",
        reason,
        Command("hsm add", cluster=cluster.cluster_id),
    )


def check_user_role_and_mfa(facts: StoreFacts) -> Precondition:
    """Check that kmsuser has neither an admin role nor MFA, which a new password would not repair."""
    fix = Command("user delete", KMS_USER, cluster=SAME_CLUSTER) + "; hsmctl creates it again"
    return _judge_fact(
        f"{KMS_USER} has no admin role and no MFA",
        f"KMS cannot use {KMS_USER}",
        facts.users,
        lambda user_facts: _describe_unsuitable_user(user_facts.user),
        fix,
    )


def user_can_log_in(facts: StoreFacts, fix: str) -> Precondition:
    """Check that kmsuser exists on every HSM and is not locked."""
    what = f"{KMS_USER} is on every HSM and not locked"
    active_count = len(facts.cluster.active_hsms)
    if isinstance(facts.users, Failed):
        return _unknown_requirement(what, str(facts.users.error), facts.users.error.hint)
    user_facts = facts.users.value
    reason = user_facts.user.problems if user_facts.user else "it does not exist"
    if not reason and user_facts.connected < active_count:
        return _unknown_requirement(
            what,
            f"the client host is connected to {user_facts.connected} of {active_count} HSMs",
            Command("net probe", cluster=SAME_CLUSTER),
        )
    return _requirement(what, f"{KMS_USER} cannot log in on every HSM", reason, fix)


def account_requirements(
    cluster: Cluster, stores: Sequence[KeyStore], clusters: Sequence[Cluster]
) -> tuple[Precondition, ...]:
    """Check that the region supports another key store, and that none uses this cluster or a clone of it.

    Args:
        clusters: All clusters of the region.
    """
    related_ids = {other.cluster_id for other in clusters if same_history(cluster, other)} | {cluster.cluster_id}
    in_use_reason = ", ".join(
        f"{store.name} uses {store.cluster_id}" for store in stores if store.cluster_id in related_ids
    )
    region_reason = f"{cluster.region} has none" if cluster.region.startswith(_REGIONS_WITHOUT_STORES) else ""
    limit_reason = f"it has {len(stores)}" if len(stores) >= MOST_STORES else ""
    return (
        _requirement(
            "KMS supports CloudHSM key stores in this region",
            "CloudHSM key stores are not available",
            region_reason,
            Command("kms choose", cluster=None),
        ),
        _requirement(
            f"the region has fewer than {MOST_STORES} key stores",
            "the region has reached its limit of key stores",
            limit_reason,
            Command("kms store list", cluster=None),
        ),
        _requirement(
            "no key store uses this cluster or a clone of it",
            "a key store already uses this cluster or a clone of it",
            in_use_reason,
            "use that key store, or a new cluster",
        ),
    )


def same_history(cluster: Cluster, other: Cluster) -> bool:
    """Return whether two clusters share a backup history, which KMS recognizes by their equal certificates."""
    ours, theirs = ((compared.certificates.cluster or "").split() for compared in (cluster, other))
    return bool(ours) and ours == theirs


def _requirement(what: str, problem: str, reason: str, fix: str) -> Precondition:
    """Return a precondition that holds if `reason` is empty.

    Args:
        what: The requirement, as a sentence that should be true.
        problem: The headline of the error if it does not hold.
        reason: The details of the failure; empty if there is none.
        fix: What the operator should do about a failure.
    """
    return Precondition(what=what, problem=problem, holds=not reason, why=reason, fix=fix)


def _unknown_requirement(what: str, why: str, fix: str) -> Precondition:
    """Return a precondition that could not be checked, for the reason `why`; it does not hold."""
    return replace(_requirement(what, "", why, fix), unknown=True)


def _judge_fact[T](what: str, problem: str, fact: Outcome[T], find_fault: Callable[[T], str], fix: str) -> Precondition:
    """Return a precondition about a fact; it is unknown if the fact could not be read.

    Args:
        find_fault: Returns why the fact fails the requirement, or an empty string.
    """
    if isinstance(fact, Failed):
        return _unknown_requirement(what, str(fact.error), fact.error.hint)
    return _requirement(what, problem, find_fault(fact.value), fix)


def _describe_deleted_subnets(cluster: Cluster, subnets: Sequence[ClusterSubnet]) -> str:
    gone = set(cluster.subnets.values()) - {subnet.subnet_id for subnet in subnets}
    return ", ".join(f"{name} was deleted" for name in sorted(gone))


def _describe_full_subnets(subnets: Sequence[ClusterSubnet]) -> str:
    return ", ".join(f"{subnet.subnet_id} is full" for subnet in subnets if subnet.free == 0)


def _describe_too_few_private_subnets(cluster: Cluster, public: Collection[str]) -> str:
    if len(set(cluster.subnets.values()) - set(public)) >= 2:
        return ""
    if public:
        return f"{', '.join(sorted(public))}: route to an internet gateway"
    return "it has only one subnet"


def _describe_blocked_ports(group: SecurityGroup | None) -> str:
    if group is None:
        return "the group was deleted"
    directions = {"inbound": group.ingress, "outbound": group.egress}
    blocked_directions = [
        name for name, rules in directions.items() if not all(_allows_port(rules, group, port) for port in _PORTS)
    ]
    if blocked_directions:
        return f"no {' and no '.join(blocked_directions)} rule references the group itself"
    return ""


def _allows_port(rules: Sequence[Permission], group: SecurityGroup, port: int) -> bool:
    port_rules = (rule for rule in rules if rule.ports[0] <= port <= rule.ports[1])
    return any(group.id in rule.group_ids or "0.0.0.0/0" in map(str, rule.cidrs) for rule in port_rules)


def _check_mtls_not_enforced(users: Outcome[KmsUserFacts]) -> Precondition:
    """Check that the cluster does not enforce mutual TLS, because KMS has no client certificate.

    The result is unknown if the client host or the setting could not be read. A pass is graded as inferred, because the
    setting is not always read: it cannot be on if the host connects without a certificate, or the cluster has no trust
    anchors.
    """
    what = "mTLS is not enforced"
    fix = Command("mtls status", cluster=SAME_CLUSTER)
    if isinstance(users, Failed):
        return _unknown_requirement(what, str(users.error), users.error.hint)
    if users.value.enforces_mtls is None:
        why = "the client host has a client certificate, and reading the setting needs a crypto user's stored password"
        return _unknown_requirement(
            what, why, Command("posture check", cluster=SAME_CLUSTER, options={"--rule": "CR-05"})
        )
    if users.value.enforces_mtls:
        release = Command("mtls release", cluster=SAME_CLUSTER)
        advice = "use another cluster, or allow connections without a certificate: " + release
        return _requirement(what, "the cluster enforces mutual TLS", "KMS has no client certificate", advice)
    return replace(_requirement(what, "", "", fix), grade=Grade.INFERRED)


def _describe_unsuitable_user(user: HsmUser | None) -> str:
    if user is not None and user.role != Role.CRYPTO_USER:
        return f"its role is {user.role}"
    return "it has MFA" if user is not None and user.mfa else ""
