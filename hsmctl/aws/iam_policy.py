"""Builds the least-privilege IAM policies that `hsmctl iam policy` prints, one for each `PolicyRole`.

The hint of a denied request also asks here which policy allows the action. The sources are AWS's service authorization
reference (list_cloudhsm) and the IAM chapter of the CloudHSM user guide.

DeleteHsm and the Describe actions have no resource-level permissions, so they are allowed on `*`: give these roles only
to those who need them. The user guide says that no CloudHSM action has resource-level permissions, but the newer
reference lists ARNs. `*` works under both readings, so the actions that create a cluster get it unless the policy is
limited to one cluster.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial

from hsmctl.aws.cluster import DRILL_TAG
from hsmctl.aws.metrics import OWN_NAMESPACE
from hsmctl.base.state_url import StateUrl


class PolicyRole(StrEnum):
    """What the owner of a policy can do with hsmctl."""

    VIEWER = "viewer"
    """Reads everything, changes nothing."""
    AUDITOR = "auditor"
    """A viewer that also reads IAM, trails and alarms, for `hsmctl posture`."""
    SCALER = "scaler"
    """A viewer that can also add and remove HSMs."""
    PROVISIONER = "provisioner"
    """A scaler that can also create and initialize clusters."""
    BACKUP = "backup"
    """Lists, copies, shares, retains, deletes and restores backups."""
    KMS = "kms"
    """A viewer that can also manage KMS key stores and keys, except deleting them."""
    DRILL = "drill"
    """A viewer that can also restore a backup into a temporary cluster, and delete clusters with its tag."""
    BREAK_GLASS = "break-glass"
    """Changes that cannot be undone: assume this role only with a reason, and set an alarm on its use."""
    NETWORK = "network"
    """Reads only the network, in another account that a path to the HSMs leads through."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IamStatement:
    """One statement of a policy."""

    sid: str
    actions: tuple[str, ...]
    resources: tuple[str, ...] = ("*",)
    conditions: Mapping[str, Mapping[str, str | tuple[str, ...]]] = field(default_factory=dict)
    effect: str = "Allow"


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyScope:
    """The parts of the ARNs in a policy; `*` means any."""

    partition: str = "aws"
    region: str = "*"
    account: str = "*"
    cluster: str = "*"
    tag: str = ""
    """Tag key that a backup or a new cluster must have; by default none."""

    def tag_condition(self, owner: str) -> Mapping[str, Mapping[str, str]]:
        """Return the condition that `owner`, which is `Request` or `Resource`, has the tag; empty without one."""
        if self.tag:
            return {"StringLike": {f"aws:{owner}Tag/{self.tag}": "*"}}
        return {}

    @property
    def clusters(self) -> tuple[str, ...]:
        """The resources of the actions that set up a cluster: its ARN, or `*` if no cluster is named."""
        if self.cluster == "*":
            return ("*",)
        return (self.arn("cluster", self.cluster),)

    @property
    def region_condition(self) -> Mapping[str, Mapping[str, str]]:
        """The condition that limits a statement to the region when `clusters` is `*`; otherwise empty."""
        if self.cluster == "*" and self.region != "*":
            return {"StringLike": {"aws:RequestedRegion": self.region}}
        return {}

    def arn(self, kind: str, name: str) -> str:
        """Return the ARN of a CloudHSM resource."""
        return f"arn:{self.partition}:cloudhsm:{self.region}:{self.account}:{kind}/{name}"


