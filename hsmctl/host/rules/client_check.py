"""The rules of `hsmctl client check`, and the data types for the Client SDK on a client host.

`check_client` compares what was read from a host (`ClientState`) with what the cluster requires (`ExpectedClient`), and
returns findings, each with a level, a message (`says`) and a fix. Each component of Client SDK 5, such as cloudhsm-cli
or the PKCS#11 library, has its own configuration and is checked separately: version, HSM addresses, ports, CA file,
file mode, retry mode, client certificate and the key availability check.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from functools import partial
from pathlib import PurePosixPath
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.base.shell_lines import shell_line
from hsmctl.host.rules.probe import PORTS
from hsmctl.token.rules.hsm_types import type_named
from hsmctl.token.rules.replica import LIBRARY_FILE

_OLDEST_SUPPORTED = (5, 15)
"""AWS supports the newest minor release and the three before it; 5.18 is the newest that hsmctl knows."""
_FAULTY = {(5, 17, 0), (5, 17, 1)}
"""The releases that fail with parallel requests."""


def judge_release(version: str, hsm_type: str, component: str = "cli") -> tuple[FindingLevel, str]:
    """Return the level and the message for a component's version, on clusters with this HSM type."""
    numbers = tuple(map(int, re.findall(r"\d{1,9}", version)[:3]))
    if len(numbers) < 2:
        return FindingLevel.WARN, f"{version} is not a known version"
    if numbers[0] < 5:
        return FindingLevel.BAD, f"{version}: Client SDK 3 is no longer supported"
    oldest_sdk = type_named(hsm_type).oldest_sdk
    if numbers < oldest_sdk:
        needed = ".".join(map(str, oldest_sdk))
        return FindingLevel.BAD, f"{version} cannot connect to {hsm_type}, which needs {needed} or later"
    if component == "openssl-provider" and (5, 17, 0) <= numbers <= (5, 18, 0):
        fault = "can make a worker of NGINX or HAProxy fail every handshake, above all after an HSM is replaced"
        return FindingLevel.WARN, f"{version} {fault}; fixed in 5.18.1"
    if numbers in _FAULTY:
        return FindingLevel.WARN, f"{version} fails with parallel requests; fixed in 5.17.2"
    if numbers[:2] < _OLDEST_SUPPORTED:
        return FindingLevel.WARN, f"{version} is no longer supported by AWS"
    return FindingLevel.OK, version


UNCONFIGURED = "%%HSM_IP_ADDRESS%%"
"""The address in a configuration before the configure tool has run."""
CLI_FOLDER = "/opt/cloudhsm/etc"
CLI = "/opt/cloudhsm/bin/cloudhsm-cli"
LIBRARY = "pkcs11"
"""The component that is the PKCS#11 library."""
LEAST_CA_LIFE = timedelta(days=180)
"""A CA certificate that expires sooner than this causes a warning."""
_LOCALHOST = re.compile(r"127\.0\.\d+\.\d+|::1|localhost")
_RELATIVE = "the path {} is relative, so programs that start in another folder cannot connect"
_LET_READ = "cloudhsm-cli runs as the login, without sudo: let that user read the file and enter its folder"
MOST_SKEW = timedelta(seconds=60)
"""The largest difference between the host's clock and this machine's that causes no warning."""


class ClientAspect(StrEnum):
    """What a finding is about. Scripts read the values, which must keep their case: give JSON the `value`."""

    REACHED = "reached"
    """Only a host that could not be read has it."""
    CLOCK = "clock"
    VERSION = "version"
    CONFIGURATION = "configuration"
    OTHER_CLUSTER = "cluster"
    """The host or component is configured for another cluster."""
    TUNNEL = "tunnel"
    """The component connects through a forwarded port."""
    ADDRESSES = "addresses"
    PORT = "port"
    CA = "CA"
    CA_PATH = "CA path"
    AVAILABILITY = "availability check"
    RETRY_MODE = "retry mode"
    FILE_MODE = "mode"
    CERTIFICATE = "client certificate"
    CERTIFICATE_EXPIRY = "certificate expiry"
    CONNECTION = "connection"
    LIBRARY = "library"
    """Whether the PKCS#11 library starts."""
    KEY_OPERATIONS = "key operations"


