"""A cluster to initialize, with certificates and a CA, and processes that can die during the initialization."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from types import SimpleNamespace

from cryptography.hazmat.primitives.asymmetric import ec
from support import world
from support.initialization.certificates import Issuer, csr, root
from support.initialization.memory_initialization import MemoryInitializations, WordCertificates
from support.world import CLUSTER, NOW

from hsmctl.aws.cluster import Certificates, Cluster, ClusterState, Hsm
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.change.operations import Operations, Playbook
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.initialization import CaChoice, CaKind, HardwareCheck
from hsmctl.connection import Connection
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.io.ca_choice import lab_authority
from hsmctl.initialization.io.hardware_identity import HardwareRoots, HardwareVerifier
from hsmctl.initialization.playbook import AllClusterSteps
from hsmctl.state.io.initialization_files import InitializationStore

KEY, OTHER_KEY, HARDWARE_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
AWS, MANUFACTURER, STRANGER, CUSTOMER = (root(name, NOW) for name in ("AWS", "Marvell", "Mallory", "Example Ltd"))
HARDWARE = AWS.below("hardware", NOW, HARDWARE_KEY)
REQUEST = csr(KEY)
SHOWN = Certificates(
    csr=REQUEST,
    hsm=HARDWARE.sign(REQUEST, NOW),
    aws_hardware=HARDWARE.pem,
    manufacturer_hardware=MANUFACTURER.below("hardware", NOW, HARDWARE_KEY).pem,
)
OURS = CaChoice(ca=CaKind.CONTEXT)


class Killed(BaseException):
    """Ends the process."""


class Plane(world.FakePlane):
    """A control plane with real certificates that accepts InitializeCluster once."""

    def __init__(self, cluster: Cluster, shown: Certificates = SHOWN) -> None:
        super().__init__(cluster)
        self.shown = shown
        self.claims: list[str] = []
        self.dies = False
        """Whether the answer to InitializeCluster is lost."""

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        made = super().create_hsm(cluster_id, zone, address)
        self.held[cluster_id] = replace(self.held[cluster_id], certificates=self.shown)
        return made

    def clusters(self, ids: object = ()) -> tuple[Cluster, ...]:
        found = super().clusters()
        self.held = {name: self._true(each) for name, each in self.held.items()}
        return tuple(map(self._true, found))

    def _true(self, cluster: Cluster) -> Cluster:
        if not cluster.hsms:
            return cluster
        claimed = Certificates(cluster=self.claims[0]) if self.claims else None
        return replace(cluster, certificates=claimed or self.shown)

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        if self.held[cluster_id].state is not ClusterState.UNINITIALIZED:
            raise CloudHsmRefusal("cloudhsm:InitializeCluster refused")
        super().initialize(cluster_id, signed_certificate, trust_anchor)
        self.claims.append(signed_certificate)
        if self.dies:
            self.dies = False
            raise Killed


class MortalJournal(world.MemoryJournal):
    """A journal whose process dies before or after one of its records is written."""

    def __init__(self, before: world.MemoryJournal, dies_at: int = 0, *, written: bool = False) -> None:
        super().__init__()
        self.written = before.written
        self._left = dies_at
        self._written = written

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        self._left -= 1
        if self._left == 0 and not self._written:
            raise Killed
        super().append(kind, fields)
        if self._left == 0:
            raise Killed


@dataclass(frozen=True)
class OurAuthority:
    """Implements Authority with a CA that signs everything."""

    issuer: Issuer = CUSTOMER

    def certificate(self) -> str:
        return self.issuer.pem

    def sign(self, request: str) -> str:
        return self.issuer.sign(request, NOW)


@dataclass
class Estate:
    """A cluster without HSMs, and everything that a process needs to initialize it."""

    folder: Path
    plane: Plane = field(default_factory=lambda: Plane(empty()))
    protected: bool = False
    authority: OurAuthority = OurAuthority()
    roots: tuple[Issuer, Issuer] = (AWS, MANUFACTURER)
    words: bool = False
    """Whether certificates are plain texts, for tests that do not check them."""
    ids: Iterator[int] = field(default_factory=count)
    remembered: MemoryInitializations = field(default_factory=MemoryInitializations)
    kept: world.MemoryJournal = field(default_factory=world.MemoryJournal)

    def __post_init__(self) -> None:
        self.clock = world.FakeClock()
        for name, issuer in zip(("aws", "manufacturer"), self.roots, strict=True):
            (self.folder / f"{name}.pem").write_text(issuer.pem)

    def service(self, journal: MortalJournal | None = None) -> Initializations:
        return self.connected(journal or self.journal()).use(Initializations)

    def connected(self, journal: MortalJournal) -> Connection:
        outside = {
            CertificateChecker: WordCertificates() if self.words else CertificateChecker(),
            lab_authority: world.FakeAuthority() if self.words else self.authority,
            AwsClusterGroups: SimpleNamespace(sources=lambda _: ("10.0.0.0/16",)),
            HardwareRoots: SimpleNamespace(verifier=lambda _: self.hardware()),
        }
        stored = self.remembered if self.words else InitializationStore(self.folder / "ceremony", self.clock)
        return world.connected(
            outside,
            replace(world.aws_context(), protect=self.protected),
            self.folder,
            clock=self.clock,
            aws=world.FakeAws(self.plane),
            journal=journal,
            initializations=stored,
            break_glass="a test" if self.protected else "",
        )

    def journal(self, dies_at: int = 0, *, written: bool = False) -> MortalJournal:
        return MortalJournal(self.kept, dies_at, written=written)

    def hardware(self) -> HardwareVerifier:
        if self.words:
            return world.FakeHardware()
        aws, manufacturer = self.folder / "aws.pem", self.folder / "manufacturer.pem"
        return HardwareVerifier(aws_root=aws, manufacturer_root=manufacturer, clock=self.clock)

    def operations(self, journal: MortalJournal) -> Operations:
        return replace(self.connected(journal).operations, new_id=lambda: f"OP{next(self.ids)}")

    def cluster(self, cluster_id: str = CLUSTER) -> Cluster:
        return next(cluster for cluster in self.plane.clusters() if cluster.cluster_id == cluster_id)

    def playbook(self, journal: MortalJournal) -> Playbook:
        return self.connected(journal).use(AllClusterSteps).playbook()

    def run(self, dies_at: int = 0, *, written: bool = False) -> None:
        """Run the initialization in a process that can die; a second process resumes an open operation."""
        journal = self.journal(dies_at, written=written)
        operations = self.operations(journal)
        open_ones = [each for each in operations.all() if each.state == "open"]
        if open_ones:
            list(operations.resume(open_ones[0].operation_id, self.playbook(journal), confirmed=True))
        elif self.cluster().state is ClusterState.UNINITIALIZED:
            plan = self.service(journal).plan(self.cluster(), OURS, HardwareCheck())
            list(operations.apply(plan, self.playbook(journal)))


def empty() -> Cluster:
    """An uninitialized cluster without HSMs."""
    return replace(world.three_hsms(), state=ClusterState.UNINITIALIZED, hsms=(), certificates=Certificates())


def with_hsm(shown: Certificates = SHOWN) -> Plane:
    cluster = world.three_hsms()
    return Plane(replace(cluster, state=ClusterState.UNINITIALIZED, hsms=cluster.hsms[:1]), shown)
