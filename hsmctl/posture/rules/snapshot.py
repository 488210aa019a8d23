"""Converts the facts of the posture check to a snapshot, which `posture diff` later compares with another.

The `_Source` tables say which function converts each fact.

A snapshot lists the objects that matter for security, such as HSMs, users and trails, each with its values as text. It
has no secrets and no keys. It also lists what could not be read, so that a missing object does not look deleted.
`snapshot_kinds.py` declares the kinds and their values.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Any

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import NotFound
from hsmctl.base.evidence import Failed, Ok
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.net.rules.acl import Acl, PortRange
from hsmctl.net.rules.security_group import Permission
from hsmctl.posture.rules.facts import BackupSharing, NetworkAccess
from hsmctl.posture.rules.iam_access import Access, access, fits_service, grants, statements_covering
from hsmctl.posture.rules.iam_rules import CHANGE_ACTIONS, DELETE_ACTIONS, OPEN_PORT_ACTIONS, READ_SECRET_ACTIONS
from hsmctl.posture.rules.identity import PolicyStatement, Principal
from hsmctl.posture.rules.records import AuditLogGroup, MetricAlarm, Trail
from hsmctl.posture.rules.snapshot_kinds import SNAPSHOT_VERSION, ObjectKind, SnapshotObject
from hsmctl.posture.rules.trail_rules import selects_changes
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

if TYPE_CHECKING:
    from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts

_PARAMETER_ACTIONS = ("ssm:GetParameter", "ssm:GetParameters", "ssm:GetParametersByPath", "ssm:GetParameterHistory")
WATCHED_ACTIONS = (*DELETE_ACTIONS, *CHANGE_ACTIONS, *OPEN_PORT_ACTIONS, *READ_SECRET_ACTIONS, *_PARAMETER_ACTIONS)
"""The IAM actions for which a snapshot records who may do them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreadKind:
    """A kind of objects that could not be read for one cluster or for the account, and the reason."""

    kind: str
    scope: str
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureSnapshot:
    """The clusters of a region and their account at one time."""

    account: str
    region: str
    at: datetime
    objects: tuple[SnapshotObject, ...]
    unread: tuple[UnreadKind, ...]
    only_clusters: tuple[str, ...] = ()
    """The ids of the clusters to which it was limited; empty if it has all of the region."""
    version: int = 1
    """Says which kinds of objects were recorded; 1 in 0.6.0 and earlier."""
    ready_backups: tuple[str, ...] = ()
    """The ids of all ready backups. They only tell a backup that was released or restored from one that is gone."""

    @property
    def cluster_ids(self) -> set[str]:
        """The clusters that it has."""
        return {item.name for item in self.objects if item.kind == ObjectKind.CLUSTER}

    def covers(self, scope: str) -> bool:
        """Return whether it would have the objects of this cluster or account, if there were any."""
        return not self.only_clusters or scope in (self.account, *self.only_clusters)


def snapshot_of(account: AccountFacts, clusters: Sequence[ClusterFacts]) -> PostureSnapshot:
    """Return the snapshot of the facts about an account and its clusters."""
    scopes = [_ScopeFacts(account.account, account, _ACCOUNT_SOURCES)]
    scopes += [_ScopeFacts(facts.cluster.cluster_id, facts, _cluster_sources(facts.cluster)) for facts in clusters]
    sharings = [facts.sharing.value for facts in clusters if isinstance(facts.sharing, Ok)]
    return PostureSnapshot(
        account=account.account,
        region=account.region,
        at=account.at,
        version=SNAPSHOT_VERSION,
        objects=tuple(item for scope in scopes for item in scope.objects()),
        unread=tuple(unread_kind for scope in scopes for unread_kind in scope.unread()),
        ready_backups=tuple(backup_id for sharing in sharings for backup_id in sharing.accounts),
    )


type _RawObjects = Iterator[tuple[ObjectKind, str, Mapping[str, object]]]
"""The kind, name and values of each object, before the values are converted to text."""


@dataclass(frozen=True, slots=True)
class _Source:
    """The source of some kinds of objects in a snapshot."""

    fact: str
    """The name of a field of `ClusterFacts` or `AccountFacts`."""
    kinds: Sequence[ObjectKind]
    objects: Callable[[Any], _RawObjects]
    """The function that gets the fact's value, and yields its objects."""
    may_be_absent: bool = False
    """Whether NotFound means that there is no such object, rather than that it could not be read."""


