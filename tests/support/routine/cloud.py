"""The model's slow AWS around clusters whose keys and users the commands can change."""

from contextlib import contextmanager
from copy import copy, deepcopy
from dataclasses import replace
from functools import cache, partial

from cryptography.hazmat.primitives.asymmetric import ec
from support.aws.memory_aws import FakePlane
from support.changes.ordinary_world import ClusterOfToken
from support.host.memory_clients import MemoryConsole, Stored
from support.initialization import certificates
from support.model.cloud import Cloud
from support.model.harm import Client
from support.model.timeline import HOUR, LONG_AGO, MINUTE, Timeline, moment
from support.model.true_cluster import TrueHsm
from support.status.timeline_world import event

from hsmctl.aws.cluster import Certificates, ClusterState, HsmState
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster


class Members:
    """The HSMs of one cluster, which all hold `contents`. They count and log what has changed when `record` runs."""

    def __init__(self, contents: ClusterOfToken, timeline: Timeline) -> None:
        self.contents = contents
        self._timeline = timeline
        self._last_users = next(iter(contents.users.values()))
        self._items = self._present_items()
        self.hsms = {hsm_id: TrueHsm({}, {}, counts=[(LONG_AGO, self._counts(hsm_id))]) for hsm_id in contents.hsms}
        self.former_hsms: dict[str, TrueHsm] = {}

    @property
    def users(self) -> dict[str, Stored]:
        return next(iter(self.contents.users.values()), self._last_users)

    def lost_with(self, hsm_id: str) -> list[str]:
        return []  # all HSMs hold the same keys

    def back_up(self, hsm_ids: object) -> None:
        """A backup has what all HSMs have."""

    def join(self, hsm_id: str) -> None:
        self.contents.users[hsm_id] = dict(self.users)
        self.hsms[hsm_id] = TrueHsm({}, {})
        for _, holders in self.contents.anchors.values():
            holders.add(hsm_id)
        self._connect()
        self.log(self.hsms[hsm_id], "CN_RESTORE_END")
        self.record()

    def leave(self, hsm_id: str) -> None:
        self._last_users = self.contents.users.pop(hsm_id)
        self.former_hsms[hsm_id] = self.hsms.pop(hsm_id)
        self._connect()

    def record(self) -> None:
        self.contents.other_keys = tuple(
            key if key.owners else replace(key, coverage="full", owners={"kmsuser": "full"})
            for key in self.contents.other_keys
        )
        items = self._present_items()
        for hsm_id, hsm in self.hsms.items():
            if not hsm.counts or hsm.counts[-1][1] != self._counts(hsm_id):
                hsm.counts.append((self._timeline.now, self._counts(hsm_id)))
            for item in sorted(items ^ self._items):
                if item.startswith("0x"):
                    opcode = "CN_GENERATE_KEY" if item in items else "CN_TOMBSTONE_OBJECT"
                    self.log(hsm, opcode, handles=(int(item, 16),))
                else:
                    self.log(hsm, "CN_CREATE_USER" if item in items else "CN_DELETE_USER", user=item)
        self._items = items

    def log(self, hsm: TrueHsm, opcode: str, **subject) -> None:
        at = moment(self._timeline.now)
        hsm.log.append(AuditEntry(at=at, sequence=len(hsm.log), opcode=opcode, code=0, response="", **subject))

    def _connect(self) -> None:
        self.contents.hsms = tuple(self.hsms)
        self.contents.connected = set(self.hsms)

    def _counts(self, hsm_id: str) -> tuple[int, int]:
        return len(self.contents.keys), len(self.contents.users[hsm_id])

    def _present_items(self) -> set[str]:
        return {*self.users, *(key.reference for key in self.contents.keys)}


@cache
def _csr() -> str:
    return certificates.csr(ec.generate_private_key(ec.SECP256R1()))


