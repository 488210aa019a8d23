"""The model with client hosts that can be wrong by themselves, and with machines that each lack something else."""

import shutil
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache

from cryptography.hazmat.primitives.asymmetric import ec
from support.aws.memory_secrets import MemorySecrets
from support.host.memory_clients import ADMIN_PASSWORD, MemoryClients
from support.initialization import certificates
from support.model.client_hosts import ClientHosts
from support.model.harm import Client
from support.model.machine import Machine
from support.model.timeline import MachineClock
from support.model.true_cluster import UNLISTED_OWNER, USERS, TrueCluster
from support.model.walk import Setting, walking
from support.sample_cluster import NOW

from hsmctl.aws.cluster import Certificates
from hsmctl.base.errors import Conflict, Denied, DeviceError, Unreachable
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.host.io.cli_answers import UnknownFormat
from hsmctl.host.rules.client_check import Component, TlsPair
from hsmctl.host.rules.skipped_hosts import HostDown

FIRST_HOST = "orders-host"
SECOND_HOST = "orders-spare"
LOCAL = "local"
_TWENTY_YEARS = (-30, 7300)
_CERTIFICATE = "/client.crt"
_WRONG_PAIR = TlsPair("/app.crt", "/app.key")


@cache
def _authority(name):
    return certificates.root(name, NOW, days=_TWENTY_YEARS)


@cache
def _cluster_certificate():
    return _authority("customer").sign(certificates.csr(ec.generate_private_key(ec.SECP256R1())), NOW, _TWENTY_YEARS)


@cache
def _client_certificate():
    return _authority("clients").sign(certificates.csr(ec.generate_private_key(ec.SECP256R1())), NOW, _TWENTY_YEARS)


@dataclass
class TrueHost:
    cluster: TrueCluster
    addresses: tuple[str, ...]
    faults: set[str] = field(default_factory=set)
    """Any of `wrong CA`, `library`, `no library`, `no route`, `one route`, `silent`, `broken cli`, `unknown cli`,
    `refused by TLS`, `no discovery`, and those in `_library_of`."""
    library_addresses: tuple[str, ...] | None = None
    """None if the library has those of cloudhsm-cli."""
    is_blocked: Callable[[str], bool] = lambda hsm_id: False
    """Whether a firewall that EC2 does not show keeps it from an HSM."""

    @property
    def ca(self):
        return _authority("another" if "wrong CA" in self.faults else "customer").pem

    @property
    def open_ids(self):
        """The HSMs to which it gets a TCP connection."""
        if "no route" in self.faults:
            return []
        routed_ids = self.cluster.reached[: -1 if "one route" in self.faults else None]
        return [hsm_id for hsm_id in routed_ids if not self.is_blocked(hsm_id)]


class Team:
    """`orders` has two client hosts, and `billing`, which may be parked, one. Passwords are in Secrets Manager."""

    def __init__(self, walk, setting):
        self.cloud = walk.cloud
        self.bucket = walk.bucket
        self.setting = setting
        self.folder = walk.machines[0].folder.parent
        self.orders, self.billing = walk.clusters
        self.enforcement = ""
        """What the HSMs answer about mutual TLS, for which every host has a certificate; empty without it."""
        self.secrets = MemorySecrets()
        self.secrets.secrets = {f"hsm/{user}": {"AWSCURRENT": ADMIN_PASSWORD} for user in ("admin", *USERS)}
        clusters = {FIRST_HOST: self.orders, SECOND_HOST: self.orders, self.billing.host: self.billing}
        self.hosts = {name: self.new_host(cluster) for name, cluster in clusters.items()}
        self.cloud.harms.read_clients = self._running_clients
        self.ca_file = self.folder / "ca.pem"
        self.ca_file.write_text(_authority("customer").pem)
        signed = Certificates(cluster=_cluster_certificate())
        for cluster_id, cluster in self.cloud.held.items():
            self.cloud.held[cluster_id] = replace(cluster, certificates=signed)

    @property
    def has_old_password(self):
        return self.secrets.secrets[f"hsm/{USERS[0]}"]["AWSCURRENT"] != ADMIN_PASSWORD

    def store_password(self, *, is_old):
        """Store the first crypto user's right password, or one that was not stored before."""
        old_password = f"old-{self.cloud.timeline.now:.0f}"
        self.secrets.secrets[f"hsm/{USERS[0]}"]["AWSCURRENT"] = old_password if is_old else ADMIN_PASSWORD

    def new_host(self, cluster):
        return TrueHost(cluster, self.addresses(cluster, cluster.hsms))

    def addresses(self, cluster, hsm_ids):
        return tuple(hsm.address for hsm in self.cloud.held[cluster.cluster_id].hsms if hsm.hsm_id in hsm_ids)

    def reached_from(self, host, addresses=None):
        """A client learns of all HSMs from the first that it reaches. By default, the client is cloudhsm-cli."""
        addresses = host.addresses if addresses is None else addresses
        known_ids = [hsm_id for hsm_id in host.open_ids if {*self.addresses(host.cluster, [hsm_id])} & {*addresses}]
        if not known_ids or host.faults & {"wrong CA", "refused by TLS"}:
            return []
        return known_ids if "no discovery" in host.faults else host.open_ids

    def _running_clients(self):
        return {
            name: Client(
                self.reached_from(host, host.library_addresses),
                self.reached_from(host, self.addresses(host.cluster, host.cluster.hsms)),
                need=1 if "no availability check" in host.faults else 2,
            )
            for name, host in self.hosts.items()
            if "silent" not in host.faults
        }


