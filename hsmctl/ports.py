"""Everything outside hsmctl that one context reaches, in one value; tests replace parts of it.

Each part is made, and its module imported, when it is first used: a command pays only for what it needs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from hsmctl.base.loopback import check_endpoint
from hsmctl.base.settings import ContextKind, Settings

if TYPE_CHECKING:
    from hsmctl.aws.ports import KeyStores, Metrics
    from hsmctl.aws.session import Aws
    from hsmctl.base.ports import Clock
    from hsmctl.base.secret import Secret, Source
    from hsmctl.base.state_url import StateUrl
    from hsmctl.change.ports import Holds, Journal, Locks
    from hsmctl.cluster.ports import (
        AuditLog,
        Authority,
        Backups,
        CertificateChecker,
        ClusterEdits,
        ClusterPlacement,
        CustomerCa,
        HardwareIdentity,
        InitializationStore,
    )
    from hsmctl.host.cli_ports import Consoles
    from hsmctl.host.io.client_hosts import HostConnections
    from hsmctl.host.ports import Clients
    from hsmctl.integration.ports import ServiceHosts
    from hsmctl.kms.ports import KmsPorts
    from hsmctl.lab_client.io.lab_program import LabProgram
    from hsmctl.net.ports import NetworkCache, NetworkReader
    from hsmctl.posture.ports import AccountAccess, AccountRecords, VpcSettings
    from hsmctl.recovery.ports import DrillHosts, RecoveryAccount
    from hsmctl.status.ports import CloudTrail
    from hsmctl.sync.ports import History
    from hsmctl.team.local_state import LocalState
    from hsmctl.team.ports import Bucket
    from hsmctl.team.shared_state import SharedState
    from hsmctl.token.io.agent_tokens import LoginGate
    from hsmctl.token.io.pin_breaker import FileBreaker
    from hsmctl.token.io.remote_agent import Host
    from hsmctl.token.ports import Tokens

_CLI_LOGIN_SECONDS = 160.0
"""How long one login through cloudhsm-cli keeps the user's next one waiting: a refusal must be known before it."""


class Ports:
    """The outside world of one context."""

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

    @cached_property
    def stored(self) -> LocalState | SharedState:
        """What hsmctl stores: on this machine, or in the bucket of the context's team."""
        from hsmctl.team.local_state import LocalState

        local, url = LocalState(self._state, self.clock), self._context.state
        if url is None:
            return local
        from hsmctl.team.shared_state import SharedState

        return SharedState(self._context, local, self.bucket(url), lambda: self.aws)

    def bucket(self, url: StateUrl) -> Bucket:
        """A folder in S3."""
        from hsmctl.team.io.s3_bucket import S3Bucket

        return S3Bucket(url, lambda: self.aws.quick_client("s3"), self.clock)

    @cached_property
    def journal(self) -> Journal:
        """The append-only record of changes."""
        return self.stored.journal

    @cached_property
    def locks(self) -> Locks:
        """The locks of clusters."""
        return self.stored.locks

    @cached_property
    def holds(self) -> Holds:
        """Holds on clusters."""
        return self.stored.holds

    @cached_property
    def history(self) -> History:
        """Earlier sync checks."""
        return self.stored.history

    @cached_property
    def breaker(self) -> FileBreaker:
        """Refused PINs, which are not tried again."""
        from hsmctl.token.io.pin_breaker import FileBreaker

        return FileBreaker(self._state, self.clock)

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
    def grounds(self) -> ClusterPlacement:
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
    def customer_ca(self) -> CustomerCa:
        """The certificate of the customer CA, as a file of this machine."""
        from hsmctl.cluster.io.customer_ca import FileCustomerCa

        return FileCustomerCa(self._context.customer_ca)

    @cached_property
    def authority(self) -> Authority | None:
        """The lab's own customer CA; for an AWS cluster the operator names one when it is initialized."""
        if self._context.kind is not ContextKind.LAB or self._context.customer_ca is None:
            return None
        from hsmctl.cluster.io.ca_folder import SoftwareAuthority

        return SoftwareAuthority.in_lab(self._context.customer_ca.parent)

    def hardware(self, roots: Sequence[Path] = ()) -> HardwareIdentity | None:
        """Verifies hardware against AWS's root and the manufacturer's: these, or the context's; None without them."""
        chosen = roots or self._context.hardware_roots
        if len(chosen) != 2:
            return None
        from hsmctl.cluster.io.hardware_identity import HardwareVerifier

        return HardwareVerifier(aws_root=chosen[0], manufacturer_root=chosen[1], clock=self.clock)

    @cached_property
    def papers(self) -> CertificateChecker:
        """X.509 certificates and requests."""
        from hsmctl.cluster.io.certificate_rules import X509Checker

        return X509Checker()

    @cached_property
    def ceremonies(self) -> InitializationStore:
        """Initializations of clusters."""
        return self.stored.ceremonies

    @cached_property
    def hosts(self) -> HostConnections:
        """The client hosts of the context that SSH reaches, and this machine."""
        from hsmctl.base.settings_loader import config_path
        from hsmctl.host.io.client_hosts import HostConnections
        from hsmctl.host.io.ssh_config import SshAddress

        entries = [entry for entry in self._context.clients if entry.host]
        addresses = {entry.name: SshAddress(host=entry.host, user=entry.user, port=entry.port) for entry in entries}
        return HostConnections(addresses, self._context.ssh_config, config_path().parent / "known_hosts")

    @cached_property
    def consoles(self) -> Consoles:
        """cloudhsm-cli on the client hosts."""
        from hsmctl.host.io.cli_console import CliConsoles
        from hsmctl.token.io.pin_breaker import FileBreaker

        breaker = FileBreaker(self._state, self.clock, turn=_CLI_LOGIN_SECONDS)
        return CliConsoles(self.hosts, self._context.clients, breaker.gate, self.clock)

    @cached_property
    def clients(self) -> Clients:
        """The set-up of the client hosts."""
        from hsmctl.host.io.client_setup import HostClients

        return HostClients(self.hosts, self._context.clients, self.clock)

    @cached_property
    def service_hosts(self) -> ServiceHosts:
        """The files and services of the client hosts."""
        from hsmctl.host.io.context_clients import ContextClients
        from hsmctl.integration.io.shell_host import ShellHosts

        return ShellHosts(ContextClients(self.hosts, self._context.clients, self.clock))

    def tokens(self, gate: LoginGate) -> Tokens:
        """Opens PKCS#11 tokens over every transport; each login passes the gate."""
        from hsmctl.token.io.agent_tokens import AgentTokens

        def over_ssh(name: str, deadline: float) -> Host:  # SSH takes long to import, and most tokens need none
            return self.hosts.over_ssh(name, deadline)

        return AgentTokens(self.clock, self._state / "locks", self._context.customer_ca, gate=gate, hosts=over_ssh)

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

    @cached_property
    def drill_hosts(self) -> DrillHosts:
        """The configuration of a drill's cluster on client hosts."""
        from hsmctl.recovery.io.drill_hosts import HostDrillFiles

        return HostDrillFiles(self.hosts, self._context.clients, self.clock)

    @cached_property
    def lab(self) -> LabProgram:
        """The program that runs the lab."""
        from hsmctl.lab_client.io.lab_program import LabProgram

        return LabProgram(self._lab_home)