class RoutineCloud(Cloud):
    """Begins with the one cluster of a `FakePlane`. Others can be created, restored from it, and deleted."""

    def __init__(self, plane: FakePlane, contents: ClusterOfToken, events: list) -> None:
        super().__init__(seed=0)
        (self._first_id,) = plane.held
        self.timeline = Timeline()
        self.held = plane.held
        self.backup_list = plane.backup_list
        self.true = {self._first_id: Members(contents, self.timeline)}
        self.before_deletion = lambda *_: None
        self._events = events
        self.timeline.later(20 * HOUR, partial(self._back_up_daily, self._first_id))

    def follow_contents(self) -> None:
        """Let AWS notice what was changed on the HSMs."""
        for cluster_id, members in self.true.items():
            members.record()
            if self.held[cluster_id].state is ClusterState.INITIALIZED and members.users["admin"].password:
                self.change(cluster_id, state=ClusterState.ACTIVE)
                self._back_up_daily(cluster_id)

    def change(self, cluster_id: str, **changes) -> None:
        self.held[cluster_id] = replace(self.held[cluster_id], **changes)

    def create_cluster(self, **wanted):
        cluster = FakePlane.create_cluster(self, **wanted)
        cluster_id = cluster.cluster_id
        first = self.held[self._first_id]
        self.change(cluster_id, created=moment(self.timeline.now), vpc_id=first.vpc_id, security_group="sg-0b")
        if cluster.source_backup_id:
            contents = deepcopy(self.true[self._first_id].contents)
            created = {"state": ClusterState.ACTIVE, "certificates": first.certificates}
            self.timeline.later(20 * HOUR, partial(self._back_up_daily, cluster_id))
        else:
            contents = ClusterOfToken([], ())
            contents.users = {hsm_id: {"admin": Stored("unactivated-admin", "")} for hsm_id in contents.hsms}
            created = {"state": ClusterState.UNINITIALIZED, "certificates": Certificates(csr=_csr())}
        members = Members(contents, self.timeline)
        for hsm_id in contents.hsms:
            members.leave(hsm_id)
        members.former_hsms.clear()
        self.true[cluster_id] = members
        self.timeline.later(MINUTE, partial(self.change, cluster_id, **created))
        return self.held[cluster_id]

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        super().initialize(cluster_id, signed_certificate, trust_anchor)
        signed = Certificates(cluster=signed_certificate)
        self.timeline.later(30, partial(self.change, cluster_id, state=ClusterState.INITIALIZED, certificates=signed))

    def delete_cluster(self, cluster_id: str) -> None:
        self.change(cluster_id, state=ClusterState.DELETE_IN_PROGRESS)
        self.timeline.later(MINUTE, partial(self.change, cluster_id, state=ClusterState.DELETED))

    def start_deletion(self, cluster_id, hsm_id):
        self.set_state(cluster_id, hsm_id, HsmState.DELETE_IN_PROGRESS)
        self.true[cluster_id].leave(hsm_id)
        self.timeline.later(MINUTE, partial(self._back_up, cluster_id))
        self.timeline.later(100, partial(self._unlist, cluster_id, hsm_id))

    def _start_creation(self, cluster_id, new_hsm):
        super()._start_creation(cluster_id, new_hsm)
        order = replace(event("CreateHsm", cluster_id, new_hsm.hsm_id), at=moment(self.timeline.now))
        self.timeline.later(4 * MINUTE, partial(self._events.append, order))

    def _back_up_daily(self, cluster_id):
        if self.held[cluster_id].hsms:
            super()._back_up_daily(cluster_id)


class ConfiguredHosts:
    """Stands in for CliConsoles. A host finds all HSMs through any valid address, and lists no key on a single HSM."""

    def __init__(self, world, contents: ClusterOfToken, gate) -> None:
        self._world = world
        self.cluster = contents
        self._gate = gate

    def names(self) -> tuple[str, ...]:
        return self._world.clients.names()

    def running_clients(self) -> dict[str, Client]:
        """A host belongs to the cluster of its addresses. If none is valid, it could use any HSM."""
        hosts = self._world.clients
        clusters = self._world.plane.held.values()
        all_ids = {hsm.hsm_id for cluster in clusters for hsm in cluster.active_hsms}
        clients = {}
        for host in hosts.hosts.keys() - hosts.errors.keys():
            own = [
                cluster for cluster in clusters if any(hsm.address in hosts.hosts[host] for hsm in cluster.active_hsms)
            ]
            hsm_ids = {hsm.hsm_id for cluster in own for hsm in cluster.active_hsms}
            clients[host] = Client(hsm_ids, hsm_ids or all_ids, need=2 if hosts.check else 1)
        return clients

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = ""):
        cloud = self._world.plane
        if host in self._world.clients.errors:
            raise self._world.clients.errors[host]
        addresses = self._world.clients.hosts[host]
        if config:  # that of a restore test
            addresses = tuple(hsm.address for hsm in cloud.held[cluster_id].hsms)
        contents = copy(self.cluster)
        contents.connected = set()
        for cluster in cloud.held.values():
            if any(hsm.address in addresses for hsm in cluster.active_hsms):
                contents = cloud.true[cluster.cluster_id].contents
        entry = ConfiguredCluster(
            cluster_id="", addresses=addresses, client_certificate=self._world.clients.shown.get(host, "")
        )
        console = _Console(contents, cluster_id, host, entry, needs_two_hsms=self._world.clients.check and not config)
        console.gate = self._gate
        yield console


class _Console(MemoryConsole):
    def __init__(self, contents, cluster_id: str, host: str, entry: ConfiguredCluster, *, needs_two_hsms: bool) -> None:
        super().__init__(contents, cluster_id, host)
        self._entry = entry
        self._needs_two_hsms = needs_two_hsms

    def configuration(self) -> ClientConfiguration:
        return ClientConfiguration(clusters=(self._entry,))

    def hsms(self):
        if not self._cluster.reached():
            raise Unreachable(f"cloudhsm-cli on {self.host}", "it connects to no HSM")
        return super().hsms()

    @contextmanager
    def login(self, login, role, factor=None):
        with super().login(login, role, factor) as session:
            if self._needs_two_hsms and len(self.hsms()) == 1:
                session.keys = _refuse_listing
            yield session


def _refuse_listing(*_, **__):
    raise Conflict("key list", "cloudhsm-cli is connected to one HSM, and its key availability check needs two HSMs")
