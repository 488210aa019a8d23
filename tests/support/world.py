"""Everything outside hsmctl in memory: AWS, tokens, the lab and client hosts, with a cluster of three HSMs.

`World()` is a healthy lab. A test changes it (`world.tokens.held`, `world.tokens.errors`, `world.plane.held`) and uses
`world.hsmctl()`. Time passes only when the code sleeps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import lru_cache
from pathlib import Path
from types import SimpleNamespace

import certificates
from backup_world import FakeBackups
from fake_faults import FakeFaults
from memory_account import FakeAccount
from memory_aws import FakeAws, FakeEdits, FakeIdentity, FakePlane
from memory_clients import MemoryClients, MemoryCluster, MemoryConsoles
from memory_history import MemoryHistory
from memory_initialization import MemoryCeremonies, WordCertificates
from memory_lab import FakeLab
from memory_recovery import MemoryRecovery
from memory_tokens import FakeToken, FakeTokens
from safety_check_data import FakeEstate, FakeGrounds
from sample_cluster import (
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
from timeline_world import FakeAuditLog, FakeTrail

from hsmctl.app import Hsmctl
from hsmctl.aws.cluster import Certificates
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context, ContextKind, Settings
from hsmctl.change.io.journal import plain
from hsmctl.lab_client.tools import LabServices
from hsmctl.net.ports import NetworkReader
from hsmctl.net.probe import ProbeService
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkFailure, NetworkQuery
from hsmctl.ports import Ports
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
    "NoCache",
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

    def records(self) -> Iterator[Mapping[str, object]]:
        """The records as JSON values with a time, as if they had been read from a file."""
        return iter(
            [{"at": NOW.isoformat(), **{name: plain(value) for name, value in each.items()}} for each in self.written]
        )


class SilentNetwork:
    """Implements NetworkReader; IAM allows nothing."""

    calls = 0

    def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        return NetworkFailure(action="ec2:Describe", why="not authorized", denied=True)


class NoCache:
    """Implements NetworkCache and stores nothing."""

    def answer(self, key: str) -> NetworkAnswer | None:
        return None

    def keep(self, answers: Mapping[str, NetworkAnswer]) -> None:
        pass


class FakeAuthority:
    """Implements Authority and signs everything."""

    def certificate(self) -> str:
        return "-----BEGIN CERTIFICATE-----\nca\n"

    def sign(self, csr: str) -> str:
        return "-----BEGIN CERTIFICATE-----\ncluster\n"


class FakeHardware:
    """Implements HardwareIdentity and accepts everything."""

    def verify(self, certificates: Certificates) -> tuple[str, ...]:
        return ("the AWS chain verifies", "the manufacturer chain verifies")


_KMS_WITHOUT_KEYS = SimpleNamespace(
    keys=SimpleNamespace(ids=list, aliases=dict, describe=lambda name: None),
    network=SimpleNamespace(public_subnets=lambda cluster: (), group=lambda cluster: None),
)
"""tests/support/kms_world.py has a whole KMS."""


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
        self.ceremonies = MemoryCeremonies()
        self.network: NetworkReader = SilentNetwork()
        self.probe: ProbeService | None = None
        """Replaces the real service, if set."""

    def hsmctl(
        self,
        context: Context | None = None,
        *,
        folder: Path = NO_FOLDER,
        ask: Callable[[str], Secret] = lambda _: Secret("correct horse"),
    ) -> Hsmctl:
        """The façade connected to this world, by default in the lab's context; `folder` is for locks."""
        settings = Settings(context=context or lab_context(), state_folder=folder, lab_home=folder / "lab")
        facade = Hsmctl(settings, ask)
        vars(facade).update(ports=self.ports(facade), tokens=self.tokens)
        vars(facade).update(lab=replace(facade.lab, faults=self.faults, connect=lambda: _tools(facade)))
        vars(facade).update(safety_checks=self.estate.safety_checks(self.plane, self.clock))
        if self.probe:
            vars(facade).update(probe=self.probe)
        return facade

    def ports(self, facade: Hsmctl) -> Ports:
        """The real ports, most of them replaced by this world's; locks are real, in the folder of the settings."""
        ports = Ports(facade.settings, facade.secret)
        estate = self.estate.safety_checks(self.plane, self.clock)
        vars(ports).update(clock=self.clock, journal=self.journal, aws=self.aws, history=self.history, lab=self.lab)
        vars(ports).update(authority=FakeAuthority(), hardware=lambda _=(): FakeHardware())
        vars(ports).update(consoles=self.consoles, clients=self.clients)
        vars(ports).update(key_stores=estate.key_stores, metrics=estate.metrics)
        vars(ports).update(customer_ca=estate.customer_ca, trail=self.trail, audit=self.audit)
        vars(ports).update(edits=FakeEdits(self.plane), placement=FakeGrounds(), backups=FakeBackups(self.plane))
        vars(ports).update(account_access=self.account, account_records=self.account)
        vars(ports).update(vpc_settings=self.account, iam_trail=self.trail)
        vars(ports).update(recovery_account=self.recovery, drill_hosts=self.recovery)
        vars(ports).update(certificate_checker=WordCertificates(), ceremonies=self.ceremonies)
        vars(ports).update(network=self.network, network_cache=NoCache())
        vars(ports).update(kms=_KMS_WITHOUT_KEYS)
        return ports


def hsmctl(world: World | None = None, context: Context | None = None, folder: Path | None = None) -> Hsmctl:
    """The façade connected to a world, by default a healthy one."""
    return (world or World()).hsmctl(context, folder=folder or NO_FOLDER)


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


def _tools(facade: Hsmctl) -> LabServices:
    return LabServices(
        cluster=facade.cluster,
        ceremony=facade.ceremony,
        tokens=facade.tokens,
        login=facade.login,
        replicas=facade.replicas,
    )
