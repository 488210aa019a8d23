"""Converts the facts of the posture check to a snapshot, which `posture diff` later compares with another.

The `_Source` tables say which function converts each fact.

A snapshot lists the objects that matter for security, such as HSMs, users and trails, each with its values as text. It
has no secrets and no keys. It also lists what could not be read, so that a missing object does not look deleted.
Snapshots are stored in files, so the names of kinds and values must not change.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from hashlib import sha256
from typing import Any

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.evidence import Failed, Ok
from hsmctl.net.rules.security_group import Permission
from hsmctl.posture.rules.facts import AccountFacts, BackupSharing, ClusterFacts, NetworkAccess
from hsmctl.posture.rules.iam_access import Access, access
from hsmctl.posture.rules.iam_rules import CHANGE_ACTIONS, DELETE_ACTIONS, OPEN_PORT_ACTIONS, READ_SECRET_ACTIONS
from hsmctl.posture.rules.identity import Principal
from hsmctl.posture.rules.records import MetricAlarm, Trail
from hsmctl.posture.rules.trail_rules import selects_changes
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport

WATCHED_ACTIONS = (*DELETE_ACTIONS, *CHANGE_ACTIONS, *OPEN_PORT_ACTIONS, *READ_SECRET_ACTIONS)
"""The IAM actions for which a snapshot records who may do them."""
OPTIONAL_VALUES = ("selects CloudHSM", "fires at", "recipients", "trust policy", "certificate")
"""The values that snapshots of 0.5.0 and earlier lack. They are compared only if both snapshots have them."""


class ObjectKind(StrEnum):
    """The kinds of objects in a snapshot."""

    CLUSTER = "cluster"
    HSM = "HSM"
    USER = "user"
    APPROVALS = "approvals"
    MTLS = "mTLS"
    BACKUPS = "backups"
    BACKUP = "backup"
    NETWORK_RULE = "network rule"
    KEY_STORE = "KMS key store"
    PRINCIPAL = "IAM principal"
    TRAIL = "trail"
    ALARM = "alarm"


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotObject:
    """One object in a snapshot, which is identified by its kind, name and scope."""

    kind: str
    name: str
    scope: str
    """The id of the cluster or account that the object belongs to."""
    values: Mapping[str, str]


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
    scopes += [_ScopeFacts(facts.cluster.cluster_id, facts, _CLUSTER_SOURCES) for facts in clusters]
    return PostureSnapshot(
        account=account.account,
        region=account.region,
        at=account.at,
        objects=tuple(item for scope in scopes for item in scope.objects()),
        unread=tuple(unread_kind for scope in scopes for unread_kind in scope.unread()),
    )


_RawObjects = Iterator[tuple[ObjectKind, str, Mapping[str, object]]]
"""The kind, name and values of each object, before the values are converted to text."""


@dataclass(frozen=True, slots=True)
class _Source:
    """The source of some kinds of objects in a snapshot."""

    fact: str
    """The name of a field of `ClusterFacts` or `AccountFacts`."""
    kinds: Sequence[ObjectKind]
    objects: Callable[[Any], _RawObjects]
    """The function that gets the fact's value, and yields its objects."""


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
                yield from (UnreadKind(kind=kind.value, scope=self.scope, why=str(fact.error)) for kind in source.kinds)
            elif isinstance(fact, Ok) and isinstance(fact.value, CoverageReport):
                yield from _unread_policies(fact.value.evidence, self.scope)
            elif isinstance(fact, Ok) and isinstance(fact.value, NetworkAccess):
                for why in dict.fromkeys(fact.value.unread):
                    yield UnreadKind(kind=ObjectKind.NETWORK_RULE.value, scope=self.scope, why=why)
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
    for hsm in cluster.hsms:
        yield ObjectKind.HSM, hsm.hsm_id, {"state": hsm.state, "zone": hsm.zone, "type": hsm.hsm_type}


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


def _network_objects(network: NetworkAccess) -> _RawObjects:
    for group in network.snapshot.groups.values():
        for direction, permissions in (("in", group.ingress), ("out", group.egress)):
            for permission in permissions:
                yield from _network_rules(group.id, direction, permission)


def _network_rules(group_id: str, direction: str, permission: Permission) -> _RawObjects:
    """Yield an object for each address range and group of a rule, so that an added source is one change."""
    first, last = permission.ports
    ports = f"{first}" if first == last else f"{first}-{last}"
    for peer in (*map(str, permission.cidrs), *sorted(permission.group_ids)):
        yield ObjectKind.NETWORK_RULE, f"{group_id} {direction} {ports} {peer}", {}


def _key_store_objects(stores: Sequence[KeyStore]) -> _RawObjects:
    for store in stores:
        yield ObjectKind.KEY_STORE, store.name, {"state": store.state, "error": store.error}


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
            if principal.trust_policy:
                values["trust policy"] = _checksum(principal.trust_policy)
            yield ObjectKind.PRINCIPAL, principal.name, values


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
_CLUSTER_SOURCES = (
    _Source("cluster", (ObjectKind.CLUSTER, ObjectKind.HSM), _cluster_objects),
    _Source("policies", (ObjectKind.USER, ObjectKind.APPROVALS, ObjectKind.MTLS), _policy_objects),
    _Source("sharing", (ObjectKind.BACKUPS, ObjectKind.BACKUP), _backup_objects),
    _Source("network", (ObjectKind.NETWORK_RULE,), _network_objects),
)
FACTS = frozenset(source.fact for source in (*_ACCOUNT_SOURCES, *_CLUSTER_SOURCES))
"""The names of the facts that must be read for a snapshot."""


def _value_text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if value is None:
        return ""
    return str(value)