PUBLISH_METRICS = IamStatement(
    sid="MetricsPublish",
    actions=("cloudwatch:PutMetricData",),
    conditions={"StringEquals": {"cloudwatch:namespace": OWN_NAMESPACE}},
)
"""The optional statement that lets hsmctl publish metrics, only in its own CloudWatch namespace."""
_NETWORK_READ_ACTIONS = (
    "ec2:DescribeClientVpnAuthorizationRules",
    "ec2:DescribeClientVpnEndpoints",
    "ec2:DescribeClientVpnRoutes",
    "ec2:DescribeClientVpnTargetNetworks",
    "ec2:DescribeInstances",
    "ec2:DescribeNatGateways",
    "ec2:DescribeNetworkAcls",
    "ec2:DescribeNetworkInterfaces",
    "ec2:DescribeRegions",
    "ec2:DescribeRouteTables",
    "ec2:DescribeSecurityGroups",
    "ec2:DescribeSubnets",
    "ec2:DescribeTransitGatewayAttachments",
    "ec2:DescribeTransitGatewayPeeringAttachments",
    "ec2:DescribeTransitGatewayVpcAttachments",
    "ec2:DescribeTransitGateways",
    "ec2:DescribeVpcEndpoints",
    "ec2:DescribeVpcPeeringConnections",
    "ec2:DescribeVpcs",
    "ec2:DescribeVpnConnections",
    "ec2:DescribeVpnGateways",
    "ec2:GetManagedPrefixListEntries",
    "ec2:GetTransitGatewayRouteTablePropagations",
    "ec2:SearchTransitGatewayRoutes",
    "directconnect:DescribeConnections",
    "directconnect:DescribeDirectConnectGatewayAssociations",
    "directconnect:DescribeDirectConnectGatewayAttachments",
    "directconnect:DescribeDirectConnectGateways",
    "directconnect:DescribeVirtualInterfaces",
    "directconnect:ListVirtualInterfaceRoutes",
)
_HSM_DEPENDENTS = (
    "ec2:AuthorizeSecurityGroupEgress",
    "ec2:AuthorizeSecurityGroupIngress",
    "ec2:CreateNetworkInterface",
    "ec2:CreateSecurityGroup",
    "ec2:DeleteNetworkInterface",
    "ec2:DescribeNetworkInterfaceAttribute",
    "ec2:DescribeNetworkInterfaces",
    "ec2:DescribeSecurityGroups",
    "ec2:DescribeSubnets",
    "ec2:DetachNetworkInterface",
    "ec2:RevokeSecurityGroupEgress",
)
"""The EC2 actions that CloudHSM performs with the caller's permissions when it creates or deletes an HSM."""


def policy(role: PolicyRole, scope: PolicyScope) -> tuple[IamStatement, ...]:
    """Return the statements of a role's policy."""
    return {
        PolicyRole.VIEWER: _viewer_policy,
        PolicyRole.AUDITOR: _auditor_policy,
        PolicyRole.SCALER: _scaler_policy,
        PolicyRole.PROVISIONER: _provisioner_policy,
        PolicyRole.BACKUP: _backup_policy,
        PolicyRole.KMS: _kms_policy,
        PolicyRole.DRILL: _drill_policy,
        PolicyRole.BREAK_GLASS: _break_glass_policy,
        PolicyRole.NETWORK: _network_policy,
    }[role](scope)


def roles_allowing(action: str) -> list[PolicyRole]:
    """Return the roles whose `policy` allows an action.

    The statements that `hsmctl iam policy` adds for passwords, shared state and other accounts do not count. If the
    first role is the viewer or the scaler, it is returned alone, because larger roles build on these.
    """
    roles = [role for role in PolicyRole if any(action in part.actions for part in policy(role, PolicyScope()))]
    if roles and roles[0] in (PolicyRole.VIEWER, PolicyRole.SCALER):
        return roles[:1]
    return roles


def _network_policy(_: PolicyScope) -> tuple[IamStatement, ...]:
    return (
        IamStatement(sid="NetworkRead", actions=_NETWORK_READ_ACTIONS),
        IamStatement(sid="LinkHistoryRead", actions=("cloudwatch:GetMetricData",)),
    )


def account_statements(role: PolicyRole, role_arns: Sequence[str]) -> Iterator[IamStatement]:
    """Yield the statement that lets a role assume `role_arns`, to read networks of other accounts.

    The backup role gets none, because it is the only role that reads no networks.
    """
    if role_arns and role is not PolicyRole.BACKUP:
        yield IamStatement(sid="OtherAccounts", actions=("sts:AssumeRole",), resources=tuple(role_arns))


