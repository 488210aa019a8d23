"""A world in which backups can be restored, with what the user guide says about a restored cluster.

It has a security group of its own, a client must be configured for it, one HSM is too few for the key availability
check, and deleting an HSM makes a backup.
"""

from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace

from support.access.approval_files import write_key
from support.command_run import hsmctl
from support.host.memory_clients import MemoryClients, MemoryConsole, MemoryConsoles
from support.world import CLUSTER, HSMS, NOW, FakePlane, MemoryJournal, World, three_hsms

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Unreachable
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.client_check import ClientConfiguration, ConfiguredCluster
from hsmctl.host.rules.reported import ReportedKey

BACKUP = "backup-q2w3e4r5t6y"
TEMPORARY = "cluster-new00000001"
CONFIRM = ("--confirm", CLUSTER[-6:])


def reported(number, **changes):
    """An AES key as cloudhsm-cli lists it."""
    key = ReportedKey(
        reference=f"0x{number:02x}",
        label=f"kek-{number}",
        key_type="aes",
        object_class="secret-key",
        check_value=f"0x{number:06x}",
        coverage="full",
        attributes={"extractable": False},
    )
    return replace(key, **changes)


class Crash(BaseException):
    """The process is gone."""


class CrashingJournal(MemoryJournal):
    """Crashes before or after a record: each has two moments."""

    moments_left = -1

    def append(self, kind, fields):
        self._moment()
        super().append(kind, fields)
        self._moment()

    def _moment(self):
        self.moments_left -= 1
        if not self.moments_left:
            raise Crash


class RestoringPlane(FakePlane):
    bought = 0
    """Clusters and HSMs."""
    refusals = ()
    """Errors of the next calls of DeleteHsm."""

    def create_cluster(self, **options):
        self.bought += 1
        return super().create_cluster(**options)

    def create_hsm(self, cluster_id, zone, address=None):
        self.bought += 1
        return super().create_hsm(cluster_id, zone, address)

    def delete_hsm(self, cluster_id, hsm_id):
        if self.refusals:
            error, *self.refusals = self.refusals
            raise error
        super().delete_hsm(cluster_id, hsm_id)
        made = Backup(backup_id=f"backup-{hsm_id}", state=BackupState.READY, cluster_id=cluster_id, created=NOW)
        self.backup_list = (*self.backup_list, made)

    def delete_cluster(self, cluster_id):
        if self.held[cluster_id].hsms:
            raise CloudHsmRefusal("cloudhsm:DeleteCluster refused", "it has HSMs")
        super().delete_cluster(cluster_id)


class ClientsWithIds(MemoryClients):
    """Hosts that are configured by cluster ids."""

    ids = (CLUSTER,)

    def inspect(self, host):
        state = super().inspect(host)
        entries = tuple(ConfiguredCluster(cluster_id=name, addresses=self.hosts[host]) for name in self.ids)
        cli = replace(state.components[0], configuration=ClientConfiguration(clusters=entries))
        return replace(state, components=(cli,))

    def configure(self, host, component, options):
        verb, _, name, *_ = options
        self.ids = (*self.ids, name) if verb == "add-cluster" else tuple(each for each in self.ids if each != name)


class RestoredConsoles(MemoryConsoles):
    def __init__(self, world):
        super().__init__(world.consoles.cluster)
        self._world = world

    @contextmanager
    def open(self, host, cluster_id, config=""):
        yield MemoryConsole(self.cluster if cluster_id == CLUSTER else self._restored(cluster_id), cluster_id, host)

    def _restored(self, cluster_id):
        world = self._world
        hsms = len(world.plane.held[cluster_id].active_hsms)
        configured = cluster_id in world.recovery.files or (cluster_id in world.clients.ids and hsms > 1)
        if not configured or cluster_id not in world.recovery.admitted or world.blocked:
            raise Unreachable("cloudhsm-cli", "HSM is disconnected")
        addresses = tuple(hsm.address for hsm in world.plane.held[cluster_id].hsms)
        if world.misled:
            return replace(self.cluster, addresses=addresses)
        return replace(world.backup, addresses=addresses, connected=set(world.backup.hsms[:hsms]))


class DrillWorld(World):
    """A cluster with five keys; `backup` is what its backup holds."""

    blocked = False
    misled = False
    """Whether cloudhsm-cli connects to the original cluster although the temporary one was asked for."""

    def __init__(self, folder):
        super().__init__(journal=CrashingJournal(), plane=RestoringPlane(three_hsms()))
        self.folder = folder
        self.consoles.cluster.keys = tuple(map(reported, range(1, 6)))
        self.backup = deepcopy(self.consoles.cluster)
        self.consoles = RestoredConsoles(self)
        self.clients = ClientsWithIds(self.clients.hosts, self.clock.now)
        self.log(self.plane.backup_list[0].created, "CN_BACKUP_BEGIN")
        self.log(NOW, "CN_LOGIN")

    def log(self, at, opcode, **subject):
        entries = self.audit.logs.setdefault(HSMS[0], [])
        entries.append(AuditEntry(at=at, sequence=len(entries), opcode=opcode, code=0, response="", **subject))

    def run(self, *words, **more):
        return hsmctl(self, *map(str, words), folder=self.folder, **more)

    def sign(self, *words, **more):
        write_key(self.folder / "key.pem")
        return self.run("recovery", "manifest", "--sign", self.folder / "key.pem", *words, **more)

    def drill(self, *words, **more):
        return self.run("backup", "drill", *CONFIRM, *words, **more)

    def open_operations(self):
        return self.run("operation", "list", "-o", "name").out.split()

    def left(self):
        """What differs from the world before a drill: clusters, backups, and configurations on hosts."""
        backups = {each.backup_id for each in self.plane.backup_list if each.state is BackupState.READY}
        there = {*self.plane.held, *backups, *self.recovery.files, *self.clients.ids}
        assert self.plane.held[CLUSTER].hsms == three_hsms().hsms
        return there ^ {CLUSTER, BACKUP}
