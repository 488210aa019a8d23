"""Declares each kind of object in a posture snapshot: its scope, its values, and the events that can change it.

An event is named as its source names it: an operation in CloudTrail, an opcode in an audit log, or a step's action in
the journal. Snapshots are stored in files, so the names of kinds and values must not change.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto

from hsmctl.access.actions import AccessAction
from hsmctl.base.findings import RuleSeverity
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.backup import BackupAction

SNAPSHOT_VERSION = 2
"""Raised when a kind is added, so that its objects do not look new beside an older snapshot."""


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
    INTERFACE = "network interface"
    SUBNET = "subnet"
    ACL = "network ACL"
    AUDIT_LOG = "audit log"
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


class ChangeWord(StrEnum):
    """What happened to an object."""

    ADDED = "added"
    REMOVED = "removed"
    CHANGED = "changed"


class KindScope(Enum):
    """Which objects of a kind a snapshot has."""

    ACCOUNT = auto()
    CLUSTER = auto()
    PATH = auto()
    """Those between a cluster and its clients. The context names the clients, so absence proves nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KindDeclaration:
    """How the objects of one kind are compared, and who can be the author of a change."""

    topic: str
    """Its name in the list of what was compared."""
    scope: KindScope
    values: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The events that can set each value. A key is a pattern for `NAME`, or for `NAME=NEW VALUE`."""
    added_by: tuple[str, ...] = ()
    removed_by: tuple[str, ...] = ()
    resource: Callable[[SnapshotObject], str] = lambda item: item.name
    """The name by which an event must mention the object; empty if any event of its cluster counts."""
    event_pattern: Callable[[SnapshotObject], str] = lambda _: ""
    """A regular expression that selects the events which fit this object."""
    service: str = ""
    """The service whose events CloudTrail lists under `resource`; empty if they are in the cluster's timeline."""
    severities: Mapping[ChangeWord, RuleSeverity] = field(default_factory=dict)
    """Every change that is not listed is medium."""
    outlives_cluster: bool = False
    """Whether AWS keeps such an object after its cluster is deleted, when snapshots no longer read it."""
    since_version: int = 1
    later_values: tuple[str, ...] = ()
    """Patterns for the values that older snapshots lack. They are compared only if both snapshots have them."""


_CRITICAL, _HIGH, _, _LOW = RuleSeverity
_ALL_HIGH = dict.fromkeys(ChangeWord, _HIGH)
_MODIFIES_CLUSTER = ("ModifyCluster", ClusterAction.MODIFY_CLUSTER)
_CREATES_CLUSTER = ("CreateCluster", ClusterAction.CREATE_CLUSTER)
_DELETES_CLUSTER = ("DeleteCluster", ClusterAction.DELETE_CLUSTER)
_TAGS = ("TagResource", "UntagResource", ClusterAction.TAG, ClusterAction.UNTAG)
_DELETES_HSM = ("DeleteHsm", ClusterAction.DELETE_HSM)
_CREATES_USER = ("CN_CREATE_USER", "CN_CREATE_CO", AccessAction.CREATE_USER, ClusterAction.CREATE_ADMIN)
_SETS_PASSWORD = ("CN_CHANGE_PSWD", AccessAction.CHANGE_PASSWORD)
_SETS_MFA = (AccessAction.ENROL_MFA, AccessAction.REMOVE_MFA)
_RETAINS_BACKUP = ("ModifyBackupAttributes", BackupAction.RETAIN_BACKUP)
_DELETES_BACKUP = ("DeleteBackup", BackupAction.DELETE_BACKUP)
_RESTORES_BACKUP = ("RestoreBackup", BackupAction.RESTORE_BACKUP)
_EDITS_ACL = ("CreateNetworkAclEntry", "ReplaceNetworkAclEntry", "DeleteNetworkAclEntry")
_SETS_PERMISSIONS = (
    *("PutUserPolicy", "DeleteUserPolicy", "AttachUserPolicy", "DetachUserPolicy"),
    *("PutRolePolicy", "DeleteRolePolicy", "AttachRolePolicy", "DetachRolePolicy"),
    *("PutUserPermissionsBoundary", "DeleteUserPermissionsBoundary", "AddUserToGroup", "RemoveUserFromGroup"),
    *("PutRolePermissionsBoundary", "DeleteRolePermissionsBoundary"),
)
_SETS_ALARM_ACTIONS = ("PutMetricAlarm", "EnableAlarmActions", "DisableAlarmActions")