def _viewer_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    logs = f"arn:{scope.partition}:logs:{scope.region}:{scope.account}:log-group:/aws/cloudhsm/*"
    return (
        IamStatement(sid="CloudHsmRead", actions=("cloudhsm:DescribeBackups", "cloudhsm:DescribeClusters")),
        IamStatement(
            sid="CloudHsmSharing", actions=("cloudhsm:GetResourcePolicy",), resources=(scope.arn("backup", "*"),)
        ),
        IamStatement(sid="NetworkRead", actions=(*_NETWORK_READ_ACTIONS, "ec2:DescribeVpcEndpointServices")),
        IamStatement(sid="KmsRead", actions=READ),
        IamStatement(sid="HealthRead", actions=("cloudwatch:GetMetricData",)),
        IamStatement(
            sid="AuditLogRead",
            actions=("logs:DescribeLogStreams", "logs:FilterLogEvents"),
            resources=(logs, f"{logs}:*"),
        ),
        IamStatement(
            sid="DependentsRead",
            actions=("cloudtrail:LookupEvents", "kms:DescribeCustomKeyStores", "servicequotas:ListServiceQuotas"),
        ),
    )


def _auditor_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    return (
        *_viewer_policy(scope),
        IamStatement(
            sid="IamRead",
            actions=(
                "iam:GenerateCredentialReport",
                "iam:GetAccountAuthorizationDetails",
                "iam:GetAccountSummary",
                "iam:GetCredentialReport",
            ),
        ),
        IamStatement(
            sid="RecordsRead",
            actions=(
                "cloudtrail:DescribeTrails",
                "cloudtrail:GetEventSelectors",
                "cloudtrail:GetTrailStatus",
                "cloudwatch:DescribeAlarms",
                "cloudwatch:ListAlarmMuteRules",
                "ec2:DescribeFlowLogs",
                "ec2:DescribeVpcEndpoints",
                "events:ListRules",
                "events:ListTargetsByRule",
                "logs:DescribeLogGroups",
                "logs:DescribeMetricFilters",
                "s3:GetLifecycleConfiguration",
                "s3:ListAllMyBuckets",
                "sns:GetTopicAttributes",
                "sns:ListSubscriptionsByTopic",
            ),
        ),
    )


def _scaler_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    return (
        *_viewer_policy(scope),
        IamStatement(
            sid="HsmCreate",
            actions=("cloudhsm:CreateHsm",),
            resources=scope.clusters,
            conditions=scope.region_condition,
        ),
        IamStatement(sid="HsmDelete", actions=("cloudhsm:DeleteHsm",)),
        IamStatement(sid="HsmNetwork", actions=_HSM_DEPENDENTS),
    )


def _provisioner_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    service = {"StringEquals": {"iam:AWSServiceName": "cloudhsm.amazonaws.com"}}
    role = f"arn:{scope.partition}:iam::{scope.account}:role/aws-service-role/cloudhsm.amazonaws.com/*"
    on_clusters = partial(IamStatement, resources=scope.clusters, conditions=scope.region_condition)
    return (
        *_scaler_policy(scope),
        IamStatement(
            sid="ClusterCreate", actions=("cloudhsm:CreateCluster",), conditions=scope.tag_condition("Request")
        ),
        on_clusters(sid="ClusterClaim", actions=("cloudhsm:InitializeCluster",)),
        on_clusters(sid="ClusterTag", actions=("cloudhsm:TagResource",)),
        IamStatement(
            sid="ClusterUntag", actions=("cloudhsm:UntagResource",), resources=(scope.arn("cluster", scope.cluster),)
        ),
        IamStatement(sid="ClientRemove", actions=("ec2:RevokeSecurityGroupIngress",)),
        IamStatement(
            sid="ServiceRole", actions=("iam:CreateServiceLinkedRole",), resources=(role,), conditions=service
        ),
    )


def _backup_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    return (
        IamStatement(sid="BackupRead", actions=("cloudhsm:DescribeBackups", "cloudhsm:DescribeClusters")),
        IamStatement(
            sid="BackupKeep",
            actions=(
                "cloudhsm:CopyBackupToRegion",
                "cloudhsm:DeleteBackup",
                "cloudhsm:DeleteResourcePolicy",
                "cloudhsm:GetResourcePolicy",
                "cloudhsm:ModifyBackupAttributes",
                "cloudhsm:PutResourcePolicy",
                "cloudhsm:RestoreBackup",
                "cloudhsm:TagResource",
                "cloudhsm:UntagResource",
            ),
            resources=(scope.arn("backup", "*"),),
            conditions=scope.tag_condition("Resource"),
        ),
    )


