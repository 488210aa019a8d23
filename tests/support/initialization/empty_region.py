"""A region in memory in which `cluster up` can run from nothing."""

import json
from collections.abc import Mapping
from dataclasses import replace
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace

from support import world
from support.aws.memory_secrets import MemorySecrets
from support.command_run import Ran, hsmctl
from support.host.memory_clients import MemoryCluster, MemoryConsoles, Stored

from hsmctl.aws.cluster import Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.secret import Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.cluster.io.cluster_ca import CustomerCas
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.admission import ClientOrigin, InboundRule, rule_description
from hsmctl.connection import Connection
from hsmctl.host.rules.client_check import UNCONFIGURED
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.subnet_paths import SubnetPath, SubnetPaths

UP = ("cluster", "up", "orders", "--hsms", "3", "--confirm", "orders")
CONTEXT = replace(
    world.lab_context(),
    user="app",
    password=Source(SourceKind.SECRETS_MANAGER, ("hsm/app",)),
    passwords={
        "admin": Source(SourceKind.SECRETS_MANAGER, ("hsm/admin",)),
        "admin2": Source(SourceKind.PARAMETER, ("/hsm/admin2",)),
    },
    subnets={zone: f"subnet-{zone[-1]}" for zone in world.ZONES},
    price_per_hour=Decimal("1.60"),
)


class Killed(BaseException):
    """Ends the process."""


class MortalJournal(world.MemoryJournal):
    """Its process dies instead of writing one of the records."""

    left = 0

    def append(self, kind: str, fields: Mapping[str, object]) -> None:
        self.left -= 1
        if self.left == 0:
            raise Killed
        super().append(kind, fields)


class GrowingPlane(world.FakePlane):
    """A region whose cluster is activated by its client host, and whose new HSMs are clones."""

    one_at_a_time = False

    def __init__(self) -> None:
        super().__init__()
        self.hsms = MemoryCluster(("first",), (), {"first": {"admin": Stored("unactivated-admin", "")}})

    def clusters(self, ids=()) -> tuple[Cluster, ...]:
        for name, cluster in self.held.items():
            if cluster.state is ClusterState.INITIALIZED and self.hsms.users["first"]["admin"].password:
                self.held[name] = replace(cluster, state=ClusterState.ACTIVE)
        return super().clusters(ids)

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        if self.one_at_a_time and self._busy:
            self._busy, cluster = False, self.held[cluster_id]
            joining = replace(cluster.hsms[-1], state=HsmState.CREATE_IN_PROGRESS)
            self.held[cluster_id] = replace(cluster, hsms=(*cluster.hsms[:-1], joining))
            raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "another HSM is being created")
        self._busy = bool(self.held[cluster_id].hsms)
        made = super().create_hsm(cluster_id, zone, address)
        if self.hsms.addresses:
            self.hsms.users[made.hsm_id] = dict(self.hsms.users["first"])
            self.hsms.hsms = tuple(self.hsms.users)
            self.hsms.connected = set(self.hsms.hsms)
        self.hsms.addresses += (made.address,)
        return made

    _busy = False


class EmptyRegion(world.World):
    """No cluster, no secret, and a client host that was just installed."""

    def __init__(self, folder: Path) -> None:
        super().__init__(keys=(), plane=GrowingPlane(), journal=MortalJournal())
        self.folder, self.stored, self.admitted = folder, MemorySecrets(), []
        self.aws.client = lambda *_: self.stored
        self.consoles = MemoryConsoles(self.plane.hsms)
        self.clients.hosts["app1"], self.clients.ca = (UNCONFIGURED,), ""
        self.rule_text = rule_description("")
        self.grounds = world.FakeGrounds()
        self.path = SubnetPath(prefix=Cidr.parse("10.0.1.5/32"), names=("sg-0a",))

    def _path(self, *_) -> SubnetPath:
        if isinstance(self.path, Exception):
            raise self.path
        return self.path

    def stand_in(self, connection: Connection) -> None:
        super().stand_in(connection)
        connection.outside[AwsClusterPlacement] = self.grounds
        connection.outside[SubnetPaths] = SimpleNamespace(check_client=self._path)
        connection.outside[CustomerCas] = SimpleNamespace(expires_at=lambda pem, _: pem and world.NOW)
        connection.outside[AwsClusterGroups] = SimpleNamespace(
            peers_without_rule=lambda _, peers: tuple(each for each in peers if each not in self.admitted),
            admit=lambda _, peers: self.admitted.extend(peers),
            sources=lambda _: tuple(self.admitted),
            origins=lambda _, source: (ClientOrigin(prefix=f"{source}/32"),),
            inbound_rules=lambda _: [InboundRule(peer=peer, description=self.rule_text) for peer in self.admitted],
            prefixes=lambda source, _: (f"{source}/32",),
        )

    def run(self, *words: str, context: Context = CONTEXT) -> Ran:
        return hsmctl(self, *words, context=context, folder=self.folder)

    def check_complete(self) -> None:
        (cluster,) = self.plane.held.values()
        assert (cluster.name, cluster.state) == ("orders", ClusterState.ACTIVE)
        assert sorted(hsm.zone for hsm in cluster.active_hsms) == list(world.ZONES)
        assert set(self.clients.hosts["app1"]) == {hsm.address for hsm in cluster.hsms}
        texts = [*(each["AWSCURRENT"] for each in self.stored.secrets.values()), *self.stored.parameters.values()]
        saved = {each["username"]: each["password"] for each in map(json.loads, texts)}
        assert set(saved) == {"admin", "admin2", "app"}
        for users in self.plane.hsms.users.values():
            assert {name: user.password for name, user in users.items()} == saved
        assert not any(password in repr(self.journal.written) for password in saved.values())