_NEEDED_TO_START = frozenset(
    {ClientAspect.VERSION, ClientAspect.CONFIGURATION, ClientAspect.OTHER_CLUSTER, ClientAspect.ADDRESSES}
    | {ClientAspect.PORT, ClientAspect.CA, ClientAspect.CA_PATH, ClientAspect.CERTIFICATE}
)


class TlsPair(NamedTuple):
    """The paths of a client certificate and of its private key; empty for one that is not configured."""

    certificate: str
    key: str


_NO_PAIR = TlsPair("", "")


class TlsFault(StrEnum):
    """What a host has found of a client certificate or its key, other than that it is in order."""

    MISSING = "missing"
    UNREADABLE = "unreadable"
    """The login cannot read it. An application's user may."""
    UNCOMPARED = "uncompared"
    """The host has no openssl that reads either file."""
    FOLDER = "folder"
    EMPTY = "empty"
    DAMAGED = "damaged"
    ENCRYPTED = "encrypted"
    OTHER_KEY = "other"

    def says(self, kind: str) -> str:
        """Return why a file cannot be used, worded to follow its path; empty if that is not known of its content."""
        return {
            TlsFault.FOLDER: "is a folder",
            TlsFault.EMPTY: "is empty",
            TlsFault.DAMAGED: f"is not a {kind} in PEM",
            TlsFault.ENCRYPTED: "has a passphrase",
            TlsFault.OTHER_KEY: "is not the key of the certificate",
        }.get(self, "")