def _kms_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    service = {"StringEquals": {"iam:AWSServiceName": "cks.kms.amazonaws.com"}}
    aliases = f"arn:{scope.partition}:kms:{scope.region}:{scope.account}:alias/*"
    return (
        *_viewer_policy(scope),
        IamStatement(sid="KeyStores", actions=STORES),
        *_kms_key_statements("KmsKeys", KEYS),
        IamStatement(
            sid="KmsTagNewKeys",
            actions=("kms:TagResource",),
            conditions={"ForAllValues:StringEquals": {"aws:TagKeys": REQUEST_TAG}},
        ),
        IamStatement(sid="KmsAliases", actions=("kms:CreateAlias",), resources=(aliases,)),
        IamStatement(sid="KmsServiceRole", actions=("iam:CreateServiceLinkedRole",), conditions=service),
    )


def _kms_key_statements(sid: str, actions: tuple[str, ...]) -> tuple[IamStatement, ...]:
    """Return the statements for the keys of key stores and imported keys, and for no other KMS key."""
    return tuple(
        IamStatement(sid=sid + kind, actions=actions, conditions={"StringEquals": {"kms:KeyOrigin": origin}})
        for kind, origin in (("OfStores", "AWS_CLOUDHSM"), ("Imported", "EXTERNAL"))
    )


def _drill_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    """Return the policy for restore tests, which may change only clusters that have the drill tag.

    CreateCluster with a tag also needs TagResource, and no condition key limits that to new clusters.
    """
    drill_scope = replace(scope, tag=DRILL_TAG)
    clusters = (scope.arn("cluster", "*"),)
    creates = ("cloudhsm:CreateCluster", "cloudhsm:TagResource")
    changes = ("cloudhsm:CreateHsm", "cloudhsm:DeleteCluster")
    return (
        *_viewer_policy(scope),
        *(
            statement
            for statement in _provisioner_policy(scope)
            if statement.sid in ("HsmDelete", "HsmNetwork", "ServiceRole")
        ),
        IamStatement(sid="DrillCreate", actions=creates, conditions=drill_scope.tag_condition("Request")),
        IamStatement(
            sid="DrillChange", actions=changes, resources=clusters, conditions=drill_scope.tag_condition("Resource")
        ),
        IamStatement(
            sid="DrillRemove", actions=("cloudhsm:DeleteBackup", "cloudhsm:ListTags", "ec2:DeleteSecurityGroup")
        ),
    )


def _break_glass_policy(scope: PolicyScope) -> tuple[IamStatement, ...]:
    return (
        *_viewer_policy(scope),
        IamStatement(
            sid="DestroyCluster",
            actions=("cloudhsm:DeleteCluster", "cloudhsm:ModifyCluster"),
            resources=(scope.arn("cluster", scope.cluster),),
        ),
        IamStatement(sid="DestroyHsm", actions=("cloudhsm:DeleteHsm", "ec2:DeleteNetworkInterface")),
        IamStatement(
            sid="DestroyBackup",
            actions=("cloudhsm:DeleteBackup",),
            resources=(scope.arn("backup", "*"),),
            conditions=scope.tag_condition("Resource"),
        ),
        IamStatement(sid="DestroyKeyStore", actions=("kms:DeleteCustomKeyStore",)),
        *_kms_key_statements("DestroyKmsKeys", ("kms:ScheduleKeyDeletion",)),
        IamStatement(sid="DestroyGroup", actions=("ec2:DeleteSecurityGroup",)),
    )


DANGEROUS_ACTIONS = (
    "cloudhsm:DeleteBackup",
    "cloudhsm:DeleteCluster",
    "cloudhsm:DeleteHsm",
    "cloudhsm:InitializeCluster",
    "cloudhsm:ModifyCluster",
    "cloudhsm:PutResourcePolicy",
    "ec2:AuthorizeSecurityGroupIngress",
    "ec2:RevokeSecurityGroupIngress",
)
OWN_NETWORK_ONLY = "OwnNetworkOnly"
"""The Sid of the only Deny statement, which `--from` adds for those actions."""


