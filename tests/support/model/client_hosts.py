"""cloudhsm-cli on the client host of each true cluster. It reports only on the HSMs that it is connected to."""

from contextlib import contextmanager

from support.host.memory_clients import MemoryCluster, MemoryConsole, MemorySession
from support.model.harm import Client

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Denied, PinRefused, Unreachable
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import Role, check_may_log_in, find
from hsmctl.token.rules.replica import Replica

_LOGIN_SECONDS = 1


class ClientHosts:
    """Stands in for CliConsoles on one machine. Logins pass its real breaker."""

    def __init__(self, cloud, clock, breaker, *, reads_each_hsm):
        self.cloud = cloud
        self.clock = clock
        self.breaker = breaker
        self.reads_each_hsm = reads_each_hsm
        self.refusals = []
        """The cluster and user of each login that an HSM has refused."""
        self._clusters = {cluster.host: cluster for cluster in cloud.true.values()}

    def names(self):
        return tuple(self._clusters)

    def addresses(self, host):
        members = self.cloud.held[self._clusters[host].cluster_id].hsms
        return self.cloud.configured.get(host, tuple(member.address for member in members))

    def connects(self, host):
        """A host finds all HSMs through the address of any that answers."""
        cluster = self._clusters[host]
        members = self.cloud.held[cluster.cluster_id].hsms
        return any(member.hsm_id in cluster.reached and member.address in self.addresses(host) for member in members)

    def running_clients(self):
        return {
            host: Client(cluster.reached if self.connects(host) else (), cluster.reached)
            for host, cluster in self._clusters.items()
            if "host down" not in cluster.obstacles
        }

    @contextmanager
    def open(self, host, cluster_id, config=""):
        self.cloud.call()
        cluster = self._clusters[host]
        if "host down" in cluster.obstacles or not self.connects(host):
            raise Unreachable(f"cloudhsm-cli on {host}", "no answer")
        yield self.console(cluster, cluster.reached)

    def console(self, cluster, hsm_ids):
        return _Console(self, cluster, hsm_ids)


class _Console(MemoryConsole):
    def __init__(self, hosts, cluster, hsm_ids):
        users = {hsm_id: cluster.hsms[hsm_id].users for hsm_id in hsm_ids}
        self.view = MemoryCluster(hsm_ids, hosts.addresses(cluster.host), users)
        self.view.anchors = {"0x01": ("anchor", set(hsm_ids))}
        if "anchor" in cluster.policy_faults:
            self.view.anchors = {"0x01": ("anchor", set(hsm_ids[1:]))}
        if "no anchor" in cluster.policy_faults:
            self.view.anchors = {}
        if "quorum" in cluster.policy_faults:
            self.view.disputed = {"user"}
        super().__init__(self.view, cluster.cluster_id, cluster.host)
        self.hosts = hosts
        self.true = cluster

    @contextmanager
    def login(self, login, role, factor=None):
        yield self.session(login, role)

    def session(self, login, role):
        self._check_user(login, role)
        with self.hosts.breaker.gate(Replica(name=self.host, cluster_id=self.true.cluster_id), login, float("inf")):
            if any(users[login.user].password != login.password.reveal() for users in self.view.users.values()):
                self.hosts.refusals.append((self.true.cluster_id, login.user))
                raise PinRefused(
                    f"user {login.user}",
                    "the cluster rejected the password",
                    Command("user list", cluster=SAME_CLUSTER),
                )
        self.true.log_login(self.true.hsms.keys() & {*self.view.hsms}, login.user)
        self.hosts.cloud.timeline.sleep(_LOGIN_SECONDS)
        return _Session(self, login.user)

    def isolated(self, logins):
        for login in logins:
            self._check_user(login, Role.CRYPTO_USER)
        return _IsolatedCli(self.hosts, self.true)

    def _check_user(self, login, role):
        user = find(self.users(), login.user)
        check_may_log_in(user, role)
        if user.mfa:
            raise Denied(f"user {user.name}", "it uses MFA", "--admin-key FILE")


class _Session(MemorySession):
    def __init__(self, console, user):
        super().__init__(console.view, user)
        self._true = console.true
        self._clock = console.hosts.clock

    def keys(self, only=None):
        hsm_ids = self._hsm_ids()
        shelves = [self._true.hsms[hsm_id].keys for hsm_id in hsm_ids]
        labels = {label for shelf in shelves for label, copy in shelf.items() if copy.owner == self._user}
        keys = [_reported(label, self._true.copies(label, hsm_ids).values(), len(hsm_ids)) for label in sorted(labels)]
        local_time = self._clock.monotonic() + self._clock.ahead
        self._true.seen_too_early |= {label for label in labels if self._true.made_at.get(label, 0) > local_time}
        for name, value in (only or {}).items():
            keys = [key for key in keys if {"key-reference": key.reference, **key.attributes}.get(name) == value]
        return tuple(keys), len(keys)

    def create_user(self, name, role, password, approval=None):
        lacking = [hsm_id for hsm_id in self._hsm_ids() if hsm_id not in self._true.copies(name)]
        super().create_user(name, role, password, approval)
        self._true.deleted_at.pop(name, None)
        self._true.wholly_deleted.discard(name)
        for hsm_id in lacking:
            self._true.record(hsm_id, "CN_CREATE_USER", name)

    def delete_user(self, name, role, approval=None):
        copies = self._true.copies(name, self._hsm_ids())
        self._true.delete(name, [hsm_id for hsm_id, user in copies.items() if user.role == role])

    def _hsm_ids(self):
        return [hsm_id for hsm_id in self._cluster.hsms if hsm_id in self._true.hsms]


class _IsolatedCli:
    def __init__(self, hosts, cluster):
        self._hosts = hosts
        self._true = cluster

    @contextmanager
    def open(self, name, address, deadline):
        if not self._hosts.reads_each_hsm:
            raise Denied(f"{self._true.host} does not allow Linux namespaces", "unshare failed")
        if name and name not in self._true.reached:
            raise Unreachable(
                "cloudhsm-cli", f"it did not connect to {address}", Command("net probe", cluster=SAME_CLUSTER)
            )
        yield _ReadingSession(_Console(self._hosts, self._true, [name] if name else self._true.reached))


class _ReadingSession:
    def __init__(self, console):
        self.serials = tuple(console.view.hsms)
        self.users = console.users
        self._console = console
        self._session = None

    def log_in(self, login):
        self._session = self._console.session(login, Role.CRYPTO_USER)

    def keys(self, only=None, *, verbose=True):
        keys, _ = self._session.keys(only)
        if verbose:
            return keys
        return tuple(ReportedKey(reference=key.reference, label=key.label) for key in keys)


def _reported(label, copies, connected):
    first, *_ = copies
    values = {
        "check-value": {f"0x{copy.handle:05x}{copy.is_genuine:d}" for copy in copies},
        "extractable": {copy.extractable for copy in copies},
    }
    differing = tuple(name for name, variants in values.items() if len(variants) > 1)
    attributes = {"label": label, "id": f"0x{first.handle:08x}", "key-length-bytes": 32, "token": True}
    attributes |= {name: "inconsistent" if name in differing else variants.pop() for name, variants in values.items()}
    coverage = "full" if len(copies) == connected else "inconsistent"
    return ReportedKey(
        reference=f"0x{first.handle:016x}",
        label=label,
        key_type="aes",
        object_class="secret-key",
        check_value=attributes["check-value"],
        coverage=coverage,
        owners={first.owner: coverage},
        differing=differing,
        attributes=attributes,
    )
