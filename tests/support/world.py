"""Everything outside hsmctl in memory: AWS, tokens, the lab and client hosts, with a cluster of three HSMs.

`World()` is a healthy lab. A test changes it (`world.tokens.held`, `world.tokens.errors`, `world.plane.held`) and uses
`world.hsmctl()`. Time passes only when the code sleeps.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cache, lru_cache
from pathlib import Path
from types import SimpleNamespace

from support.aws.memory_aws import FakeAws, FakeEdits, FakeIdentity, FakePlane
from support.cluster.backup_world import FakeBackups
from support.cluster.safety_check_data import FakeCa, FakeEstate, FakeGrounds, FakeHolds, FakeKeyStores, FakeMetrics
from support.host.memory_clients import MemoryClients, MemoryCluster, MemoryConsoles
from support.initialization import certificates
from support.initialization.memory_initialization import MemoryInitializations, WordCertificates
from support.lab.fake_faults import FakeFaults
from support.lab.memory_lab import FakeLab
from support.net.probing_host import WorldHosts
from support.posture.memory_account import FakeAccount
from support.recovery.memory_recovery import MemoryRecovery
from support.sample_cluster import (
    ACCOUNT,
    CLUSTER,
    ENDPOINT,
    HSMS,
    NOW,
    REGION,
    ZONES,
    aes,
    hsm,
    made_keys,
    seed_keys,
    three_hsms,
)
from support.state.memory_history import MemoryHistory
from support.status.timeline_world import FakeAuditLog, FakeTrail
from support.token.memory_tokens import FakeToken, FakeTokens

from hsmctl.aws.cluster import Certificates
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context, ContextKind, Settings
from hsmctl.change.rules.summary import JournalSummary, summarize
from hsmctl.cluster.io.audit_log import AwsAuditLog
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.io.cluster_edits import AwsClusterEdits
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.connection import Connection
from hsmctl.host.rules.probe import ProbeAnswer, ProbeResult
from hsmctl.initialization.io.ca_choice import lab_authority
from hsmctl.initialization.io.hardware_identity import HardwareRoots
from hsmctl.initialization.io.port_probe import PortProbe
from hsmctl.initialization.leftovers import GroupLeftovers
from hsmctl.kms.io.keys import AwsKmsKeys
from hsmctl.kms.io.network import AwsStoreNetwork
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.io.link_metrics import LinkMetrics
from hsmctl.net.io.probe import TlsProber
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkFailure, NetworkQuery
from hsmctl.posture.io.iam import AwsAccountAccess, iam_trail
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.io.vpc_settings import AwsVpcSettings
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.io.drill_hosts import HostDrillFiles
from hsmctl.state.io.journal_file import to_json_value
from hsmctl.state.rules.initialization import HardwareStatement
from hsmctl.token.rules.key import (
    Key,
)

__all__ = [
    "ACCOUNT",
    "CLUSTER",
    "ENDPOINT",
    "HSMS",
    "NOW",
    "REGION",
    "ZONES",
    "FakeAuthority",
    "FakeAws",
    "FakeClock",
    "FakeEdits",
    "FakeHardware",
    "FakeIdentity",
    "FakeLab",
    "FakePlane",
    "FakeToken",
    "FakeTokens",
    "MemoryJournal",
    "SilentNetwork",
    "World",
    "aes",
    "customer_ca",
    "hsm",
    "hsmctl",
    "lab_context",
    "made_keys",
    "seed_keys",
    "three_hsms",
]

NO_FOLDER = Path("/proc/hsmctl")
"""A state folder that does not exist and cannot be made."""


class FakeClock:
    """Implements Clock; time passes only by sleep()."""

    def __init__(self) -> None:
        self._slept = 0.0

    def now(self) -> datetime:
        return NOW + timedelta(seconds=self._slept)

    def monotonic(self) -> float:
        return self._slept

    def sleep(self, seconds: float) -> None:
        self._slept += seconds


class MemoryJournal:
    """Implements Journal with a list."""

    def __init__(self) -> None:
        self.written: list[Mapping[str, object]] = []

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        self.written.append({"kind": kind, **fields})

    def damaged(self) -> tuple[int, ...]:
        return ()

    def summary(self) -> JournalSummary:
        return summarize(self.records())

    def records(self, since=None) -> Iterator[Mapping[str, object]]:
        """The records as JSON values with a time, as if they had been read from a file."""
        return iter([{"at": NOW.isoformat(), **to_json_value(record)} for record in self.written])


class SilentNetwork:
    """Stands in for AwsNetwork; IAM allows nothing."""

    calls = 0

    def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        return NetworkFailure(action="ec2:Describe", why="not authorized", denied=True)


class FakeLinkMetrics:
    """Stands in for LinkMetrics, with samples by the names of links."""

    def __init__(self) -> None:
        self.held: dict[str, list] = {}
        self.asked: list[tuple[str, str]] = []
        self.error: Exception | None = None

    def samples(self, account: str, region: str, links: Sequence) -> dict[str, list]:
        self.asked.append((account, region))
        if self.error:
            raise self.error
        return {link.name: self.held.get(link.name, []) for link in links}


class FakeAuthority:
    """Implements Authority and signs everything."""

    def certificate(self) -> str:
        return "-----BEGIN CERTIFICATE-----\nca\n"

    def sign(self, csr: str) -> str:
        return "-----BEGIN CERTIFICATE-----\ncluster\n"


class FakeHardware:
    """Stands in for HardwareVerifier and accepts everything."""

    def check_roots(self) -> None:
        pass

    def verify(self, certificates: Certificates) -> tuple[HardwareStatement, ...]:
        return (HardwareStatement("the AWS chain verifies"), HardwareStatement("the manufacturer chain verifies"))


_KMS_WITHOUT_KEYS = SimpleNamespace(
    keys=SimpleNamespace(
        ids=list, aliases=dict, describe=lambda name: None, enable=None, disable=None, cancel_deletion=None
    ),
    network=SimpleNamespace(public_subnets=lambda cluster: (), group=lambda cluster: None),
)
"""tests/support/kms/kms_world.py has a whole KMS."""


@lru_cache
def customer_ca() -> str:
    """The customer CA's certificate, PEM; created once for all tests."""
    return certificates.root("customer", NOW).pem


