"""A snapshot of everything that matters for security, as objects with values, so that two of them can be compared.

It has no secrets, and no keys. What could not be read is listed, so that a missing object does not look deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import Any

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.evidence import Failed, Ok
from hsmctl.net.rules.security_group import Permission
from hsmctl.posture.rules.facts import AccountFacts, BackupSharing, ClusterFacts, NetworkAccess
from hsmctl.posture.rules.iam_access import Access, access
from hsmctl.posture.rules.iam_rules import CHANGING, DESTRUCTIVE, OPENING, SECRETS
from hsmctl.posture.rules.identity import Principal
from hsmctl.posture.rules.records import MetricAlarm, Trail
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport

WATCHED = (*DESTRUCTIVE, *CHANGING, *OPENING, *SECRETS)
"""The actions whose permission is part of a snapshot."""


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
    """One object."""

    kind: str
    name: str
    scope: str
    """The cluster or account that it belongs to."""
    values: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreadKind:
    """Objects that could not be read."""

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


def snapshot_of(account: AccountFacts, clusters: Sequence[ClusterFacts]) -> PostureSnapshot:
    """The snapshot of these facts."""
    parts = [_Part(account.account, account, _OF_ACCOUNT)]
    parts += [_Part(facts.cluster.cluster_id, facts, _OF_CLUSTERS) for facts in clusters]
    return PostureSnapshot(
        account=account.account,
        region=account.region,
        at=account.at,
        objects=tuple(each for part in parts for each in part.objects()),
        unread=tuple(each for part in parts for each in part.unread()),
    )


_Found = Iterator[tuple[ObjectKind, str, Mapping[str, object]]]
"""Kind, name and values of objects."""


@dataclass(frozen=True, slots=True)
class _Source:
    """A fact, the kinds of objects in it, and how to get them out."""

    fact: str
    kinds: Sequence[ObjectKind]
    objects: Callable[[Any], _Found]


@dataclass(frozen=True, slots=True)
class _Part:
    """The facts about one cluster or the account."""

    scope: str
    facts: ClusterFacts | AccountFacts
    sources: Sequence[_Source]

    def objects(self) -> Iterator[SnapshotObject]:
        """The objects of all facts that were read."""
        for source in self.sources:
            fact = getattr(self.facts, source.fact)
            if not isinstance(fact, Failed):
                for kind, name, values in source.objects(fact.value if isinstance(fact, Ok) else fact):
                    shown = {word: _text(value) for word, value in values.items()}
                    yield SnapshotObject(kind=kind.value, name=name, scope=self.scope, values=shown)

    def unread(self) -> Iterator[UnreadKind]:
        """The kinds of objects that could not be read."""
        for source in self.sources:
            fact = getattr(self.facts, source.fact)
            if isinstance(fact, Failed):
                yield from (UnreadKind(kind=kind.value, scope=self.scope, why=str(fact.error)) for kind in source.kinds)
            elif isinstance(fact, Ok) and isinstance(fact.value, CoverageReport):
                yield from _unread_policies(fact.value.evidence, self.scope)
            elif isinstance(fact, Ok) and ObjectKind.TRAIL in source.kinds:
                reasons = (each.unread for each in fact.value if each.unread)
                yield from (UnreadKind(kind=ObjectKind.TRAIL.value, scope=self.scope, why=why) for why in reasons)


def _unread_policies(evidence: ClusterEvidence, scope: str) -> Iterator[UnreadKind]:
    """What the client host did not report."""
    parts = {
        ObjectKind.USER: evidence.users,
        ObjectKind.APPROVALS: evidence.values,
        ObjectKind.MTLS: evidence.enforcement or None,
    }
    if why := evidence.failures.get(EvidenceLevel.HOST) or evidence.failures.get(EvidenceLevel.LOGIN):
        yield from (UnreadKind(kind=kind.value, scope=scope, why=why) for kind, read in parts.items() if read is None)


def _cluster(cluster: Cluster) -> _Found:
    known = {
        "state": cluster.state,
        "name": cluster.name,
        "HSM type": cluster.hsm_type,
        "mode": cluster.mode,
        "backup retention": cluster.backup_retention_days,
        "security group": cluster.security_group,
        "subnets": ", ".join(sorted(cluster.subnets.values())),
        **{f"tag {name}": value for name, value in cluster.tags.items() if name != "Name"},
    }
    yield ObjectKind.CLUSTER, cluster.cluster_id, known
    for hsm in cluster.hsms:
        yield ObjectKind.HSM, hsm.hsm_id, {"state": hsm.state, "zone": hsm.zone, "type": hsm.hsm_type}


def _policies(report: CoverageReport) -> _Found:
    evidence = report.evidence
    for user in evidence.users or ():
        known = {"role": user.role, "MFA": user.mfa or "off", "approver": user.quorum or "no", "locked": user.locked}
        yield ObjectKind.USER, user.name, known
    for service, value in (evidence.values or {}).items():
        yield ObjectKind.APPROVALS, service, {"needed": "HSMs disagree" if value is None else value}
    for anchor in evidence.anchors or ():
        yield ObjectKind.MTLS, f"trust anchor {anchor.reference}", {"coverage": anchor.coverage}
    if evidence.enforcement:
        yield ObjectKind.MTLS, "enforcement", {"level": evidence.enforcement}


def _backups(found: BackupSharing) -> _Found:
    accounts = sorted({account for shared in found.accounts.values() for account in shared})
    yield ObjectKind.BACKUPS, "backups", {"shared with": ", ".join(accounts) or "nobody"}
    for backup in found.marked:
        yield ObjectKind.BACKUP, backup.backup_id, {"state": backup.state, "never expires": backup.never_expires}


def _network(found: NetworkAccess) -> _Found:
    for group in found.snapshot.groups.values():
        for word, permissions in (("in", group.ingress), ("out", group.egress)):
            for permission in permissions:
                yield from _network_rules(group.id, word, permission)


def _network_rules(group_id: str, word: str, permission: Permission) -> _Found:
    """One object for each address range and group of a rule, so that one more source is one change."""
    first, last = permission.ports
    ports = f"{first}" if first == last else f"{first}-{last}"
    for other in (*map(str, permission.cidrs), *sorted(permission.group_ids)):
        yield ObjectKind.NETWORK_RULE, f"{group_id} {word} {ports} {other}", {}


def _stores(stores: Sequence[KeyStore]) -> _Found:
    for store in stores:
        yield ObjectKind.KEY_STORE, store.name, {"state": store.state, "error": store.error}


def _alarms(alarms: Sequence[MetricAlarm]) -> _Found:
    for alarm in alarms:
        yield ObjectKind.ALARM, alarm.name, {"metric": alarm.metric, "notifies": bool(alarm.recipients)}


def _principals(principals: Sequence[Principal]) -> _Found:
    """Those who may do something that matters here; others come and go without consequence."""
    for principal in principals:
        allowed = {action: access(principal, action) for action in WATCHED}
        known = {action: _ACCESS[level] for action, level in allowed.items() if level is not Access.NO}
        if known and principal.kind != "group":
            yield ObjectKind.PRINCIPAL, principal.name, known


def _trails(trails: Sequence[Trail]) -> _Found:
    for trail in trails:
        known = {"records": trail.is_logging, "signed": trail.is_validated, "bucket": trail.bucket.name}
        yield ObjectKind.TRAIL, trail.name, known


_ACCESS = {Access.YES: "allowed", Access.CONDITIONAL: "allowed under a condition"}
_OF_ACCOUNT = (
    _Source("principals", (ObjectKind.PRINCIPAL,), _principals),
    _Source("trails", (ObjectKind.TRAIL,), _trails),
    _Source("alarms", (ObjectKind.ALARM,), _alarms),
    _Source("stores", (ObjectKind.KEY_STORE,), _stores),
)
_OF_CLUSTERS = (
    _Source("cluster", (ObjectKind.CLUSTER, ObjectKind.HSM), _cluster),
    _Source("policies", (ObjectKind.USER, ObjectKind.APPROVALS, ObjectKind.MTLS), _policies),
    _Source("sharing", (ObjectKind.BACKUPS, ObjectKind.BACKUP), _backups),
    _Source("network", (ObjectKind.NETWORK_RULE,), _network),
)
FACTS = frozenset(source.fact for source in (*_OF_ACCOUNT, *_OF_CLUSTERS))
"""The facts that a snapshot needs."""


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if value is None:
        return ""
    return str(value)