@dataclass(frozen=True, slots=True)
class _ScopeFacts:
    """The facts about one cluster or the account, whose id is `scope`, and the sources to take from them."""

    scope: str
    facts: ClusterFacts | AccountFacts
    sources: Sequence[_Source]

    def objects(self) -> Iterator[SnapshotObject]:
        """Yield the objects of all facts that were read."""
        for source in self.sources:
            fact = getattr(self.facts, source.fact)
            if not isinstance(fact, Failed):
                for kind, name, values in source.objects(fact.value if isinstance(fact, Ok) else fact):
                    texts = {value_name: _value_text(value) for value_name, value in values.items()}
                    yield SnapshotObject(kind=kind.value, name=name, scope=self.scope, values=texts)

    def unread(self) -> Iterator[UnreadKind]:
        """Yield the kinds of objects that could not be read, or only in part.

        A failed fact leaves all of its kinds unread. The report of a client host, the network and the trails can be
        incomplete although they are `Ok`.
        """
        for source in self.sources:
            fact = getattr(self.facts, source.fact)
            if isinstance(fact, Failed):
                if source.may_be_absent and isinstance(fact.error, NotFound):
                    continue
                yield from (UnreadKind(kind=kind.value, scope=self.scope, why=str(fact.error)) for kind in source.kinds)
            elif isinstance(fact, Ok) and isinstance(fact.value, CoverageReport):
                yield from _unread_policies(fact.value.evidence, self.scope)
            elif isinstance(fact, Ok) and isinstance(fact.value, NetworkAccess):
                for why in dict.fromkeys(fact.value.unread):
                    yield UnreadKind(kind=ObjectKind.NETWORK_RULE.value, scope=self.scope, why=why)
                for why in dict.fromkeys(fact.value.unread_acls):
                    yield UnreadKind(kind=ObjectKind.ACL.value, scope=self.scope, why=why)
            elif isinstance(fact, Ok) and ObjectKind.TRAIL in source.kinds:
                reasons = (f"{trail.name}: {trail.unread}" for trail in fact.value if trail.unread)
                yield from (UnreadKind(kind=ObjectKind.TRAIL.value, scope=self.scope, why=why) for why in reasons)


def _unread_policies(evidence: ClusterEvidence, scope: str) -> Iterator[UnreadKind]:
    """Yield which of the users, quorum values and mTLS settings the client host did not report."""
    parts = {
        ObjectKind.USER: evidence.users,
        ObjectKind.APPROVALS: evidence.values,
        ObjectKind.MTLS: evidence.anchors if evidence.enforcement else None,
    }
    if why := evidence.failures.get(EvidenceLevel.HOST) or evidence.failures.get(EvidenceLevel.LOGIN):
        yield from (UnreadKind(kind=kind.value, scope=scope, why=why) for kind, read in parts.items() if read is None)
    if evidence.users and not evidence.reaches_all:
        # This is no `ObjectKind`, so that what the connected HSMs report is still compared.
        why = f"{evidence.host} was not seen to be connected to every HSM"
        yield UnreadKind(kind="users and policies on some HSMs", scope=scope, why=why)


def _cluster_objects(cluster: Cluster) -> _RawObjects:
    values = {
        "state": cluster.state,
        "name": cluster.name,
        "HSM type": cluster.hsm_type,
        "mode": cluster.mode,
        "backup retention": cluster.backup_retention_days,
        "security group": cluster.security_group,
        "subnets": ", ".join(sorted(cluster.subnets.values())),
        **{f"tag {name}": value for name, value in cluster.tags.items() if name != "Name"},
    }
    yield ObjectKind.CLUSTER, cluster.cluster_id, values
    for hsm in _one_hsm_per_interface(cluster):
        yield ObjectKind.HSM, hsm.hsm_id, {"state": hsm.state, "zone": hsm.zone, "type": hsm.hsm_type}


def _one_hsm_per_interface(cluster: Cluster) -> list[Hsm]:
    """Leave out the HSM that AWS lists beside the serving one during a replacement."""
    hsms = existing_hsms(cluster)
    interface_ids = {hsm.eni_id for hsm in hsms if hsm.eni_id}
    return [hsm for hsm in cluster.hsms if hsm in hsms or hsm.eni_id not in interface_ids]


def _policy_objects(report: CoverageReport) -> _RawObjects:
    """Yield the HSM users, quorum values and mutual TLS settings that cloudhsm-cli has reported."""
    evidence = report.evidence
    for user in evidence.users or ():
        values = {"role": user.role, "MFA": user.mfa or "off", "approver": user.quorum or "no", "locked": user.locked}
        yield ObjectKind.USER, user.name, values
    for service, value in (evidence.values or {}).items():
        yield ObjectKind.APPROVALS, service, {"needed": "HSMs disagree" if value is None else value}
    for anchor in evidence.anchors or ():
        values = {"coverage": anchor.coverage, "certificate": _checksum("".join(anchor.certificate.split()))}
        yield ObjectKind.MTLS, f"trust anchor {anchor.reference}", values
    if evidence.enforcement:
        yield ObjectKind.MTLS, "enforcement", {"level": evidence.enforcement}