@dataclass
class World:
    """Everything outside hsmctl, in memory; a healthy lab until a test changes it."""

    keys: Sequence[Key] = field(default_factory=seed_keys)
    clock: FakeClock = field(default_factory=FakeClock)
    journal: MemoryJournal = field(default_factory=MemoryJournal)
    plane: FakePlane = field(default_factory=lambda: FakePlane(three_hsms()))

    def __post_init__(self) -> None:
        self.aws = FakeAws(self.plane)
        self.tokens = FakeTokens(dict.fromkeys(HSMS, self.keys))
        self.tokens.now = lambda: self.clock.now()
        self.backups = FakeBackups(self.plane)
        self.faults = FakeFaults()
        self.lab = FakeLab(self.plane, self.faults)
        self.history = MemoryHistory()
        self.consoles = MemoryConsoles(MemoryCluster(HSMS, tuple(f"127.16.{place}.10" for place in (1, 2, 3))))
        addresses = self.consoles.cluster.addresses
        self.clients = MemoryClients({"app1": addresses, "app2": addresses}, self.clock.now, customer_ca())
        self.estate = FakeEstate()
        self.account = FakeAccount()
        self.trail, self.audit = FakeTrail(), FakeAuditLog()
        self.recovery = MemoryRecovery()
        self.ceremonies = MemoryInitializations()
        self.network: AwsNetwork = SilentNetwork()
        self.link_metrics = FakeLinkMetrics()
        self.port_answer = ProbeAnswer.OPEN
        self.prober = WorldHosts(self)
        """The client hosts; None for a test that has real ones."""

    def hsmctl(
        self,
        context: Context | None = None,
        *,
        folder: Path = NO_FOLDER,
        ask: Callable[[str], Secret] = lambda _: Secret("correct horse"),
    ) -> Connection:
        """The connection connected to this world, by default in the lab's context; `folder` is for locks."""
        settings = Settings(context=context or lab_context(), state_folder=folder, lab_home=folder / "lab")
        connection = Connection(settings, ask)
        self.stand_in(connection)
        return connection

    def reach(self, name):
        """Return a client host, or fail as SSH would. A host of this world is only its name."""
        return name

    def connects(self, host, hsm_id):
        """Whether a host from `reach` gets a TCP connection to an HSM: to all that no test has disconnected."""
        view = getattr(self.consoles, "cluster", None)
        return view is None or hsm_id in view.connected or hsm_id not in view.hsms

    def stand_in(self, connection: Connection) -> None:
        """Put this world in the place of the connection's outside; locks are real, in the folder of the settings."""
        connection.clock, connection.aws, connection.tokens = self.clock, self.aws, self.tokens
        connection.consoles, connection.clients = self.consoles, self.clients
        connection.journal, connection.history, connection.initializations = self.journal, self.history, self.ceremonies
        connection.key_stores = FakeKeyStores(self.estate)
        connection.holds = FakeHolds(self.estate)
        connection.lab_connection = lambda: connection
        self.estate.now = self.clock.now
        connection.outside |= {
            LabProgram: FakeLabProgram(self.lab, self.faults),
            lab_authority: FakeAuthority(),
            HardwareRoots: SimpleNamespace(verifier=lambda _: FakeHardware()),
            CertificateChecker: WordCertificates(),
            FileCustomerCa: FakeCa(self.estate),
            AwsMetrics: FakeMetrics(self.estate),
            AwsCloudTrail: self.trail,
            iam_trail: self.trail,
            AwsAuditLog: self.audit,
            AwsClusterEdits: FakeEdits(self.plane),
            AwsClusterPlacement: FakeGrounds(),
            AwsBackups: self.backups,
            **dict.fromkeys((AwsAccountAccess, AwsAccountRecords, AwsVpcSettings), self.account),
            **dict.fromkeys((AwsRecoveryAccount, AwsClusterGroups, HostDrillFiles), self.recovery),
            AwsNetwork: self.network,
            LinkMetrics: self.link_metrics,
            GroupLeftovers: SimpleNamespace(groups_referring_to=lambda _: []),
            PortProbe: SimpleNamespace(probe=lambda _, target: ProbeResult(target=target, answer=self.port_answer)),
            AwsKmsKeys: _KMS_WITHOUT_KEYS.keys,
            AwsStoreNetwork: _KMS_WITHOUT_KEYS.network,
        }
        if self.prober:
            connection.hosts = connection.outside[TlsProber] = self.prober