class DamagedConfiguration(Conflict):
    """A configuration file cannot be parsed, and has to be repaired by hand.

    The configure tools need to read it too, and hsmctl does not guess what it held.
    """

    @classmethod
    def in_file(cls, file: str, why: str) -> DamagedConfiguration:
        """Return the error for one file."""
        fix = f"correct {file} in an editor, or replace it with a copy from a working client host of the cluster"
        return cls(file, why, fix)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredCluster:
    """One cluster in a component's configuration."""

    cluster_id: str = ""
    """Empty if the cluster was configured by addresses."""
    addresses: tuple[str, ...] = ()
    ports: tuple[str, ...] = ()
    """The ports of those addresses, as they are written, each once."""
    ca_file: str = ""
    availability_check: bool = True
    """Whether the SDK refuses keys that fewer than two HSMs have."""
    certificate_storage: bool = False
    client_certificate: str = ""
    client_key: str = ""
    older_pair: TlsPair = _NO_PAIR
    """The settings client_cert_path and client_key_path, for the outer of the two TLS layers."""

    @property
    def tls_pairs(self) -> tuple[TlsPair, ...]:
        """The pairs of which a file is configured."""
        return tuple(filter(any, (TlsPair(self.client_certificate, self.client_key), self.older_pair)))

    @property
    def tunnel(self) -> str:
        """The configured loopback addresses, which imply a forwarded port, joined by commas; empty if none."""
        return ", ".join(filter(_LOCALHOST.fullmatch, self.addresses))


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfiguration:
    """One component's configuration file."""

    clusters: tuple[ConfiguredCluster, ...]
    retry_mode: str = ""

    def entry_for(self, cluster_id: str) -> ConfiguredCluster | None:
        """Return the entry with this cluster id, or the only entry if it has no id; otherwise None."""
        for entry in self.clusters:
            if entry.cluster_id == cluster_id:
                return entry
        if len(self.clusters) == 1 and not self.clusters[0].cluster_id:
            return self.clusters[0]
        return None

    def certificate_of(self, cluster_id: str) -> str:
        """Return the path of the client certificate for this cluster; empty if none is configured."""
        entry = self.entry_for(cluster_id)
        return entry.client_certificate if entry else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Component:
    """One installed component of the client, such as cli or pkcs11."""

    name: str
    path: str
    version: str = ""
    mode: int = 0
    """The permission bits of the configuration file."""
    configuration: ClientConfiguration | None = None
    problem: str = ""
    """Why its configuration could not be read."""
    is_damaged: bool = False
    """Whether the file was read, and is not valid."""
    own_tool: bool = True
    """Whether a configure tool manages this file; none does if only CLOUDHSM_CONFIG_FILENAME names it."""

    @property
    def takes_paths(self) -> bool:
        """Whether a configure tool can set its files, which it cannot if there are several clusters."""
        return self.own_tool and self.configuration is not None and len(self.configuration.clusters) == 1

    def damage_on(self, host: str) -> DamagedConfiguration:
        """Return the error for a component that `is_damaged`."""
        return DamagedConfiguration.in_file(f"{self.path} on {host}", self.problem)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientState:
    """The client installation of a host."""

    host: str
    components: tuple[Component, ...]
    unconfigured: tuple[Component, ...] = ()
    """The components whose package or library is there, but no configuration. Most were never meant to be used."""
    ca_files: Mapping[str, str]
    """The PEM text of each configured CA file, by path; empty for a file that cannot be read."""
    ca_links: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """If there are several CA files: where each really is, and then where its symbolic links lead."""
    time: datetime
    """The host's clock."""
    locked: str = ""
    """Why hsmctl cannot change the client's files; empty if it can. "The login", here and in messages, is the user of
    the operating system as which hsmctl works on the host."""
    unlock: str = ""
    """The fix for `locked`."""
    missing: frozenset[str] = frozenset()
    """The client certificates and keys that a configuration names and that do not exist."""
    unreadable: frozenset[str] = frozenset()
    """The configured client certificates, keys and CA files that the login cannot read, although they may exist."""
    unusable: Mapping[TlsPair, str] = field(default_factory=dict)
    """Why no user could connect with a configured pair, such as that the key is another certificate's."""
    uncompared: frozenset[TlsPair] = frozenset()
    """The pairs that look right, but for which the host has no openssl to compare them."""

    @property
    def has_tunnel(self) -> bool:
        """Return whether a component connects through a forwarded port."""
        configurations = [component.configuration for component in self.components if component.configuration]
        return any(entry.tunnel for configuration in configurations for entry in configuration.clusters)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFinding(Finding):
    """A finding of `client check`, with the host and the component of the client that it is about."""

    what: ClientAspect
    host: str
    component: str
    version: str = field(default="", compare=False)
    """The component's release, if it is known."""
    unhealthy_hsms: tuple[str, ...] = ()
    """The HSMs whose failure explains why the host is not connected to all."""
    reaches_working: bool = False
    """Whether the host is known to miss only HSMs that have failed."""
    connected: int = 0
    """To how many HSMs a host is connected, if not to all."""
    is_pending: bool = False
    """Whether it was not judged, because a running operation explains it. Its level is OK."""
    is_untested: bool = False
    """Whether it only notes what hsmctl could not test. Its level is OK, so that no exit code depends on it."""
    is_of_observer: bool = False
    """Whether it is an error of the machine that looked: its login may not read a file, or its test was cut short."""
    is_of_cluster: bool = False
    """Whether it is a failed connection that the cluster explains, which says nothing about the host."""
    is_rejection: bool = False
    """Whether the cluster would reject the client certificate, as opposed to a fault of its files."""
    is_in_doubt: bool = False
    """Whether it is a fault only if the cluster enforces mutual TLS, which is not known."""

    @property
    def misses_working_hsm(self) -> bool:
        """Whether the host connects to some HSMs, and no failure of the others explains that."""
        return self.what is ClientAspect.CONNECTION and self.level is FindingLevel.WARN and not self.unhealthy_hsms


def untested(host: str, component: str, what: ClientAspect, question: str, why: str) -> ClientFinding:
    """Return the note that a question, such as "whether it starts", could not be answered."""
    says = f"not tested {question}: {why}"
    return ClientFinding(host=host, component=component, what=what, level=FindingLevel.OK, says=says, is_untested=True)


def was_library_tried(finding: ClientFinding) -> bool:
    """Return whether a finding says that the library starts, or that it does not."""
    return finding.what == ClientAspect.LIBRARY and not (finding.is_untested or finding.is_pending)


def is_library_unseen(findings: Sequence[ClientFinding]) -> bool:
    """Return whether a host has the library, and its check has not shown whether that starts."""
    return any(finding.component == LIBRARY for finding in findings) and not any(map(was_library_tried, findings))


