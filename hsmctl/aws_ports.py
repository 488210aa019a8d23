"""The part of `Ports` that reaches AWS."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from typing import TYPE_CHECKING

from hsmctl.base.loopback import check_endpoint
from hsmctl.base.settings import ContextKind, Settings

if TYPE_CHECKING:
    from hsmctl.aws.ports import KeyStores, Metrics
    from hsmctl.aws.session import Aws
    from hsmctl.base.ports import Clock
    from hsmctl.base.secret import Secret, Source
    from hsmctl.base.state_url import StateUrl
    from hsmctl.cluster.ports import AuditLog, Backups, ClusterEdits, ClusterPlacement
    from hsmctl.kms.ports import KmsPorts
    from hsmctl.net.ports import NetworkCache, NetworkReader
    from hsmctl.posture.ports import AccountAccess, AccountRecords, VpcSettings
    from hsmctl.recovery.ports import RecoveryAccount
    from hsmctl.status.ports import CloudTrail
    from hsmctl.team.ports import Bucket


class AwsPorts:
    """The AWS services of one context."""

    def __init__(self, settings: Settings, secret: Callable[[Source], Secret], time_limit: float | None = None) -> None:
        """Name the settings, what reads a secret from its source, and the seconds for AWS; nothing is opened yet."""
        self._time_limit = time_limit
        self._context = settings.context
        self._state = settings.state_folder
        self._lab_home = settings.lab_home
        self._secret = secret

    @cached_property
    def clock(self) -> Clock:
        """The machine's clock."""
        from hsmctl.base.clock import SystemClock

        return SystemClock()

    def bucket(self, url: StateUrl) -> Bucket:
        """A folder in S3."""
        from hsmctl.team.io.s3_bucket import S3Bucket

        return S3Bucket(url, lambda: self.aws.quick_client("s3"), self.clock)

    @cached_property
    def aws(self) -> Aws:
        """The AWS account of the context.

        Raises:
            UsageError: a lab context names another machine, or an AWS context names this one.
        """
        from hsmctl.aws.session import Aws

        context = self._context
        check_endpoint(context)
        return Aws(
            profile=context.profile,
            region=context.region,
            endpoint_url=context.endpoint_url,
            access_key_id=context.access_key_id,
            secret_access_key=None if context.secret_access_key is None else self._secret(context.secret_access_key),
            time_limit=self._time_limit,
        )

    @cached_property
    def edits(self) -> ClusterEdits:
        """Changes of clusters that are no creation or deletion."""
        from hsmctl.cluster.io.cluster_edits import AwsClusterEdits

        return AwsClusterEdits(self.aws.changing)

    @cached_property
    def placement(self) -> ClusterPlacement:
        """Subnets and quotas, read before a cluster is created."""
        from hsmctl.cluster.io.subnets import AwsClusterPlacement

        return AwsClusterPlacement(lambda service: self.aws.client(service, self.aws.plane.region))

    @cached_property
    def backups(self) -> Backups:
        """Changes of backups, in every region."""
        from hsmctl.cluster.io.backups import AwsBackups

        plane = self.aws.plane
        return AwsBackups(lambda: plane.region, lambda region: self.aws.client("cloudhsmv2", region), self.aws.changing)

    @cached_property
    def key_stores(self) -> KeyStores:
        """KMS key stores that use clusters."""
        from hsmctl.cluster.io.key_stores import AwsKeyStores

        return AwsKeyStores(partial(self.aws.client, "kms", self.aws.plane.region))

    @cached_property
    def kms(self) -> KmsPorts:
        """KMS keys, and changes of key stores."""
        from hsmctl.kms.io.aws_ports import kms_ports

        return kms_ports(self.aws)

    @cached_property
    def metrics(self) -> Metrics:
        """CloudWatch's metrics of HSMs."""
        from hsmctl.cluster.io.metrics import AwsMetrics

        return AwsMetrics(partial(self.aws.client, "cloudwatch", self.aws.plane.region), self.clock)

    @cached_property
    def trail(self) -> CloudTrail:
        """CloudTrail's event history."""
        from hsmctl.status.io.cloudtrail import AwsCloudTrail

        return AwsCloudTrail(partial(self.aws.client, "cloudtrail", self.aws.plane.region))

    @cached_property
    def audit(self) -> AuditLog:
        """The audit logs of HSMs."""
        from hsmctl.status.io.cloudtrail import AwsAuditLog

        return AwsAuditLog(partial(self.aws.client, "logs", self.aws.plane.region))

    @cached_property
    def network(self) -> NetworkReader:
        """The network's configuration in AWS."""
        from hsmctl.net.io.aws_network import AwsNetwork

        return AwsNetwork(self.aws.client, self.clock)

    @cached_property
    def network_cache(self) -> NetworkCache:
        """Network configurations read lately; none for the lab, whose network changes on command."""
        from hsmctl.net.io.answer_cache import FileNetworkCache, NoNetworkCache

        if self._context.kind is ContextKind.LAB:
            return NoNetworkCache()
        return FileNetworkCache(self._state / f"network-{self._context.account_id or 'default'}.json", self.clock)

    @cached_property
    def account_access(self) -> AccountAccess:
        """Who may do what in the account."""
        from hsmctl.posture.io.iam import AwsAccountAccess

        return AwsAccountAccess(self._here, self.clock)

    @cached_property
    def account_records(self) -> AccountRecords:
        """What records events in the account, and reports them."""
        from hsmctl.posture.io.records import AwsAccountRecords

        return AwsAccountRecords(self._here)

    @cached_property
    def vpc_settings(self) -> VpcSettings:
        """Subnets, flow logs and endpoints of the region."""
        from hsmctl.posture.io.vpc_settings import AwsVpcSettings

        return AwsVpcSettings(self._here)

    @cached_property
    def iam_trail(self) -> CloudTrail:
        """The event history of the region in which AWS records changes in IAM."""
        from hsmctl.posture.io.iam import iam_region
        from hsmctl.status.io.cloudtrail import AwsCloudTrail

        return AwsCloudTrail(partial(self.aws.client, "cloudtrail", iam_region(self.aws.plane.region)))

    def _here(self, service: str) -> object:
        """A client of an AWS service in the context's region."""
        return self.aws.client(service, self.aws.plane.region)

    @cached_property
    def recovery_account(self) -> RecoveryAccount:
        """Quotas, addresses of client hosts, and the security group of a drill's cluster."""
        from hsmctl.recovery.io.account import AwsRecoveryAccount

        return AwsRecoveryAccount(self.aws.client)