def hsmctl(world: World | None = None, context: Context | None = None, folder: Path | None = None) -> Connection:
    """The connection connected to a world, by default a healthy one."""
    return (world or World()).hsmctl(context, folder=folder or NO_FOLDER)


def aws_context() -> Context:
    """A context of the same account in AWS, where changes take their time."""
    return replace(lab_context(), name="prod", kind=ContextKind.AWS, endpoint_url=None)


def lab_context() -> Context:
    """The lab's context."""
    return Context(
        name="lab",
        kind=ContextKind.LAB,
        region=REGION,
        endpoint_url=ENDPOINT,
        account_id=ACCOUNT,
        user="crypto_user",
        password=Source(SourceKind.PROMPT),
    )


def connected(outside=(), context: Context | None = None, folder: Path = NO_FOLDER, **parts) -> Connection:
    """A connection to a healthy world, with these adapters and parts, such as `clock` or `tokens`, in its place."""
    connection = hsmctl(context=context, folder=folder)
    connection.outside.update(outside)
    for name, part in parts.items():
        setattr(connection, name, part)
    return connection


def with_clients(client, **parts) -> Connection:
    """A connection whose AWS clients come from `client(service, region)`, for the tests of adapters."""
    made = cache(lambda service, region=None: client(service, region or REGION))
    aws = SimpleNamespace(
        plane=FakePlane(), identity=FakeAws(FakePlane()).identity, client=made, client_for_changes=made
    )
    aws.cloudhsm_for_changes = lambda: made("cloudhsmv2")
    return connected(aws=aws, **parts)


class FakeLabProgram:
    """Stands in for LabProgram: a lab and its faults."""

    def __init__(self, lab: FakeLab, faults: FakeFaults) -> None:
        self._lab, self._faults = lab, faults

    def __getattr__(self, name: str):
        return getattr(self._lab if name in _LAB_CONTROL else self._faults, name)


_LAB_CONTROL = ("start", "status", "stop", "reset", "logs", "equip", "activate", "seed", "clone_for", "context")
_LAB_CONTROL += ("is_stopped", "harden", "slow_down")
