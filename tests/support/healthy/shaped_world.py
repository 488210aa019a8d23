"""A healthy account of any shape in memory, behind an ordinary context in a real configuration file."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from tempfile import mkdtemp

from support.aws.memory_aws import FakePlane
from support.cluster import plan_world
from support.command_run import Ran, hsmctl
from support.healthy.shapes import PASSWORD, Shape
from support.healthy.workers import WORKERS
from support.host.memory_clients import MemoryCluster, MemoryConsoles, Stored
from support.initialization import certificates
from support.net.network_cases import PORTS, near
from support.net.network_rows import REGION, allowed, group, interface
from support.net.network_world import SnapshotNetwork
from support.state.memory_history import MemoryHistory
from support.world import CLUSTER, NOW, MemoryJournal, World, aes, customer_ca, hsm, made_keys, three_hsms

from hsmctl.aws.cluster import DRILL_TAG, Backup, BackupState, Certificates, Cluster, Hsm, HsmState
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import read
from hsmctl.host.rules.mtls import MtlsEnforcement
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.token.rules.key import Key, KeyKind, KeySpec

SECOND_CLUSTER = "cluster-b2b3c4d5e6f"
USER = "crypto_user"
_ZONES = tuple(f"{REGION}{letter}" for letter in "abc")


class BackingUpPlane(FakePlane):
    """Takes a backup when an HSM is deleted, as AWS does."""

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        super().delete_hsm(cluster_id, hsm_id)
        self.take_backup(cluster_id, timedelta(seconds=-len(self.backup_list)))

    def take_backup(self, cluster_id: str, age: timedelta) -> None:
        backup_id = f"backup-{len(self.backup_list):011d}"
        self.backup_list += (
            Backup(backup_id=backup_id, state=BackupState.READY, cluster_id=cluster_id, created=NOW - age),
        )


class HostsOfClusters:
    """Client hosts of which each serves one cluster."""

    def __init__(self) -> None:
        self.served: dict[str, MemoryCluster] = {}

    def names(self) -> tuple[str, ...]:
        return tuple(self.served)

    def open(self, host: str, cluster_id: str, config: str = ""):
        return MemoryConsoles(self.served[host], host).open(host, cluster_id)


class ShapedWorld(World):
    """The world of one shape. A minute passes between two commands."""

    def __init__(self, shape: Shape, folder: Path) -> None:
        super().__init__(plane=BackingUpPlane())
        self.shape = shape
        self.folder = folder
        self.config = folder / "config.toml"
        self.plane.region = REGION
        self.plane.backup_list = ()
        self.consoles = HostsOfClusters()
        self.clients.hosts = {}
        self.clients.check = sum(shape.hsms_by_zone) > 1
        self.tokens.held = {CLUSTER: [], SECOND_CLUSTER: []}
        self.network = SnapshotNetwork(near()["snapshot"] | {"NetworkInterfaces": []})
        self._key_number = 0
        self._group = ""
        """The security group of the cluster that was added last."""
        self._settings = ['default_context = "prod"', "[context.prod]", f'region = "{REGION}"']
        if shape.has_own_user:
            self._settings.append(f'user = "{USER}"')
            self._set_password("password", PASSWORD)
        self._hosts: list[str] = []

        self._add_main_cluster()
        if shape.is_hardened:
            self._harden()
        self._add_users_and_keys()
        self._add_neighbors()
        self.config.touch(0o600)
        self.config.write_text("\n".join([*self._settings, *self._hosts, ""]))
        if shape.parked_by:
            self._park()
        self.plane.stuck = True
        if shape.stopped_host:
            error = HostDown(shape.stopped_host, "timed out")
            self.contents.down[shape.stopped_host] = self.clients.errors[shape.stopped_host] = error
        if shape.is_viewer:
            self.account.iam_error = Denied("iam:GetAccountAuthorizationDetails", "not authorized")
            self.run("config", "set", "read_only", "true")

    @property
    def cluster(self) -> Cluster:
        return self.plane.held[CLUSTER]

    @property
    def context(self) -> Context:
        return read(self.config)["prod"]

    def run(self, *words: str) -> Ran:
        """Run a command with the settings as they are now."""
        self.clock.sleep(60)
        if self.shape.is_busy:
            self._replace_newest_key()
        state = self.folder / "state"
        if not self.shape.keeps_state:
            state = Path(mkdtemp(dir=self.folder))
            self.journal = MemoryJournal()
            self.history = MemoryHistory()
        environ = {
            "HSMCTL_CONTEXT": "prod",
            "HSMCTL_CONFIG": str(self.config),
            "HSMCTL_LAB_HOME": str(self.folder / "lab"),
        }
        return hsmctl(self, *words, context=self.context, folder=state, environ=environ)

    def order_hsm(self) -> None:
        """Let an HSM join, which AWS is still creating."""
        joining = replace(hsm("hsm-joiningaaaa", _ZONES[0], None, HsmState.CREATE_IN_PROGRESS), eni_id="")
        self.plane.held[CLUSTER] = replace(self.cluster, hsms=(*self.cluster.hsms, joining))

    def _add_main_cluster(self) -> None:
        shape = self.shape
        counts = (sum(shape.hsms_by_zone),) if shape.has_one_subnet else shape.hsms_by_zone
        tags = {"Name": shape.name} if shape.name else {}
        source = "backup-sourceaaaaa" if shape.is_restored else None
        self.contents = self._add_cluster(CLUSTER, counts, shape.age, tags=tags, source_backup_id=source)
        if not shape.name:
            self._settings.append('managed_by = "terraform"')
        for name in shape.hosts:
            self._add_host(name, self.contents)
        for name in shape.hosts_without_login:
            self._add_host(name, None)
        if shape.workers:
            source = WORKERS[shape.workers](self.network.snapshot, self._group)
            self._hosts += ["[[context.prod.clients]]", 'name = "workers"', f'source = "{source}"']

    def _add_neighbors(self) -> None:
        if self.shape.second_password:
            contents = self._add_cluster(SECOND_CLUSTER, (1, 1, 1), timedelta(days=1), tags={"Name": "billing"})
            contents.each(lambda users: users.update({USER: Stored("crypto-user", self.shape.second_password)}))
            self._add_host("billing1", contents)
            self._settings += ["[context.prod.cluster.billing]", 'clients = ["billing1"]']
            self._set_password("billing-password", self.shape.second_password)
        if self.shape.has_restore_test:
            source = "backup-00000000000"
            age = timedelta(minutes=20)
            self._add_cluster("cluster-t2b3c4d5e6f", (1,), age, tags={DRILL_TAG: "d1"}, source_backup_id=source)

    def _add_cluster(self, cluster_id: str, counts: tuple[int, ...], age: timedelta, **fields) -> MemoryCluster:
        self._group = f"sg-{cluster_id[-11:]}"
        own_rule = allowed(groups=[self._group], ports=PORTS)
        self.network.snapshot["SecurityGroups"].append(group(self._group, own_rule, out=own_rule))
        hsms = tuple(self._new_hsm(zone) for zone, count in enumerate(counts) for _ in range(count))
        self.plane.held[cluster_id] = replace(
            three_hsms(),
            cluster_id=cluster_id,
            region=REGION,
            vpc_id="vpc-h",
            security_group=self._group,
            subnets={_ZONES[zone]: f"sn-h{zone + 1}" for zone in range(len(counts))},
            hsms=hsms,
            created=NOW - age,
            certificates=Certificates(cluster=customer_ca()),
            **fields,
        )
        if not fields.get("source_backup_id"):
            self.plane.take_backup(cluster_id, min(age, timedelta(hours=4)))
        self.estate.keys |= {member.hsm_id: [0.0] * 20 for member in hsms}
        return MemoryCluster([member.hsm_id for member in hsms], tuple(member.address for member in hsms))

    def _new_hsm(self, zone: int) -> Hsm:
        subnet = f"sn-h{zone + 1}"
        eni_id, address = self._add_interface(subnet, f"10.0.{zone + 1}", self._group)
        return replace(hsm(f"hsm-{eni_id[-11:]}", _ZONES[zone], address), eni_id=eni_id, subnet_id=subnet)

    def _add_interface(self, subnet: str, prefix: str, *groups: str) -> tuple[str, str]:
        interfaces = self.network.snapshot["NetworkInterfaces"]
        eni_id = f"eni-{len(interfaces):017d}"
        address = f"{prefix}.{10 + len(interfaces)}"
        interfaces.append(interface(eni_id, subnet, address, *groups))
        return eni_id, address

    def _add_host(self, name: str, contents: MemoryCluster | None) -> None:
        eni_id, _ = self._add_interface("sn-app", "10.0.11", "sg-app", self._group)
        self._hosts += ["[[context.prod.clients]]", f'name = "{name}"', f'source = "{eni_id}"']
        if contents is None:
            return
        if name != "local":
            self._hosts.append(f'host = "{name}"')
        self.consoles.served[name] = contents
        self.clients.hosts[name] = contents.addresses
        self.clients.versions[name] = "5.18.1"

    def _set_password(self, file_name: str, password: str) -> None:
        file = self.folder / file_name
        file.touch(0o600)
        file.write_text(password)
        self._settings.append(f'password = {{ file = "{file}" }}')

    def _harden(self) -> None:
        contents = self.contents
        for users in contents.users.values():
            users.update(dict.fromkeys(("admin", "alice", "bob"), replace(users["admin"], mfa=True, quorum=True)))
        contents.values = dict.fromkeys(contents.values, 2)
        authority = certificates.root("clients", NOW)
        contents.anchors["0x01"] = (authority.pem, set(contents.hsms))
        contents.enforced = MtlsEnforcement.CLUSTER
        contents.client_certificate = "/client.pem"
        for host in self.shape.hosts:
            self.clients.shown[host] = contents.client_certificate
            self.clients.certificates[host] = authority.below(host, NOW, ca=False).pem

    def _add_users_and_keys(self) -> None:
        shape = self.shape
        if not shape.has_own_user:
            self.contents.each(lambda users: users.pop(USER))
        if shape.has_keys:
            wrapping_key = aes("db-kek")
            if shape.is_hardened:
                wrapping_key = replace(wrapping_key, attributes=wrapping_key.attributes | {"trusted"})
            self._add_key(wrapping_key)
            self._add_key(aes("session-kek"))
        if shape.has_key_store:
            self.estate.stores = (plan_world.STORE,)
            self._add_user("kmsuser")
            self._add_key(aes("kms-key"), "kmsuser")
        if shape.has_other_team:
            self._add_user("payments")
            self._add_key(aes("pin-kek"), "payments")
        if shape.has_idle_user:
            self._add_user("reporting")
        if shape.has_mfa_user:
            self._add_user("signer", has_mfa=True)
            self._add_key(aes("release-kek"), "signer")
        if shape.has_key_pairs:
            self._add_pair(b"tls", b"tls")
            self._add_pair(b"ca-private", b"ca-public")
        if shape.has_imported_key:
            self._add_key(aes("imported"), is_local=False)
        count = len(self.contents.keys) + (8 if shape.has_certificates else 0)
        minutes = min(20, shape.age // timedelta(minutes=2))
        for position, hsm_id in enumerate(self.contents.hsms):
            # Each HSM of a busy cluster is counted at another moment.
            extra_keys = [(minute + position) % 3 if shape.is_busy else 0 for minute in range(minutes)]
            self.estate.keys[hsm_id] = [float(count + extra) for extra in extra_keys]

    def _add_user(self, name: str, *, has_mfa: bool = False) -> None:
        self.contents.each(lambda users: users.update({name: Stored("crypto-user", "not shared", mfa=has_mfa)}))

    def _add_pair(self, private_label: bytes, public_label: bytes) -> None:
        private, public = made_keys(KeySpec(kind=KeyKind.RSA, size="3072", label=private_label, key_id=private_label))
        self._add_key(private)
        self._add_key(replace(public, identity=public.identity._replace(label=public_label)))

    def _add_key(self, key: Key, owner: str = USER, *, is_local: bool = True) -> None:
        if is_local:
            key = replace(key, attributes=key.attributes | {"local"})
        self._key_number += 1
        object_class, key_id, label = key.identity
        report = ReportedKey(
            reference=f"0x{self._key_number:016x}",
            label=label.decode(),
            key_type=key.key_type.lower(),
            object_class=object_class,
            check_value=f"0x{key.material.digest.hex()}",
            coverage="full",
            owners={owner: "full"},
            use_quorum=0,
            attributes={"id": f"0x{key_id.hex()}", **dict.fromkeys(key.attributes, True)},
        )
        self.contents.keys += (report,)
        if owner == USER:
            self.tokens.held[CLUSTER].append(key)

    def _replace_newest_key(self) -> None:
        token = self.tokens.held[CLUSTER]
        token[:] = [key for key in token if key.identity.label != b"session-kek"]
        self.contents.keys = tuple(key for key in self.contents.keys if key.label != "session-kek")
        self._add_key(aes("session-kek"))

    def _park(self) -> None:
        """Delete the HSMs. Only the last deletion matters to the journal."""
        *others, last = self.cluster.hsms
        for member in others:
            self.plane.delete_hsm(CLUSTER, member.hsm_id)
        if self.shape.parked_by == "hsmctl":
            self.contents.connected = {last.hsm_id}
            waivers = ("--allow-outage", "night", "--allow-single-az", "night")
            ran = self.run("cluster", "scale", CLUSTER, "--to", "0", *waivers, "--confirm", CLUSTER[-6:])
            assert ran.code == 0, ran.out + ran.err
        else:
            self.plane.delete_hsm(CLUSTER, last.hsm_id)
        self.contents.connected = set()
        self.tokens.errors[CLUSTER] = Unreachable(CLUSTER, "no HSM answers")
