"""Client hosts in memory, with the users, quorum and trust anchors of each HSM, as cloudhsm-cli reads and changes them.

A host reads and changes only the HSMs in `connected`. A test removes HSMs from it or changes the `users` of one HSM;
the coverage is computed from that.
"""

import base64
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from hashlib import sha256

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, MfaRequired, PinRefused, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.base.settings.entries import CliMode
from hsmctl.host.approval import Approval, LoginGate, SigningKey
from hsmctl.host.rules.cli_session_commands import no_session
from hsmctl.host.rules.client_check import ClientConfiguration, ClientState, Component, ConfiguredCluster
from hsmctl.host.rules.mtls import Anchor, MtlsEnforcement
from hsmctl.host.rules.quorum import QuorumToken, QuorumTopic, approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmInfo, HsmUser, Role, check_may_log_in, find
from hsmctl.host.rules.wheels import HostPython
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

ADMIN_PASSWORD = "correct horse"
STOCK_PYTHON = HostPython(
    path="/usr/bin/python3", version="3.9.23", abi="cpython-3.9", machine="x86_64", has_library=True
)


@dataclass(frozen=True)
class Stored:
    """One user on one HSM."""

    role: str
    password: str
    failures: int = 0
    mfa: bool = False
    quorum: bool = False


@dataclass
class MemoryCluster:
    """The state that all client hosts share."""

    has_interactive_mode = True
    has_terminal = True

    hsms: Sequence[str]
    addresses: tuple[str, ...]
    users: dict[str, dict[str, Stored]] = field(default_factory=dict)
    """Users by HSM, then by name."""
    connected: set[str] = field(default_factory=set)
    values: dict[str, int] = field(default_factory=lambda: {"user": 1, "quorum": 1, "cluster": 1})
    """The quorum values as CloudHSM has them: 1 is off."""
    disputed: set[str] = field(default_factory=set)
    """The services for which HSMs have different quorum values."""
    tokens: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The user and service of each open token."""
    signatures: dict[bytes, bytes] = field(default_factory=dict)
    """What `crypto sign` answers, by its data."""
    made: int = 0
    """How many tokens were created."""
    trusted_cas: dict[str, str] = field(default_factory=dict)
    """The CA file of cloudhsm-cli by host, in PEM."""
    lists_tokens: bool = True
    mfa_registers: bool = False
    """Whether enabling MFA registers the user as an approver, as AWS's guide says, or ends a registration."""
    one_token: bool = False
    """Whether a service can have only one open token, whoever created it; the documentation has both readings."""
    anchors: dict[str, tuple[str, set[str]]] = field(default_factory=dict)
    """PEM and HSMs of each trust anchor, by reference."""
    enforced: MtlsEnforcement = MtlsEnforcement.NONE
    keys: tuple[ReportedKey, ...] = ()
    admin_lists_keys: bool = True
    """Whether an admin lists the keys of every user, or none; the documentation does not say."""
    attempts: list[str] = field(default_factory=list)
    """The user of every login attempt."""
    cut_after: int | None = None
    """The connection is lost after this many changes of an HSM."""
    client_certificate: str = ""
    """The path of the client certificate in every host's configuration."""
    down: dict[str, HsmctlError] = field(default_factory=dict)
    """The errors of client hosts that fail."""
    further_hsms: Callable[[], Sequence[str]] = field(default=tuple)
    """Other HSMs that a host is connected to, and that hold the same."""
    gate: LoginGate = field(default=lambda *_: nullcontext())
    """Stands around each login, as hsmctl's guard against refused passwords does on a real host."""

    def __post_init__(self) -> None:
        admin = Stored("admin", ADMIN_PASSWORD)
        app = Stored("internal(APPLIANCE_USER)", "")
        ops = Stored("crypto-user", ADMIN_PASSWORD)
        self.users = self.users or {hsm: {"admin": admin, "app_user": app, "crypto_user": ops} for hsm in self.hsms}
        self.connected = self.connected or set(self.hsms)

    def ask_new_password(self, *lines: str) -> None:
        if not self.has_terminal:
            raise no_session("app1", (), lines, is_setting=False)

    def reached(self) -> list[str]:
        return [hsm for hsm in self.hsms if hsm in self.connected]

    def each(self, change: object) -> None:
        """Change every connected HSM, one after the other."""
        for hsm in self.reached():
            if self.cut_after == 0:
                raise Unreachable("user create", "the connection closed before the result arrived", "look first")
            if self.cut_after is not None:
                self.cut_after -= 1
            change(self.users[hsm])  # type: ignore[operator]

    def listing(self) -> tuple[HsmUser, ...]:
        names = dict.fromkeys(name for hsm in self.reached() for name in self.users[hsm])
        return tuple(self._user(name) for name in names)

    def listed_tokens(self) -> Sequence[QuorumToken] | None:
        """The open tokens; None if the cluster refuses to list them."""
        if not self.lists_tokens:
            return None
        return [
            QuorumToken(user=user, service=service, required=self.values[service], approvals=0, seconds=600)
            for user, service in self.tokens.values()
        ]

    def _user(self, name: str) -> HsmUser:
        held = [self.users[hsm].get(name) for hsm in self.reached()]
        there = [each for each in held if each is not None]
        return HsmUser(
            name=name,
            role=_word({each.role for each in there}),
            locked=_word({str(each.failures >= 5).lower() for each in there}),
            mfa=_status({each.mfa for each in there}),
            quorum=_status({each.quorum for each in there}),
            coverage="full" if len(there) == len(held) else "inconsistent",
        )