class Member(Machine):
    """A machine of the team. With `is_client`, it is itself the only host of `orders` that its settings name."""

    def __init__(self, team, name, *, is_client=False):
        cloud = team.cloud
        super().__init__(team.folder / name, cloud, team.bucket, MachineClock(cloud.timeline), USERS, team.setting)
        self.team = team
        self.lacks = set()
        """Any of `SSH key`, `VPN`, `IAM role`, `right to read` and `the library's files`."""
        self.typed = ADMIN_PASSWORD
        self.hosts = dict(team.hosts)
        if is_client:
            self.hosts = {LOCAL: team.new_host(team.orders), team.billing.host: team.hosts[team.billing.host]}
        self.consoles = _Consoles(self)
        self.clients = _Clients(self)
        self.clients.configure = cloud.harms.watched_configuration(self.clients.configure)
        self.tokens.load = self._start_library
        self.aws.client = lambda *_: team.secrets
        self.context = self._team_context()

    def reach(self, name):
        """Return a host, or fail as SSH would."""
        host = self.hosts[name]
        if name != LOCAL and ("silent" in host.faults or "VPN" in self.lacks):
            raise HostDown(f"cannot connect to {name}", "timed out")
        if name != LOCAL and "SSH key" in self.lacks:
            raise Denied(f"{name} refused the login", "no key was accepted")
        return host

    def keep_password(self, password):
        """Read the first crypto user's password from a file of this machine."""
        file = self.team.folder / f"{self.name}.password"
        file.touch(mode=0o600)
        file.write_text(password)
        self.context = replace(self.context, password=Source(SourceKind.FILE, (str(file),)))
        return file

    def type_password(self, password):
        self.typed = password
        self.context = replace(self.context, password=Source(SourceKind.PROMPT))

    def regain_access(self):
        self.lacks.clear()
        self.context = self._team_context()

    def lose_state(self):
        shutil.rmtree(self.folder)
        self.folder.mkdir(mode=0o700)

    def hsmctl(self, context=None, **options):
        return super().hsmctl(context, **{"ask": lambda _: Secret(self.typed), **options})

    def connects(self, host, hsm_id):
        return hsm_id in host.open_ids

    def stand_in(self, connection):
        super().stand_in(connection)
        if "IAM role" in self.lacks:
            connection.outside[AwsMetrics] = _DeniedMetrics()

    def _follow_cloud(self):
        """Nobody keeps the hosts up to date."""

    def _start_library(self, replica, deadline):
        host = self.reach(replica.name)
        if "library" in host.faults or not self.team.reached_from(host):
            raise DeviceError(replica.name, "C_Initialize: CKR_GENERAL_ERROR")

    def _team_context(self):
        places = {user: Source(SourceKind.SECRETS_MANAGER, (f"hsm/{user}",)) for user in ("admin", *USERS)}
        sections = {
            cluster.cluster_id: ClusterEntry(
                clients=tuple(name for name, host in self.hosts.items() if host.cluster is cluster),
                **({"min_hsms": 0, "min_azs": 2} if cluster is self.team.billing else {}),
            )
            for cluster in self.plane.true.values()
        }
        return replace(
            self.context,
            clients=tuple(ClientEntry(name=name, host="" if name == LOCAL else name) for name in self.hosts),
            cluster=sections,
            customer_ca=self.team.ca_file,
            password=places.pop(USERS[0]),
            passwords=places,
            count_only_users=(UNLISTED_OWNER,) if self.team.setting.has_unlisted_owner else (),
        )


class _DeniedMetrics:
    def __getattr__(self, name):
        def refuse(*_, **__):
            raise Denied("cloudwatch:GetMetricData", "not authorized")

        return refuse