def keeps_from_starting(finding: ClientFinding) -> bool:
    """Return whether a finding is an error in a component's set-up with which it cannot connect."""
    return finding.level is FindingLevel.BAD and finding.what in _NEEDED_TO_START


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedClient:
    """What the client of a cluster must be configured for."""

    cluster_id: str
    hsm_type: str
    hsms: Sequence[Hsm]
    trusted: Mapping[str, datetime | None]
    """The paths of the host's files that hold the cluster's CA, each with the CA's expiry if known."""
    foreign: Mapping[str, str] = field(default_factory=dict)
    """The ids of other clusters, by the addresses of their HSMs."""
    has_single_hsm: bool = False
    is_parked: bool = False
    """Whether the cluster deliberately has no HSMs, so that there are no addresses to compare."""


def certificate_command(host: str) -> Command:
    """Return the command that gives every component of a host a client certificate."""
    options = {"--client-cert": Blank("PATH"), "--client-key": Blank("PATH")}
    return Command("client configure", host, cluster=SAME_CLUSTER, options=options)


def is_relative(path: str) -> bool:
    """Return whether a configured path depends on the folder in which a program starts."""
    return bool(path) and not path.startswith("/")


def library_beside(cli: str) -> str:
    """Return the path of CloudHSM's PKCS#11 library on a host, derived from the path of its cloudhsm-cli."""
    programs = PurePosixPath(cli).parent
    if programs.name != "bin" or programs.parent.as_posix() in ("/", "/usr", "/usr/local"):  # a link or wrapper
        programs = PurePosixPath(CLI).parent
    return str(programs.with_name("lib") / LIBRARY_FILE)


def expected_addresses(hsms: Sequence[Hsm], configured: Sequence[str]) -> tuple[str, ...]:
    """Return the HSM addresses that a configuration should have: IPv6 ones if `configured` uses IPv6."""
    return tuple(address for hsm in hsms for address in hsm.addresses_for(configured))


def check_client(state: ClientState, expected: ExpectedClient, now: datetime) -> tuple[ClientFinding, ...]:
    """Check a host's clock and each of its SDK components, and return all findings, good and bad."""
    findings = [_finding(state.host, "host", _check_clock(abs(state.time - now)))]
    for component in state.components:
        checks = _check_component(state, component, expected, now)
        findings += [_finding(state.host, component.name, check, component.version) for check in checks]
    return tuple(findings)


def _finding(host: str, component: str, check: Finding, version: str = "") -> ClientFinding:
    if isinstance(check, ClientFinding):
        return replace(check, version=version)
    fix = "" if check.level is FindingLevel.OK else check.fix
    aspect = ClientAspect(check.what)
    return ClientFinding(
        what=aspect, level=check.level, says=check.says, fix=fix, host=host, component=component, version=version
    )


def _check_component(
    state: ClientState, component: Component, expected: ExpectedClient, now: datetime
) -> Iterator[Finding]:
    """Check the release of a component and its configuration."""
    if component.version:
        level, says = judge_release(component.version, expected.hsm_type, component.name)
        yield Finding(ClientAspect.VERSION, level, says, "update the CloudHSM client on that host")
    configure: str = Command("client configure", state.host, cluster=SAME_CLUSTER)
    if not component.own_tool:
        configure = f"no configure tool manages {component.path}; edit it by hand"
    if component.is_damaged:
        fix = component.damage_on(state.host).hint
        yield Finding(ClientAspect.CONFIGURATION, FindingLevel.BAD, component.problem, fix)
        return
    if component.configuration is None:
        question = f"whether {component.name} is set up"
        finding = _unreadable(state, component, ClientAspect.CONFIGURATION, question, component.path)
        yield replace(finding, fix=finding.fix or configure)  # it can still be written, with sudo
        return
    entry = component.configuration.entry_for(expected.cluster_id)
    if entry is None:
        yield Finding(
            ClientAspect.OTHER_CLUSTER, FindingLevel.BAD, f"{expected.cluster_id} is not configured", configure
        )
        return
    retry = component.configuration.retry_mode or "standard"
    if entry.tunnel:
        says = f"{entry.tunnel} is the host itself, as with a tunnel, so hsmctl cannot tell which cluster answers"
        yield Finding(ClientAspect.TUNNEL, FindingLevel.WARN, says, "only to connect without the tunnel: " + configure)
    else:
        yield Finding(ClientAspect.ADDRESSES, *_check_addresses(entry, expected), configure)
        yield from _check_ports(entry, configure)
    install_ca = Command("client install-ca", state.host, cluster=SAME_CLUSTER)
    if is_relative(entry.ca_file):
        fix = install_ca if component.takes_paths else f"make hsm_ca_file an absolute path in {component.path}"
        level = FindingLevel.WARN if entry.ca_file in expected.trusted else FindingLevel.BAD
        yield Finding(ClientAspect.CA_PATH, level, _RELATIVE.format(entry.ca_file), fix)
    elif entry.ca_file in state.unreadable:
        yield _unreadable(
            state, component, ClientAspect.CA, "whether the CA is the cluster's", entry.ca_file, install_ca
        )
    elif entry.ca_file and entry.ca_file not in expected.trusted and not state.ca_files.get(entry.ca_file):
        yield Finding(ClientAspect.CA, FindingLevel.BAD, f"{entry.ca_file} is missing or empty", install_ca)
    else:
        yield Finding(ClientAspect.CA, *_check_ca(entry, now, expected.trusted), install_ca)
    yield _check_availability_setting(component, entry, expected)
    yield Finding(ClientAspect.RETRY_MODE, _warn_unless(retry == "standard"), retry, "--default-retry-mode standard")
    yield _check_file_mode(component)
    pair_findings = [
        finding for pair in entry.tls_pairs for finding in _check_tls_pair(state, component, entry, pair, configure)
    ]
    yield from sorted(pair_findings, key=lambda finding: finding.level.rank)[:1]