def _word(words: set[str]) -> str:
    return words.pop() if len(words) == 1 else "inconsistent"


def _status(flags: set[bool]) -> str:
    return "" if flags == {False} else "enabled" if flags == {True} else "inconsistent"


class MemorySession:
    """A logged-in session."""

    def __init__(self, cluster: MemoryCluster, user: str) -> None:
        self._cluster = cluster
        self._user = user

    def hsms(self) -> tuple[HsmInfo, ...]:
        return tuple(HsmInfo(serial=hsm) for hsm in (*self._cluster.reached(), *self._cluster.further_hsms()))

    def known_hsms(self) -> tuple[HsmInfo, ...]:
        return self.hsms()

    def check_logged_in(self, role: Role) -> bool:
        """The login has compared the password on every HSM."""
        return True

    def create_user(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.USER, approval)
        self._cluster.ask_new_password(
            f"login --username {self._user} --role admin", f"user create --username {name} --role {role}"
        )
        self._cluster.each(lambda users: users.setdefault(name, Stored(role, password.reveal())))

    def delete_user(self, name: str, role: str, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.USER, approval)
        self._cluster.each(lambda users: users.pop(name, None) if name in users and users[name].role == role else None)

    def change_password(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.USER, approval)

        def change(users: dict[str, Stored]) -> None:
            if name in users:
                users[name] = replace(users[name], password=password.reveal(), failures=0, quorum=False)

        self._cluster.each(change)

    def register_mfa(
        self,
        name: str,
        role: Role,
        password: Secret,
        factor: SigningKey,
        approval: Approval | None = None,
        *,
        change_quorum: bool = False,
    ) -> None:
        self._approved(QuorumTopic.USER, approval)
        assert factor.sign(sha256(b"mfa").digest())
        changed = {"password": password.reveal(), "mfa": True, "quorum": self._cluster.mfa_registers, "failures": 0}
        self._cluster.each(lambda users: users.update({name: replace(users[name], **changed)}))

    def deregister_mfa(self, name: str, role: Role, password: Secret, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.USER, approval)
        changed = {"password": password.reveal(), "mfa": False, "quorum": False, "failures": 0}
        self._cluster.each(lambda users: users.update({name: replace(users[name], **changed)}))

    def register_approver(self, factor: SigningKey) -> None:
        assert factor.sign(sha256(b"registration").digest())
        self._cluster.each(lambda users: users.update({self._user: replace(users[self._user], quorum=True)}))

    def keeps_tokens(self) -> bool:
        return self._cluster.has_interactive_mode

    def new_token(self, service: str, reference: str = "") -> Approval:
        one = (self._user, service) in self._cluster.tokens.values()
        if one or (self._cluster.one_token and service in {each for _, each in self._cluster.tokens.values()}):
            raise Conflict("cloudhsm-cli", "a token of this service is active", "delete it first")
        self._cluster.made += 1
        token = base64.b64encode(sha256(f"{service} {self._cluster.made}".encode()).digest()).decode()
        self._cluster.tokens[token] = (self._user, service)
        return {"version": "2.0", "service": service, "approval_data": "ZGF0YQ==", "token": token, "signatures": []}

    def set_quorum_value(self, service: QuorumTopic, value: int, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.QUORUM, approval)
        self._cluster.values[service] = max(value, 1)

    def tokens(self) -> Sequence[QuorumToken] | None:
        return self._cluster.listed_tokens()

    def delete_tokens(self, *, everybody: bool) -> None:
        kept = {} if everybody else {k: v for k, v in self._cluster.tokens.items() if v[0] != self._user}
        self._cluster.tokens = kept

    def register_anchor(self, certificate: str, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.CLUSTER, approval)
        known = next((ref for ref, (pem, _) in self._cluster.anchors.items() if pem == certificate), None)
        reference = known or f"0x{len(self._cluster.anchors) + 1:02x}"
        self._cluster.anchors[reference] = (certificate, set(self._cluster.reached()))

    def deregister_anchor(self, reference: str, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.CLUSTER, approval)
        del self._cluster.anchors[reference]

    def enforcement(self) -> str:
        return self._cluster.enforced

    def set_enforcement(self, level: MtlsEnforcement, approval: Approval | None = None) -> None:
        self._approved(QuorumTopic.CLUSTER, approval)
        self._cluster.enforced = level

    def keys(
        self, only: Mapping[str, str] | None = None, *, verbose: bool = True
    ) -> tuple[tuple[ReportedKey, ...], int | None]:
        wanted = (only or {}).items()
        visible = filter(self._sees, self._cluster.keys)
        listed = ((key, {"key-reference": key.reference, **key.attributes}) for key in visible)
        found = tuple(key for key, values in listed if all(values.get(k) == v for k, v in wanted))
        return found, len(found)

    def do_pages_continue(self) -> bool:
        return True

    def count_keys(self) -> int:
        return len(self.keys()[0])

    def _sees(self, key: ReportedKey) -> bool:
        """A key whose owner is no user of the cluster belongs to whoever asks."""
        if self._user == "admin":
            return self._cluster.admin_lists_keys
        has_owner = any(owner in users for owner in key.owners for users in self._cluster.users.values())
        return not has_owner or key.object_class == "public-key" or self._user in (*key.owners, *key.shared)

    def reference_pem(self, reference: str) -> str:
        return f"a reference to {reference}\n"

    def set_attribute(self, reference: str, name: str, value: str, approval: Approval | None = None) -> None:
        kept = {"true": True, "false": False}.get(value, value)

        def changed(key: ReportedKey) -> ReportedKey:
            differing = tuple(each for each in key.differing if each != name)
            label = value if name == "label" else key.label
            return replace(key, attributes={**key.attributes, name: kept}, differing=differing, label=label)

        self._change_key(reference, changed, approval)

    def sign(self, words: Sequence[str], reference: str, data: bytes, approval: Approval | None) -> bytes:
        return self._cluster.signatures[data]

    def delete_key(self, reference: str) -> None:
        self._cluster.keys = tuple(key for key in self._cluster.keys if key.reference != reference)

    def share_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        self._change_key(reference, lambda key: replace(key, shared={**key.shared, user: "full"}), approval)

    def unshare_key(self, reference: str, user: str, approval: Approval | None = None) -> None:
        def changed(key: ReportedKey) -> ReportedKey:
            return replace(key, shared={name: said for name, said in key.shared.items() if name != user})

        self._change_key(reference, changed, approval)

    def _change_key(
        self, reference: str, change: Callable[[ReportedKey], ReportedKey], approval: Approval | None
    ) -> None:
        key = next(key for key in self._cluster.keys if key.reference == reference)
        if key.manage_quorum and approval is None:
            raise Denied("key set-attribute", "Quorum approval is required for this operation", "--bundle FILE")
        self._cluster.keys = tuple(change(each) if each is key else each for each in self._cluster.keys)

    def _approved(self, service: QuorumTopic, approval: Approval | None) -> None:
        """Refuse a change without enough approvals. A token is valid once."""
        needed = approvals(self._cluster.values[service])
        if not needed:
            return
        if approval is None:
            raise Denied("cloudhsm-cli", "Quorum approval is required for this operation", "--bundle FILE")
        signers = {each["username"] for each in approval["signatures"]}
        able = {user.name for user in self._cluster.listing() if user.approves}
        if self._cluster.tokens.pop(approval["token"], None) is None or len(signers & able) < needed:
            raise Denied("cloudhsm-cli", "Quorum Failed", "--bundle FILE")