KINDS: Mapping[str, KindDeclaration] = {
    ObjectKind.CLUSTER: KindDeclaration(
        topic="clusters",
        scope=KindScope.CLUSTER,
        values={
            **dict.fromkeys(("state", "mode", "security group", "subnets"), ()),
            **dict.fromkeys(("HSM type", "backup retention", "state=modify*"), _MODIFIES_CLUSTER),
            **dict.fromkeys(("name", "tag *"), _TAGS),
            "state=initialize*": ("InitializeCluster", ClusterAction.INITIALIZE),
            "state=active": (ClusterAction.ACTIVATE,),
            "state=delete*": _DELETES_CLUSTER,
        },
        added_by=_CREATES_CLUSTER,
        removed_by=_DELETES_CLUSTER,
        resource=lambda _: "",
        severities={ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _HIGH},
    ),
    ObjectKind.HSM: KindDeclaration(
        topic="HSMs",
        scope=KindScope.CLUSTER,
        values={"state": (), "zone": (), "type": (), "state=delete*": _DELETES_HSM},
        added_by=("CreateHsm", ClusterAction.CREATE_HSM),
        removed_by=_DELETES_HSM,
        severities={ChangeWord.REMOVED: _HIGH},
    ),
    ObjectKind.USER: KindDeclaration(
        topic="users",
        scope=KindScope.CLUSTER,
        values={
            "role": _CREATES_USER,
            "MFA": _SETS_MFA,
            "MFA=off": _SETS_PASSWORD,
            "approver": (AccessAction.REGISTER_APPROVER, *_SETS_MFA),
            "locked": (),  # a failed login does not show who tried it
            "locked=false": _SETS_PASSWORD,
        },
        added_by=_CREATES_USER,
        removed_by=("CN_DELETE_USER", AccessAction.DELETE_USER),
        severities=_ALL_HIGH,
    ),
    ObjectKind.APPROVALS: KindDeclaration(
        topic="quorum", scope=KindScope.CLUSTER, values={"needed": (AccessAction.SET_QUORUM,)}, severities=_ALL_HIGH
    ),
    ObjectKind.MTLS: KindDeclaration(
        topic="mTLS",
        scope=KindScope.CLUSTER,
        values={
            "level": (AccessAction.SET_ENFORCEMENT,),
            "certificate": (AccessAction.REGISTER_ANCHOR,),
            "coverage": (AccessAction.REGISTER_ANCHOR, AccessAction.DEREGISTER_ANCHOR),
        },
        added_by=(AccessAction.REGISTER_ANCHOR,),
        removed_by=(AccessAction.DEREGISTER_ANCHOR,),
        resource=lambda _: "",
        severities=_ALL_HIGH,
        later_values=("certificate",),
    ),
    ObjectKind.BACKUPS: KindDeclaration(
        topic="backups",
        scope=KindScope.CLUSTER,
        values={"shared with": ()},  # an event names only the backup, and the snapshot does not
        added_by=_CREATES_CLUSTER,
        removed_by=_DELETES_CLUSTER,
        resource=lambda _: "",
        severities=dict.fromkeys(ChangeWord, _CRITICAL),
    ),
    ObjectKind.BACKUP: KindDeclaration(
        topic="backups",
        scope=KindScope.CLUSTER,
        values={"state=pending*": _DELETES_BACKUP, "state=ready": _RESTORES_BACKUP, "never expires": _RETAINS_BACKUP},
        removed_by=(*_RETAINS_BACKUP, *_DELETES_BACKUP, *_RESTORES_BACKUP, "BackupDeletedPermanently"),
        outlives_cluster=True,
    ),
    ObjectKind.NETWORK_RULE: KindDeclaration(  # named GROUP DIRECTION PORTS PEER
        topic="security groups",
        scope=KindScope.PATH,
        added_by=("AuthorizeSecurityGroupIngress", "AuthorizeSecurityGroupEgress", "ModifySecurityGroupRules"),
        removed_by=("RevokeSecurityGroupIngress", "RevokeSecurityGroupEgress", "ModifySecurityGroupRules"),
        resource=lambda rule: rule.name.partition(" ")[0],
        event_pattern=lambda rule: "Modify|Ingress" if " in " in rule.name else "Modify|Egress",
        service="ec2",
        severities={ChangeWord.ADDED: _HIGH},
    ),
    ObjectKind.INTERFACE: KindDeclaration(
        topic="network interfaces",
        scope=KindScope.PATH,
        values={"security groups": ("ModifyNetworkInterfaceAttribute",), "HSM": ()},
        service="ec2",
        severities=_ALL_HIGH,
        since_version=2,
    ),
    ObjectKind.SUBNET: KindDeclaration(
        topic="network ACLs",
        scope=KindScope.PATH,
        values={"network ACL": ("ReplaceNetworkAclAssociation",)},
        resource=lambda subnet: subnet.values.get("network ACL", ""),
        service="ec2",
        since_version=2,
    ),
    ObjectKind.ACL: KindDeclaration(
        topic="network ACLs",
        scope=KindScope.PATH,
        values={"inbound rule *": _EDITS_ACL, "outbound rule *": _EDITS_ACL},
        service="ec2",
        since_version=2,
    ),
    ObjectKind.AUDIT_LOG: KindDeclaration(
        topic="audit log retention",
        scope=KindScope.CLUSTER,
        values={"days kept": ("PutRetentionPolicy", "DeleteRetentionPolicy")},
        added_by=("CreateLogGroup",),
        removed_by=("DeleteLogGroup",),
        service="logs",
        outlives_cluster=True,
        severities={ChangeWord.ADDED: _LOW, ChangeWord.CHANGED: _HIGH, ChangeWord.REMOVED: _HIGH},
        since_version=2,
    ),
    ObjectKind.KEY_STORE: KindDeclaration(
        topic="KMS key stores",
        scope=KindScope.ACCOUNT,
        values={
            "id": ("CreateCustomKeyStore",),
            "error": (),
            "state": ("ConnectCustomKeyStore", "DisconnectCustomKeyStore"),
        },
        added_by=("CreateCustomKeyStore",),
        removed_by=("DeleteCustomKeyStore",),
        resource=lambda store: store.values.get("id", store.name),
        service="kms",
        severities=_ALL_HIGH,
        later_values=("id",),
    ),
    ObjectKind.PRINCIPAL: KindDeclaration(  # named user/NAME or role/NAME
        topic="IAM permissions",
        scope=KindScope.ACCOUNT,
        values={
            **dict.fromkeys(("cloudhsm:*", "ec2:*", "secretsmanager:*", "ssm:*", "restrictions"), _SETS_PERMISSIONS),
            "trust policy": ("UpdateAssumeRolePolicy", "CreateRole"),
        },
        added_by=(*_SETS_PERMISSIONS, "CreateUser", "CreateRole"),
        removed_by=(*_SETS_PERMISSIONS, "DeleteUser", "DeleteRole"),
        resource=lambda principal: principal.name.partition("/")[2],
        event_pattern=lambda principal: "User" if principal.name.startswith("user/") else "Role",
        service="iam",
        severities={ChangeWord.ADDED: _HIGH, ChangeWord.CHANGED: _HIGH, ChangeWord.REMOVED: _LOW},
        later_values=("trust policy", "* on", "restrictions"),
    ),
    ObjectKind.TRAIL: KindDeclaration(
        topic="trails",
        scope=KindScope.ACCOUNT,
        values={
            **dict.fromkeys(("signed", "bucket"), ("UpdateTrail",)),
            "records=yes": ("StartLogging",),
            "records=no": ("StopLogging",),
            "selects CloudHSM": ("PutEventSelectors",),
        },
        added_by=("CreateTrail",),
        removed_by=("DeleteTrail",),
        service="cloudtrail",
        severities={ChangeWord.REMOVED: _CRITICAL, ChangeWord.CHANGED: _CRITICAL, ChangeWord.ADDED: _LOW},
        later_values=("selects CloudHSM",),
    ),
    ObjectKind.ALARM: KindDeclaration(
        topic="alarms",
        scope=KindScope.ACCOUNT,
        values={
            **dict.fromkeys(("metric", "fires at"), ("PutMetricAlarm",)),
            **dict.fromkeys(("notifies", "recipients"), _SETS_ALARM_ACTIONS),
        },
        added_by=("PutMetricAlarm",),
        removed_by=("DeleteAlarms",),
        service="monitoring",
        severities={ChangeWord.ADDED: _LOW},
        later_values=("fires at", "recipients"),
    ),
}


def declaration_of(kind: str) -> KindDeclaration:
    """Return the declaration of a kind. One of a newer release has no known events."""
    return KINDS.get(kind) or KindDeclaration(topic=kind, scope=KindScope.ACCOUNT)