def _unreadable(
    state: ClientState, component: Component, what: ClientAspect, question: str, files: str, fix: str = _LET_READ
) -> ClientFinding:
    """Judge files that the login cannot read. Only cloudhsm-cli runs as the login; applications need not."""
    why = f"the login cannot read {files}"
    if component.name != "cli":
        return untested(state.host, component.name, what, question, why)
    return ClientFinding(
        host=state.host, component="cli", what=what, level=FindingLevel.BAD, says=why, fix=fix, is_of_observer=True
    )


def _check_tls_pair(
    state: ClientState, component: Component, entry: ConfiguredCluster, pair: TlsPair, configure: str
) -> Iterator[Finding]:
    """Check a certificate and its key."""
    missing_files = [path for path in dict.fromkeys(pair) if path in state.missing]
    unreadable_files = ", ".join(path for path in dict.fromkeys(pair) if path in state.unreadable)
    set_paths = certificate_command(state.host) if component.own_tool else configure
    if pair != (entry.client_certificate, entry.client_key):
        set_paths = f"edit client_cert_path and client_key_path in {component.path}"
    error = partial(Finding, ClientAspect.CERTIFICATE, FindingLevel.BAD)
    question = "whether the key fits its certificate"
    if pair in state.unusable and not missing_files:
        yield error(state.unusable[pair], "put the right files there, or set other paths: " + set_paths)
    elif relative_path := next(filter(is_relative, pair), None):
        level = FindingLevel.BAD if missing_files else FindingLevel.WARN
        fix = "give absolute paths: " + set_paths
        yield Finding(ClientAspect.CERTIFICATE, level, _RELATIVE.format(relative_path), fix)
    elif missing_files:
        yield error(
            f"no such file: {', '.join(missing_files)}", "put the files there, or set other paths: " + set_paths
        )
    elif unreadable_files:
        yield _unreadable(state, component, ClientAspect.CERTIFICATE, question, unreadable_files)
    elif pair in state.uncompared:
        why = "openssl is not installed, or reads neither file"
        yield untested(state.host, component.name, ClientAspect.CERTIFICATE, question, why)


def _check_ports(entry: ConfiguredCluster, configure: str) -> Iterator[Finding]:
    """Report ports other than the one that the configure tools write.

    AWS reserves two more without saying for what, so those cause only a warning.
    """
    usual_port, *reserved_ports = map(str, PORTS)
    other_ports = [port for port in entry.ports if port != usual_port]
    if other_ports:
        level = FindingLevel.WARN if set(other_ports) <= set(reserved_ports) else FindingLevel.BAD
        says = f"port {', '.join(other_ports)} is configured, but clients use {usual_port}"
        yield Finding(ClientAspect.PORT, level, says, configure)


def _warn_unless(good: bool) -> FindingLevel:  # noqa: FBT001 - the only argument
    return FindingLevel.OK if good else FindingLevel.WARN


