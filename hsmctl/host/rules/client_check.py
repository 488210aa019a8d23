"""Checks of the CloudHSM client on a client host.

Each component of Client SDK 5 has its own configuration, so each one is checked: the configured addresses against the
HSMs of the cluster, the CA file against the cluster's CA, file modes, retry mode and the availability check.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Hsm
from hsmctl.base.findings import FindingLevel
from hsmctl.base.text_format import shell_word

_FIRST_FOR_HSM2 = (5, 9)
_OLDEST_SUPPORTED = (5, 15)
"""AWS supports the newest minor release and the three before it; 5.18 is the newest that hsmctl knows."""
_FAULTY = {(5, 17, 0), (5, 17, 1)}


def judge_release(version: str, hsm_type: str) -> tuple[FindingLevel, str]:
    """Judge the version of a component for clusters with this HSM type."""
    numbers = tuple(map(int, re.findall(r"\d{1,9}", version)[:3]))
    if len(numbers) < 2:
        return FindingLevel.WARN, f"{version} is not a known version"
    if numbers[0] < 5:
        return FindingLevel.BAD, f"{version}: Client SDK 3 is no longer supported"
    if hsm_type.startswith("hsm2") and numbers[:2] < _FIRST_FOR_HSM2:
        return FindingLevel.BAD, f"{version} cannot connect to {hsm_type}, which needs 5.9 or later"
    if numbers in _FAULTY:
        return FindingLevel.WARN, f"{version} fails with parallel requests; fixed in 5.17.2"
    if numbers[:2] < _OLDEST_SUPPORTED:
        return FindingLevel.WARN, f"{version} is no longer supported by AWS"
    return FindingLevel.OK, version


UNCONFIGURED = "%%HSM_IP_ADDRESS%%"
"""The address in a configuration before the configure tool has run."""
CLI_FOLDER = "/opt/cloudhsm/etc"
CLI = "/opt/cloudhsm/bin/cloudhsm-cli"
LEAST_CA_LIFE = timedelta(days=180)
MOST_SKEW = timedelta(seconds=60)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfiguredCluster:
    """One cluster in a component's configuration."""

    cluster_id: str = ""
    """Empty if the cluster was configured by addresses."""
    addresses: tuple[str, ...] = ()
    ca_file: str = ""
    availability_check: bool = True
    client_certificate: str = ""
    client_key: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfiguration:
    """One component's configuration file."""

    clusters: tuple[ConfiguredCluster, ...]
    retry_mode: str = ""

    def of(self, cluster_id: str) -> ConfiguredCluster | None:
        """The entry with this cluster id, or the only entry if it has no id."""
        named = next((each for each in self.clusters if each.cluster_id == cluster_id), None)
        alone = self.clusters[0] if len(self.clusters) == 1 and not self.clusters[0].cluster_id else None
        return named or alone


@dataclass(frozen=True, slots=True, kw_only=True)
class Component:
    """One installed component of the client, such as cli or pkcs11."""

    name: str
    path: str
    version: str = ""
    mode: int = 0
    configuration: ClientConfiguration | None = None
    problem: str = ""
    """Why its configuration could not be read."""
    own_tool: bool = True
    """Whether a configure tool writes this file. None does for the file that CLOUDHSM_CONFIG_FILENAME names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientState:
    """The client installation of a host."""

    host: str
    components: tuple[Component, ...]
    ca_files: Mapping[str, str]
    """PEM by path; empty if the file cannot be read."""
    time: datetime
    """The host's clock."""
    locked: str = ""
    """Why hsmctl cannot change the client's files; empty if it can."""
    missing: frozenset[str] = frozenset()
    """The client certificates and keys that a configuration names and that do not exist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientFinding:
    """One checked property of a host's client."""

    host: str
    component: str
    what: str
    level: FindingLevel
    says: str
    fix: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedClient:
    """What the client of a cluster must be configured for."""

    cluster_id: str
    hsm_type: str
    hsms: Sequence[Hsm]
    trusted: Mapping[str, datetime | None]
    """The files on the host that hold the cluster's CA, with its expiry."""
    foreign: Mapping[str, str] = field(default_factory=dict)
    """The ids of other clusters, by the addresses of their HSMs."""


def expected_addresses(hsms: Sequence[Hsm], configured: Sequence[str]) -> tuple[str, ...]:
    """The addresses that a configuration with these should have; one with IPv6 addresses keeps to IPv6."""
    return tuple(address for hsm in hsms for address in hsm.addresses_for(configured))