class _Consoles(ClientHosts):
    def __init__(self, member):
        usual = member.consoles
        super().__init__(usual.cloud, usual.clock, usual.breaker, reads_each_hsm=usual.reads_each_hsm)
        self._member = member

    def names(self):
        return tuple(self._member.hosts)

    @contextmanager
    def open(self, host, cluster_id, config=""):
        true_host = self._member.reach(host)
        hsm_ids = self._member.team.reached_from(true_host)
        console = self.console(true_host.cluster, hsm_ids or list(true_host.cluster.hsms))
        console.host = host
        console.view.addresses = true_host.addresses
        console.view.trusted_cas[host] = true_host.ca
        if enforcement := self._member.team.enforcement:
            console.view.enforced = enforcement
            console.view.client_certificate = _CERTIFICATE
            console.view.anchors = {"0x01": (_authority("clients").pem, set(console.view.hsms))}
        if not hsm_ids:
            console.hsms = console.users = _connect_to_none
        if "broken cli" in true_host.faults:
            console.hsms = console.users = _fail_to_start
            console.version = _print_no_version
        if "unknown cli" in true_host.faults:
            console.hsms = console.users = _answer_strangely
        yield console


def _connect_to_none():
    raise Unreachable("cloudhsm-cli", "Failed to initialize hsm1 context: the client cannot reach any HSM")


def _fail_to_start():
    raise Unreachable("cloudhsm-cli", "error while loading shared libraries")


def _print_no_version(**_):
    raise Conflict("cloudhsm-cli --version", "error while loading shared libraries")


def _answer_strangely():
    raise UnknownFormat("cloudhsm-cli", "its answer has an unknown format")


class _Clients(MemoryClients):
    def __init__(self, member):
        super().__init__({}, member.clock.now, retry="standard")
        self._member = member

    def names(self):
        return tuple(self._member.hosts)

    def inspect(self, host):
        true_host = self._member.reach(host)
        self.hosts[host] = true_host.addresses
        self.cluster_id = true_host.cluster.cluster_id
        self.ca = true_host.ca
        self.check = "no availability check" not in true_host.faults
        if self._member.team.enforcement:
            self.shown[host] = _CERTIFICATE
            self.certificates[host] = _client_certificate()
        state = super().inspect(host)
        cli, library = state.components
        library = _library_of(true_host, library)
        if "the library's files" in self._member.lacks:
            library = Component(name=library.name, path=library.path, problem="Permission denied")
        unusable = {_WRONG_PAIR: "/app.key is not the key of the certificate"}
        components = (cli,) if "no library" in true_host.faults else (cli, library)
        state = replace(state, components=components, unusable=unusable)
        if "right to read" in self._member.lacks:
            return replace(state, ca_files={}, unreadable=frozenset(state.ca_files))
        return state

    def configure(self, host, component, options):
        name, *values = options
        if name == "-a":
            true_host = self._member.reach(host)
            addresses = tuple(value for value in values if value[0].isdigit())
            if component == "cli" or true_host.library_addresses is None:
                true_host.addresses = addresses
            else:
                true_host.library_addresses = addresses

    def install_ca(self, host, path, certificate):
        self._member.reach(host).faults.discard("wrong CA")


def _library_of(host, sound_library):
    """Return the PKCS#11 library as a host's faults leave it."""
    (entry,) = sound_library.configuration.clusters
    entry_changes = {
        "other cluster": {"cluster_id": "cluster-zzzzzzzzzzz"},
        "port": {"ports": ("443",)},
        "relative CA": {"ca_file": "ca.pem"},
        "wrong key": {"client_certificate": _WRONG_PAIR.certificate, "client_key": _WRONG_PAIR.key},
        "no certificate": {"client_certificate": ""},
    }
    component_changes = {
        "old release": {"version": "3.4.4"},
        "damaged file": {"configuration": None, "is_damaged": True, "problem": "it is not JSON"},
        "open mode": {"mode": 0o666},
    }
    entry = replace(entry, addresses=host.library_addresses or entry.addresses)
    for fault in host.faults:
        entry = replace(entry, **entry_changes.get(fault, {}))
    configuration = replace(sound_library.configuration, clusters=(entry,))
    library = replace(sound_library, configuration=configuration, version="5.18.1")
    for fault in host.faults:
        library = replace(library, **component_changes.get(fault, {}))
    return library


@contextmanager
def working_team(seed=0, *, shares_state=True, reads_each_hsm=True, has_unlisted_owner=False, **noise):
    """`noise` are the fields of `Setting` about applications and counts."""
    setting = Setting(
        seed=seed,
        shares_state=shares_state,
        is_late=True,
        reads_each_hsm=reads_each_hsm,
        has_unlisted_owner=has_unlisted_owner,
        **noise,
    )
    with walking(setting) as walk:
        walk.cloud.before_deletion = lambda *_: None
        yield Team(walk, setting)