class MemoryConsole:
    """cloudhsm-cli on one host."""

    def __init__(self, cluster: MemoryCluster, cluster_id: str, host: str) -> None:
        self._cluster = cluster
        self._cluster_id = cluster_id
        self.host = host
        self.gate = cluster.gate

    @property
    def mode(self) -> CliMode:
        return CliMode.INTERACTIVE if self._cluster.has_interactive_mode else CliMode.SINGLE

    def require_session(self, lines: Sequence[str]) -> None:
        if not self._cluster.has_interactive_mode:
            raise no_session(self.host, (), lines, is_setting=False)

    def version(self, *, in_terminal: bool = True) -> str:
        if in_terminal and not self._cluster.has_terminal:
            raise Unreachable(self.host, "no terminal")
        return "5.18.0"

    def hsms(self) -> tuple[HsmInfo, ...]:
        return tuple(HsmInfo(serial=hsm) for hsm in (*self._cluster.reached(), *self._cluster.further_hsms()))

    def users(self) -> tuple[HsmUser, ...]:
        return self._cluster.listing()

    def anchors(self) -> tuple[Anchor, ...]:
        reached = set(self._cluster.reached())
        return tuple(
            Anchor(reference=ref, certificate=pem, coverage="full" if reached <= held else "inconsistent")
            for ref, (pem, held) in self._cluster.anchors.items()
        )

    def quorum(self) -> tuple[Mapping[str, int | None], Sequence[QuorumToken] | None]:
        disputed = self._cluster.disputed
        values = {name: None if name in disputed else approvals(value) for name, value in self._cluster.values.items()}
        return values, self._cluster.listed_tokens()

    def configuration(self) -> ClientConfiguration:
        entry = ConfiguredCluster(
            cluster_id=self._cluster_id,
            addresses=self._cluster.addresses,
            client_certificate=self._cluster.client_certificate,
        )
        return ClientConfiguration(clusters=(entry,))

    def configuration_text(self) -> str:
        return '{"clusters": []}'

    def trusted_ca(self) -> str:
        return self._cluster.trusted_cas.get(self.host, "")

    def isolated(self, logins: Sequence[Login]) -> None:
        raise Denied(f"{self.host} does not allow Linux namespaces", "it is in memory")

    def activate(self, password: Secret) -> None:
        if all(user.role != "unactivated-admin" for user in self.users()):
            raise Conflict(
                f"{self._cluster_id} is already activated",
                "its admin has a password",
                Command("user list", cluster=SAME_CLUSTER),
            )
        self._cluster.ask_new_password("cluster activate")
        self._cluster.each(lambda users: users.update(admin=Stored("admin", password.reveal())))

    @contextmanager
    def login(self, login: Login, role: Role, factor: SigningKey | None = None) -> Iterator[MemorySession]:
        user = find(self.users(), login.user)
        check_may_log_in(user, role)
        if user.mfa and factor is None:
            raise MfaRequired(f"user {user.name}", "it has a second factor")
        with self.gate(Replica(name=self.host, cluster_id=self._cluster_id), login, float("inf")):
            self._cluster.attempts.append(login.user)
            for hsm in self._cluster.reached():
                held = self._cluster.users[hsm]
                if held[login.user].password != login.password.reveal():
                    held[login.user] = replace(held[login.user], failures=held[login.user].failures + 1)
                    raise PinRefused(
                        f"user {login.user}",
                        "the cluster rejected the password",
                        Command("user list", cluster=SAME_CLUSTER),
                    )
        yield MemorySession(self._cluster, login.user)
        self._cluster.tokens = {k: v for k, v in self._cluster.tokens.items() if v[0] != login.user}