def _backup_objects(sharing: BackupSharing) -> _RawObjects:
    """Yield with whom backups are shared, and the `marked` backups: those that never expire or were deleted early.

    The other backups are left out, because they change daily.
    """
    accounts = sorted({account for shared in sharing.accounts.values() for account in shared})
    yield ObjectKind.BACKUPS, "backups", {"shared with": ", ".join(accounts) or "nobody"}
    for backup in sharing.marked:
        yield ObjectKind.BACKUP, backup.backup_id, {"state": backup.state, "never expires": backup.never_expires}


def _network_objects(cluster: Cluster, network: NetworkAccess) -> _RawObjects:
    for group in network.snapshot.groups.values():
        for direction, permissions in (("in", group.ingress), ("out", group.egress)):
            for permission in permissions:
                yield from _network_rules(group.id, direction, permission)
    yield from _interface_objects(cluster, network)
    yield from _subnet_objects(cluster, network)


def _interface_objects(cluster: Cluster, network: NetworkAccess) -> _RawObjects:
    """Yield the interfaces of HSMs and clients whose security groups were all read."""
    hsm_ids = {hsm.eni_id: hsm.hsm_id for hsm in _one_hsm_per_interface(cluster)}
    for interface in (network.snapshot.interfaces or {}).values():
        if interface.group_ids and network.snapshot.groups.keys() >= set(interface.group_ids):
            values = {"security groups": " ".join(sorted(interface.group_ids)), "HSM": hsm_ids.get(interface.id)}
            yield ObjectKind.INTERFACE, interface.id, values


def _subnet_objects(cluster: Cluster, network: NetworkAccess) -> _RawObjects:
    """Yield the subnets of the cluster and of its registered clients, and their ACLs."""
    subnet_ids = set(cluster.subnets.values())
    for subnet in network.snapshot.subnets.values():
        if any(cidr.overlaps(client) for cidr in subnet.cidrs for client in network.clients):
            subnet_ids.add(subnet.id)
    acls = {subnet_id: acl for subnet_id, acl in network.snapshot.acls.items() if subnet_id in subnet_ids}
    for subnet_id, acl in acls.items():
        yield ObjectKind.SUBNET, subnet_id, {"network ACL": acl.id}
    for acl in dict.fromkeys(acls.values()):
        yield ObjectKind.ACL, acl.id, dict(_acl_values(acl))


def _acl_values(acl: Acl) -> Iterator[tuple[str, str]]:
    for direction, rules in (("inbound", acl.ingress), ("outbound", acl.egress)):
        for rule in rules:
            effect = "allow" if rule.allow else "deny"
            yield f"{direction} rule {rule.number}", f"{effect} {_ports_text(rule.ports)} {rule.cidr}"


def _ports_text(ports: PortRange) -> str:
    first, last = ports
    return f"{first}" if first == last else f"{first}-{last}"


def _network_rules(group_id: str, direction: str, permission: Permission) -> _RawObjects:
    """Yield an object for each address range and group of a rule, so that an added source is one change."""
    ports = _ports_text(permission.ports)
    for peer in (*map(str, permission.cidrs), *sorted(permission.group_ids)):
        yield ObjectKind.NETWORK_RULE, f"{group_id} {direction} {ports} {peer}", {}


def _audit_log_objects(cluster: Cluster, group: AuditLogGroup) -> _RawObjects:
    yield ObjectKind.AUDIT_LOG, f"/aws/cloudhsm/{cluster.cluster_id}", {"days kept": group.kept_days or "forever"}


def _key_store_objects(stores: Sequence[KeyStore]) -> _RawObjects:
    for store in stores:
        yield ObjectKind.KEY_STORE, store.name, {"state": store.state, "error": store.error, "id": store.store_id}


def _alarm_objects(alarms: Sequence[MetricAlarm]) -> _RawObjects:
    for alarm in alarms:
        dimensions = [f"{name}={value}" for name, value in sorted(alarm.dimensions.items())]
        limit = f"{alarm.statistic} {alarm.operator} {alarm.threshold:g} for {alarm.datapoints * alarm.period} s"
        values = {
            "metric": alarm.metric,
            "notifies": bool(alarm.recipients),
            "fires at": " ".join((*dimensions, limit)),
            "recipients": ", ".join(sorted(recipient.arn for recipient in alarm.recipients)),
        }
        yield ObjectKind.ALARM, alarm.name, values