def network_statements(granted: Sequence[IamStatement], networks: Sequence[str]) -> Iterator[IamStatement]:
    """Yield a statement that denies the dangerous granted actions, except from these CIDRs and VPCs.

    Calls that CloudHSM makes to EC2 for the caller come from AWS's own addresses, so they are exempt (IAM user guide,
    aws:ViaAWSService).
    """
    actions = tuple(action for action in DANGEROUS_ACTIONS if any(action in statement.actions for statement in granted))
    conditions: dict[str, Mapping[str, str | tuple[str, ...]]] = {"Bool": {"aws:ViaAWSService": "false"}}
    if ranges := tuple(network for network in networks if not network.startswith("vpc-")):
        conditions["NotIpAddress"] = {"aws:SourceIp": ranges}
    if vpcs := tuple(network for network in networks if network.startswith("vpc-")):
        conditions["StringNotEquals"] = {"aws:SourceVpc": vpcs}
    if actions and networks:
        yield IamStatement(sid=OWN_NETWORK_ONLY, effect="Deny", actions=actions, conditions=conditions)


_BUCKET = ("s3:GetBucketAcl", "s3:GetBucketPolicyStatus", "s3:GetEncryptionConfiguration", "s3:ListBucket")
"""Without ListBucket on the whole bucket, S3 reports a missing object as a denied one."""
_READERS = (PolicyRole.VIEWER, PolicyRole.AUDITOR)


def state_statements(role: PolicyRole, scope: PolicyScope, url: StateUrl, kms_key: str) -> Iterator[IamStatement]:
    """Yield the statements that a role needs for the team's shared state in S3.

    Read-only roles may write only the results of their sync checks, not the journal of changes or the locks. Journal
    entries can only be added: the condition demands the header If-None-Match, with which S3 overwrites nothing.

    Args:
        url: The bucket and the prefix, which is empty or ends with a slash.
        kms_key: The resource of the statements for the KMS key that encrypts the bucket.
    """
    bucket = f"arn:{scope.partition}:s3:::{url.bucket}"
    folder = f"{bucket}/{url.prefix}"
    put = ("s3:PutObject",)
    yield IamStatement(sid="StateBucket", actions=_BUCKET, resources=(bucket,))
    yield IamStatement(sid="StateRead", actions=("s3:GetObject",), resources=(f"{folder}*",))
    yield IamStatement(sid="StateChecks", actions=put, resources=(f"{folder}checks/*",))
    if role not in _READERS:
        only_new = {"Null": {"s3:if-none-match": "false"}}
        yield IamStatement(sid="StateJournal", actions=put, resources=(f"{folder}journal/*",), conditions=only_new)
        yield IamStatement(sid="StateLocks", actions=put, resources=(f"{folder}locks/*",))
    # The encryption context names the bucket if it uses S3 Bucket Keys, and otherwise the object.
    for sid, arn in (("StateBucketKey", bucket), ("StateObjectKeys", f"{folder}*")):
        through_s3 = {"StringLike": {"kms:ViaService": "s3.*", "kms:EncryptionContext:aws:s3:arn": arn}}
        actions = ("kms:Decrypt", "kms:GenerateDataKey")
        yield IamStatement(sid=sid, actions=actions, resources=(kms_key,), conditions=through_s3)


REQUEST_TAG = "hsmctl:request"
"""The tag by which a new KMS key is found if the answer to its creation is lost."""
READ = (
    "kms:DescribeKey",
    "kms:GetKeyLastUsage",
    "kms:GetPublicKey",
    "kms:ListAliases",
    "kms:ListKeys",
    "kms:ListResourceTags",
)
"""The KMS actions that read keys."""
STORES = (
    "kms:ConnectCustomKeyStore",
    "kms:CreateCustomKeyStore",
    "kms:DisconnectCustomKeyStore",
    "kms:UpdateCustomKeyStore",
)
"""The KMS actions that manage custom key stores, except deleting them."""
KEYS = (
    "kms:CancelKeyDeletion",
    "kms:CreateAlias",
    "kms:CreateKey",
    "kms:DisableKey",
    "kms:EnableKey",
    "kms:GetParametersForImport",
    "kms:ImportKeyMaterial",
    "kms:TagResource",
)
"""The KMS actions that manage keys, except deleting them."""