class MemoryConsoles:
    """The client hosts of a context."""

    def __init__(self, cluster: MemoryCluster, *hosts: str) -> None:
        self.cluster = cluster
        self._hosts = hosts or ("app1",)

    def names(self) -> tuple[str, ...]:
        return self._hosts

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = "") -> Iterator[MemoryConsole]:
        if host not in self._hosts:
            raise Conflict(f"no client {host}", f"the context has {', '.join(self._hosts)}", "name one of them")
        if host in self.cluster.down:
            raise self.cluster.down[host]
        yield MemoryConsole(self.cluster, cluster_id, host)


class PointedConsoles(MemoryConsoles):
    """Client hosts that are configured with these addresses, by name."""

    def __init__(self, cluster: MemoryCluster, **addresses: tuple[str, ...]) -> None:
        super().__init__(cluster, *addresses)
        self.addresses = addresses

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = "") -> Iterator[MemoryConsole]:
        with super().open(host, cluster_id):
            yield MemoryConsole(replace(self.cluster, addresses=self.addresses[host]), cluster_id, host)


class HangingConsoles(MemoryConsoles):
    """Client hosts that do not answer before `released` is set."""

    def __init__(self, cluster: MemoryCluster, released: threading.Event) -> None:
        super().__init__(cluster)
        self._released = released

    @contextmanager
    def open(self, host: str, cluster_id: str, config: str = "") -> Iterator[MemoryConsole]:
        self._released.wait(20)
        with super().open(host, cluster_id) as console:
            yield console