def _principal_objects(principals: Sequence[Principal]) -> _RawObjects:
    """Yield the users and roles that may do a watched action. Changes to the others do not matter here."""
    for principal in principals:
        allowed = {action: access(principal, action) for action in WATCHED_ACTIONS}
        values = {action: _ACCESS_TEXTS[level] for action, level in allowed.items() if level is not Access.NO}
        if values and principal.kind != "group":
            actions = list(values)
            values |= {f"{action} on": _granted_resources(principal, action) for action in actions}
            values["restrictions"] = _restrictions_checksum(principal, actions)
            if principal.trust_policy:
                values["trust policy"] = _checksum(principal.trust_policy)
            yield ObjectKind.PRINCIPAL, principal.name, values


def _granted_resources(principal: Principal, action: str) -> str:
    """Return the resources of the action's service on which the principal's policies allow it."""
    patterns = set()
    for statement in grants(principal, action):
        if statement.not_resources:
            patterns.add(f"(all but {' '.join(sorted(statement.not_resources))})")
        else:
            patterns.update(pattern for pattern in statement.resources if fits_service(pattern, action))
    if "*" in patterns:
        return "*"
    return " ".join(sorted(patterns))


def _restrictions_checksum(principal: Principal, actions: Sequence[str]) -> str:
    """Return a checksum of the statements about the actions that a condition, a denial or a boundary narrows.

    Their plain grants count too, because one of them can make a condition void. Empty if nothing is narrowed.
    """
    checksums = set()
    for action in actions:
        own = statements_covering(principal.statements_for_service(action.partition(":")[0]), action)
        boundary = statements_covering(principal.boundary or (), action)
        if boundary or any(statement.conditions or not statement.allows for statement in own):
            checksums |= {f"{action} {_statement_checksum(statement)}" for statement in own}
            checksums |= {f"{action} boundary {_statement_checksum(statement)}" for statement in boundary}
    return _checksum(list(checksums)) if checksums else ""


def _statement_checksum(statement: PolicyStatement) -> str:
    conditions = {f"{condition.operator} {condition.key}": list(condition.values) for condition in statement.conditions}
    resources = {"on": list(statement.resources), "not on": list(statement.not_resources)}
    return _checksum({"allows": statement.allows, **resources, **conditions})


def _checksum(document: object) -> str:
    """Return a checksum of a JSON value. It ignores the order of lists, which IAM does not keep."""
    if isinstance(document, dict):
        document = sorted((name, _checksum(value)) for name, value in document.items())
    elif isinstance(document, list):
        document = sorted(map(_checksum, document))
    return sha256(json.dumps(document).encode()).hexdigest()[:24]


def _trail_objects(trails: Sequence[Trail]) -> _RawObjects:
    for trail in trails:
        values = {"records": trail.is_logging, "signed": trail.is_validated, "bucket": trail.bucket.name}
        yield ObjectKind.TRAIL, trail.name, {**values, "selects CloudHSM": selects_changes(trail)}


_ACCESS_TEXTS = {Access.YES: "allowed", Access.CONDITIONAL: "allowed under a condition"}
_ACCOUNT_SOURCES = (
    _Source("principals", (ObjectKind.PRINCIPAL,), _principal_objects),
    _Source("trails", (ObjectKind.TRAIL,), _trail_objects),
    _Source("alarms", (ObjectKind.ALARM,), _alarm_objects),
    _Source("stores", (ObjectKind.KEY_STORE,), _key_store_objects),
)
FACTS = frozenset({*(source.fact for source in _ACCOUNT_SOURCES), "policies", "sharing", "network", "audit_log"})
"""The names of the facts that must be read for a snapshot."""


def _cluster_sources(cluster: Cluster) -> tuple[_Source, ...]:
    return (
        _Source("cluster", (ObjectKind.CLUSTER, ObjectKind.HSM), _cluster_objects),
        _Source("policies", (ObjectKind.USER, ObjectKind.APPROVALS, ObjectKind.MTLS), _policy_objects),
        _Source("sharing", (ObjectKind.BACKUPS, ObjectKind.BACKUP), _backup_objects),
        _Source("network", (ObjectKind.NETWORK_RULE, ObjectKind.ACL), partial(_network_objects, cluster)),
        _Source("audit_log", (ObjectKind.AUDIT_LOG,), partial(_audit_log_objects, cluster), may_be_absent=True),
    )


def _value_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if value is None:
        return ""
    return str(value)