def _check_clock(skew: timedelta) -> Finding:
    fix = "synchronize the clock: TLS and MFA depend on it"
    return Finding(ClientAspect.CLOCK, _warn_unless(skew <= MOST_SKEW), f"{skew.total_seconds():.0f} s off", fix)


def _check_availability_setting(component: Component, entry: ConfiguredCluster, expected: ExpectedClient) -> Finding:
    """Judge the key availability check, which refuses keys that fewer than two HSMs have.

    It must be off for a cluster with one HSM, and should be on for a larger one.
    """
    if expected.is_parked:
        return Finding(ClientAspect.AVAILABILITY, FindingLevel.OK, "not judged, because the cluster is parked")
    if expected.has_single_hsm and not entry.availability_check:
        return Finding(ClientAspect.AVAILABILITY, FindingLevel.OK, "disabled, as one HSM requires")
    if expected.has_single_hsm:
        disable = f"run configure-{component.name} --disable-key-availability-check on that host"
        if not component.own_tool:
            disable = f"set disable_key_availability_check in {component.path}"
        fix = f"{disable}, or add an HSM: " + Command("hsm add", cluster=expected.cluster_id)
        return Finding(
            ClientAspect.AVAILABILITY,
            FindingLevel.BAD,
            "on, so every key is refused while the cluster has one HSM",
            fix,
        )
    says = "on" if entry.availability_check else "disabled, so a new key may exist on only one HSM"
    fix = "enable it, unless it was disabled on purpose"
    return Finding(ClientAspect.AVAILABILITY, _warn_unless(entry.availability_check), says, fix)


def _check_file_mode(component: Component) -> Finding:
    level = FindingLevel.BAD if component.mode & 0o022 else FindingLevel.OK
    fix = "writable by other users: " + shell_line(t"chmod go-w {component.path}")
    return Finding(ClientAspect.FILE_MODE, level, f"{component.mode:04o}", fix)


def _check_addresses(entry: ConfiguredCluster, client: ExpectedClient) -> tuple[FindingLevel, str]:
    """Compare the configured addresses with those of the cluster's HSMs.

    Outdated or missing addresses beside a correct one give only a warning, because a client learns the other HSMs from
    the first that answers.
    """
    configured = set(entry.addresses)
    expected = set(expected_addresses(client.hsms, entry.addresses))
    if UNCONFIGURED in configured or not configured:
        return FindingLevel.BAD, "never configured"
    other_clusters = sorted({client.foreign[address] for address in configured if address in client.foreign})
    if other_clusters:
        return FindingLevel.BAD, f"has addresses of {', '.join(other_clusters)}"
    if client.is_parked:
        return FindingLevel.OK, "not compared, because the cluster is parked"
    outdated = ", ".join(sorted(configured - expected))
    if configured.isdisjoint(expected):
        return FindingLevel.BAD, f"none of the configured addresses is an HSM of the cluster: {outdated}"
    leaving_hsms = [hsm for hsm in client.hsms if hsm.state is HsmState.DELETE_IN_PROGRESS]
    missing = expected.difference(configured, expected_addresses(leaving_hsms, entry.addresses))
    differences = []
    if configured - expected:
        differences.append(f"not in the cluster: {outdated}")
    if missing:
        differences.append(f"missing: {', '.join(sorted(missing))}")
    if differences:
        return FindingLevel.WARN, "; ".join(differences)
    return FindingLevel.OK, f"all {len(configured)}"


def _check_ca(
    entry: ConfiguredCluster, now: datetime, trusted: Mapping[str, datetime | None]
) -> tuple[FindingLevel, str]:
    """Check that the CA file holds the cluster's CA, and when it expires."""
    if entry.ca_file not in trusted:
        return FindingLevel.BAD, f"{entry.ca_file or 'no file'} is not the cluster's CA"
    expires_at = trusted[entry.ca_file]
    if expires_at is None:
        return FindingLevel.OK, "the cluster's CA"
    if expires_at - now < LEAST_CA_LIFE:
        return FindingLevel.WARN, f"expires {expires_at:%Y-%m-%d}"
    return FindingLevel.OK, f"the cluster's CA, expires {expires_at:%Y-%m-%d}"
