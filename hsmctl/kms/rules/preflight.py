"""What KMS requires of a cluster (KMS developer guide: create-keystore, fix-keystore).

Each requirement is a precondition; one whose facts could not be read is unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from hsmctl.aws.cluster import Cluster, ClusterState, next_command
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.evidence import Failed, Grade, Outcome
from hsmctl.base.text_format import counted
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.creation_checks import ClusterSubnet
from hsmctl.host.rules.user import KMS_USER, HsmUser, Role
from hsmctl.net.rules.security_group import Permission, SecurityGroup

T = TypeVar("T")
MOST_STORES = 10
_PORTS = (2223, 2224, 2225)
_WITHOUT_STORES = ("ap-southeast-4", "eu-south-2", "cn-")
_OTHER_SUBNETS = "restore a backup to a cluster in other subnets: " + Command(
    "cluster create", cluster=None, options={"--from-backup": Blank("ID"), "--subnet": Blank("ID")}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsUserFacts:
    """What a client host reports."""

    user: HsmUser | None
    connected: int
    """The number of HSMs that the answer covers."""
    enforces_mtls: bool | None
    """None if only a login could tell, and no crypto user could log in."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreFacts:
    """What is known about a cluster that KMS is to connect to."""

    cluster: Cluster
    subnets: Outcome[Sequence[ClusterSubnet]]
    public_subnets: Outcome[Collection[str]]
    group: Outcome[SecurityGroup | None]
    users: Outcome[KmsUserFacts]


def cluster_requirements(facts: StoreFacts, zones: int) -> tuple[Precondition, ...]:
    """The requirements on the cluster and its network, with ACTIVE HSMs in this many zones."""
    cluster = facts.cluster
    state = "" if cluster.state is ClusterState.ACTIVE else f"it is {cluster.state}"
    return (
        _requirement(
            f"{cluster.cluster_id} is active", f"{cluster.cluster_id} is not active", state, next_command(cluster)
        ),
        hsms_in_zones(cluster, zones),
        _judged(
            "the cluster's subnets exist",
            "a subnet of the cluster is missing",
            facts.subnets,
            lambda found: _deleted(cluster, found),
            _OTHER_SUBNETS,
        ),
        _judged(
            "each subnet has a free IP address",
            "a subnet has no free IP address",
            facts.subnets,
            _full,
            "ask the network's owner to free one, or " + _OTHER_SUBNETS,
        ),
        _judged(
            "the cluster has private subnets in two AZs",
            "KMS needs private subnets in two AZs",
            facts.public_subnets,
            lambda public: _too_few_private(cluster, public),
            _OTHER_SUBNETS,
        ),
        _judged(
            "the cluster's security group allows TCP 2223-2225 in and out",
            "the cluster's security group blocks TCP 2223-2225",
            facts.group,
            _closed,
            f"allow TCP 2223-2225 in {cluster.security_group}, with the group itself as source and destination",
        ),
        _no_mtls(facts.users),
    )


def hsms_in_zones(cluster: Cluster, zones: int) -> Precondition:
    """Whether this many zones have an ACTIVE HSM: two to create a key store or a key, one for everything else."""
    found = len(cluster.active_zones)
    what = "the cluster has an ACTIVE HSM" if zones == 1 else "the cluster has ACTIVE HSMs in two AZs"
    wrong = "" if found >= zones else f"it has {counted(len(cluster.active_hsms), 'HSM')} in {counted(found, 'AZ')}"
    return _requirement(
        what,
        "the cluster has no ACTIVE HSM" if zones == 1 else "KMS needs ACTIVE HSMs in two AZs",
        wrong,
        Command("hsm add", cluster=cluster.cluster_id),
    )


def user_suits(facts: StoreFacts) -> Precondition:
    """Whether kmsuser has nothing that a new password would not repair."""
    fix = Command("user delete", KMS_USER, cluster=SAME_CLUSTER) + "; hsmctl creates it again"
    return _judged(
        f"{KMS_USER} has no admin role and no MFA",
        f"KMS cannot use {KMS_USER}",
        facts.users,
        lambda found: _unsuitable(found.user),
        fix,
    )


def user_can_log_in(facts: StoreFacts, fix: str) -> Precondition:
    """Whether kmsuser is on every HSM and not locked."""
    what = f"{KMS_USER} is on every HSM and not locked"
    active = len(facts.cluster.active_hsms)
    if isinstance(facts.users, Failed):
        return _unknown(what, str(facts.users.error), facts.users.error.hint)
    found = facts.users.value
    wrong = found.user.problems if found.user else "it does not exist"
    if not wrong and found.connected < active:
        return _unknown(
            what,
            f"the client host is connected to {found.connected} of {active} HSMs",
            Command("net probe", cluster=SAME_CLUSTER),
        )
    return _requirement(what, f"{KMS_USER} cannot log in on every HSM", wrong, fix)