@dataclass
class MemoryClients:
    """Client hosts whose components are configured by addresses."""

    hosts: dict[str, tuple[str, ...]]
    """The configured addresses by host."""
    now: Callable[[], datetime]
    ca: str = ""
    """The CA file of every host, in PEM."""
    certificates: dict[str, str] = field(default_factory=dict)
    """The client certificate of each host, in PEM."""
    files: dict[str, str] = field(default_factory=dict)
    """Other certificates that every host has, by path."""
    errors: dict[str, HsmctlError] = field(default_factory=dict)
    check: bool = True
    mode: int = 0o600
    retry: str = ""
    cluster_id: str = ""
    shown: dict[str, str] = field(default_factory=dict)
    """The configured path of the client certificate of each host."""
    skew: timedelta = timedelta()
    components: tuple[str, ...] = ("cli", "pkcs11")
    host_python: HostPython = STOCK_PYTHON
    versions: dict[str, str] = field(default_factory=dict)
    """The version of the SDK by host."""

    def names(self) -> tuple[str, ...]:
        return tuple(self.hosts)

    def inspect(self, host: str) -> ClientState:
        if host in self.errors:
            raise self.errors[host]
        if host not in self.hosts:
            raise Conflict(f"no client {host}")
        entry = ConfiguredCluster(
            cluster_id=self.cluster_id,
            addresses=self.hosts[host],
            ca_file="/ca",
            availability_check=self.check,
            client_certificate=self.shown.get(host, ""),
        )
        components = tuple(
            Component(
                name=name,
                path=f"/etc/{name}.cfg",
                version=self.versions.get(host, ""),
                mode=self.mode,
                configuration=ClientConfiguration(clusters=(entry,), retry_mode=self.retry),
            )
            for name in self.components
        )
        return ClientState(host=host, components=components, ca_files={"/ca": self.ca}, time=self.now() + self.skew)

    def python(self, host: str, libraries: Sequence[str], wheels: Sequence[bytes] = ()) -> HostPython:
        if wheels:
            self.host_python = replace(self.host_python, problem="")
        return self.host_python

    def read(self, host: str, path: str) -> str:
        if path in self.files:
            return self.files[path]
        if host not in self.certificates:
            raise Conflict(f"{host}: {path}", "there is no such file", "name another")
        return self.certificates[host]

    def configure(self, host: str, component: str, options: Sequence[str]) -> None:
        name, *values = options
        if name == "-a":
            self.hosts[host] = tuple(values)
        elif name == "--default-retry-mode":
            (self.retry,) = values
        else:
            self.shown[host] = values[0]

    def check_key(self, host: str, path: str, certificate_path: str) -> None:
        if path != "/k":
            raise Conflict(f"{host}: {path}", "it has a passphrase", "take another")

    def restrict_write_access(self, host: str, path: str) -> None:
        self.mode &= ~0o022

    def install_ca(self, host: str, path: str, certificate: str) -> None:
        self.ca = certificate