def check_client(state: ClientState, expected: ExpectedClient, now: datetime) -> tuple[ClientFinding, ...]:
    """Check a host."""
    checks = [("host", _clock(abs(state.time - now)))]
    checks += [(each.name, found) for each in state.components for found in _component(state, each, expected, now)]
    return tuple(
        ClientFinding(
            host=state.host,
            component=name,
            what=what,
            level=level,
            says=says,
            fix="" if level is FindingLevel.OK else fix,
        )
        for name, (what, level, says, fix) in checks
    )


def _component(state: ClientState, component: Component, expected: ExpectedClient, now: datetime) -> Iterator[_Result]:
    """Check the release of a component and its configuration."""
    if component.version:
        yield "version", *judge_release(component.version, expected.hsm_type), "update the CloudHSM client on that host"
    configure = f"hsmctl client configure {shell_word(state.host)}"
    if not component.own_tool:
        configure = f"no configure tool manages {component.path}; edit it by hand"
    entry = component.configuration.of(expected.cluster_id) if component.configuration else None
    if component.configuration is None or entry is None:
        what = "cluster" if component.configuration else "configuration"
        says = f"{expected.cluster_id} is not configured" if component.configuration else component.problem
        yield what, FindingLevel.BAD, says, configure
        return
    retry = component.configuration.retry_mode or "standard"
    yield (
        "addresses",
        *_addresses(entry, expected_addresses(expected.hsms, entry.addresses), expected.foreign),
        configure,
    )
    yield "CA", *_ca(entry, now, expected.trusted), f"hsmctl client install-ca {shell_word(state.host)}"
    yield _availability_check(entry)
    yield "retry mode", _warn_unless(retry == "standard"), retry, "--default-retry-mode standard"
    yield _file_mode(component)
    if missing := [path for path in (entry.client_certificate, entry.client_key) if path in state.missing]:
        fix = f"put the files there, or set other paths: {configure} --client-cert PATH --client-key PATH"
        says = f"no such file: {', '.join(missing)}"
        yield "client certificate", FindingLevel.BAD, says, fix if component.own_tool else configure


_Result = tuple[str, FindingLevel, str, str]
"""What was checked, the level, the text, and the fix if it is not OK."""


def _warn_unless(good: bool) -> FindingLevel:  # noqa: FBT001 - the only argument
    return FindingLevel.OK if good else FindingLevel.WARN


def _clock(skew: timedelta) -> _Result:
    fix = "synchronize the clock: TLS and MFA depend on it"
    return "clock", _warn_unless(skew <= MOST_SKEW), f"{skew.total_seconds():.0f} s off", fix


def _availability_check(entry: ConfiguredCluster) -> _Result:
    says = "on" if entry.availability_check else "disabled, so a new key may exist on only one HSM"
    fix = "enable it, unless it was disabled on purpose"
    return "availability check", _warn_unless(entry.availability_check), says, fix


def _file_mode(component: Component) -> _Result:
    level = FindingLevel.BAD if component.mode & 0o022 else FindingLevel.OK
    return "mode", level, f"{component.mode:04o}", f"writable by other users: chmod go-w {shell_word(component.path)}"


def _addresses(
    entry: ConfiguredCluster, addresses: Sequence[str], foreign: Mapping[str, str]
) -> tuple[FindingLevel, str]:
    """Compare the configured addresses with those of the cluster's HSMs."""
    have, want = set(entry.addresses), set(addresses)
    if UNCONFIGURED in have or not have:
        return FindingLevel.BAD, "never configured"
    if others := sorted({foreign[address] for address in have if address in foreign}):
        return FindingLevel.BAD, f"has addresses of {', '.join(others)}"
    gone, lacking = sorted(have - want), sorted(want - have)
    if not have & want:
        return FindingLevel.BAD, f"none of the configured addresses is an HSM of the cluster: {', '.join(gone)}"
    if gone or lacking:
        said = [
            f"not in the cluster: {', '.join(gone)}" if gone else "",
            f"missing: {', '.join(lacking)}" if lacking else "",
        ]
        return FindingLevel.WARN, "; ".join(filter(None, said))
    return FindingLevel.OK, f"all {len(want)}"


def _ca(entry: ConfiguredCluster, now: datetime, trusted: Mapping[str, datetime | None]) -> tuple[FindingLevel, str]:
    """Check that the CA file holds the cluster's CA, and when it expires."""
    if entry.ca_file not in trusted:
        return FindingLevel.BAD, f"{entry.ca_file or 'no file'} is not the cluster's CA"
    ends = trusted[entry.ca_file]
    if ends is not None and ends - now < LEAST_CA_LIFE:
        return FindingLevel.WARN, f"expires {ends:%Y-%m-%d}"
    return FindingLevel.OK, "the cluster's CA" + (f", expires {ends:%Y-%m-%d}" if ends else "")