def account_requirements(
    cluster: Cluster, stores: Sequence[KeyStore], clusters: Sequence[Cluster]
) -> tuple[Precondition, ...]:
    """What region and account must allow for a new key store; `clusters` are all of the region."""
    related = {each.cluster_id for each in clusters if same_history(cluster, each)} | {cluster.cluster_id}
    using = ", ".join(f"{store.name} uses {store.cluster_id}" for store in stores if store.cluster_id in related)
    region = f"{cluster.region} has none" if cluster.region.startswith(_WITHOUT_STORES) else ""
    many = f"it has {len(stores)}" if len(stores) >= MOST_STORES else ""
    return (
        _requirement(
            "KMS supports CloudHSM key stores in this region",
            "CloudHSM key stores are not available",
            region,
            Command("kms choose", cluster=None),
        ),
        _requirement(
            f"the region has fewer than {MOST_STORES} key stores",
            "the region has reached its limit of key stores",
            many,
            Command("kms store list", cluster=None),
        ),
        _requirement(
            "no key store uses this cluster or a clone of it",
            "a key store already uses this cluster or a clone of it",
            using,
            "use that key store, or a new cluster",
        ),
    )


def same_history(cluster: Cluster, other: Cluster) -> bool:
    """Whether two clusters share a backup history, which KMS sees by their certificates."""
    ours, theirs = ((each.certificates.cluster or "").split() for each in (cluster, other))
    return bool(ours) and ours == theirs


def _requirement(what: str, problem: str, wrong: str, fix: str) -> Precondition:
    return Precondition(what=what, problem=problem, holds=not wrong, why=wrong, fix=fix)


def _unknown(what: str, why: str, fix: str) -> Precondition:
    return replace(_requirement(what, "", why, fix), unknown=True)


def _judged(what: str, problem: str, fact: Outcome[T], wrong: Callable[[T], str], fix: str) -> Precondition:
    if isinstance(fact, Failed):
        return _unknown(what, str(fact.error), fact.error.hint)
    return _requirement(what, problem, wrong(fact.value), fix)


def _deleted(cluster: Cluster, subnets: Sequence[ClusterSubnet]) -> str:
    gone = set(cluster.subnets.values()) - {subnet.subnet_id for subnet in subnets}
    return ", ".join(f"{name} was deleted" for name in sorted(gone))


def _full(subnets: Sequence[ClusterSubnet]) -> str:
    return ", ".join(f"{subnet.subnet_id} is full" for subnet in subnets if subnet.free == 0)


def _too_few_private(cluster: Cluster, public: Collection[str]) -> str:
    if len(set(cluster.subnets.values()) - set(public)) >= 2:
        return ""
    if public:
        return f"{', '.join(sorted(public))}: route to an internet gateway"
    return "it has only one subnet"


def _closed(group: SecurityGroup | None) -> str:
    if group is None:
        return "the group was deleted"
    directions = {"inbound": group.ingress, "outbound": group.egress}
    lacking = [name for name, rules in directions.items() if not all(_allows(rules, group, port) for port in _PORTS)]
    if lacking:
        return f"no {' and no '.join(lacking)} rule references the group itself"
    return ""


def _allows(rules: Sequence[Permission], group: SecurityGroup, port: int) -> bool:
    fitting = (rule for rule in rules if rule.ports[0] <= port <= rule.ports[1])
    return any(group.id in rule.group_ids or "0.0.0.0/0" in map(str, rule.cidrs) for rule in fitting)


def _no_mtls(users: Outcome[KmsUserFacts]) -> Precondition:
    what = "mTLS is not enforced"
    fix = Command("mtls status", cluster=SAME_CLUSTER)
    if isinstance(users, Failed):
        return _unknown(what, str(users.error), users.error.hint)
    if users.value.enforces_mtls is None:
        why = "the client host has a client certificate, and reading the setting needs a crypto user's stored password"
        return _unknown(what, why, Command("posture check", cluster=SAME_CLUSTER, options={"--rule": "CR-05"}))
    if users.value.enforces_mtls:
        release = Command("mtls release", cluster=SAME_CLUSTER)
        advice = "use another cluster, or allow connections without a certificate: " + release
        return _requirement(what, "the cluster enforces mutual TLS", "KMS has no client certificate", advice)
    return replace(_requirement(what, "", "", fix), grade=Grade.INFERRED)


def _unsuitable(user: HsmUser | None) -> str:
    if user is not None and user.role != Role.CRYPTO_USER:
        return f"its role is {user.role}"
    return "it has MFA" if user is not None and user.mfa else ""
