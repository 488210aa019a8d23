"""Checks whether hsmctl can work with keys on a client host, and installs what it needs for that.

*Key operations* are hsmctl's own PKCS#11 calls, which a Python program makes on the host. It needs a PKCS#11 library
and the packages python-pkcs11 and asn1crypto. `client check` shows the result of `KeyPackages.check`. `client fix`
installs the packages: their pinned wheels are fetched on this machine and unpacked in the login's home folder, so the
host needs no root, pip or package index.
"""

import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import override

from hsmctl.access.actions import AccessAction
from hsmctl.access.key_operations import KeyOperations
from hsmctl.access.library_start import LibraryStarts
from hsmctl.base.errors import Conflict, DeviceError, HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.findings import FindingLevel
from hsmctl.base.polling import Wait
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import list_names
from hsmctl.change.action import Action
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.connection import Connection, Service
from hsmctl.host.io.wheel_files import download_wheels, read_wheels
from hsmctl.host.rules.client_check import ClientFinding, library_beside
from hsmctl.host.rules.wheels import HostPython, WheelSet
from hsmctl.token.replicas import entry_replica
from hsmctl.token.rules.agent_host import NoPython, install_packages_command
from hsmctl.token.rules.replica import Replica

_RETRY_DOWNLOAD_AFTER_SECONDS = 5.0
"""For how long a failed download is not tried again, so that all hosts of one plan share it."""


class KeyPackages(Service):
    """Checks for python-pkcs11 and asn1crypto on client hosts, and installs them."""

    def __init__(self, connection: Connection) -> None:
        super().__init__(connection)
        self._contents: dict[tuple[WheelSet, str | None], tuple[bytes, ...]] = {}
        self._failures: dict[WheelSet, tuple[float, HsmctlError]] = {}
        """When a download has failed, and why."""
        self._fetching = threading.Lock()

    def check(
        self, hosts: Sequence[str], seconds: float, cluster_id: str = "", starts: Sequence[ClientFinding] = ()
    ) -> tuple[KeyOperations, ...]:
        """Return for each host whether key operations are possible, asking all hosts in parallel.

        Each host's PKCS#11 library is loaded for the cluster, but nobody is logged in.

        Args:
            seconds: The time limit for all hosts together.
            starts: The findings of a check that has just tried to start CloudHSM's library, which is not done again.
        """
        deadline = self.clock.monotonic() + seconds
        check_host = partial(self._check_host, cluster_id, deadline, {start.host: start for start in starts})
        outcomes = dict(fan_out(hosts, check_host, clock=self.clock, deadline=deadline))
        results = []
        for host in hosts:
            outcome = outcomes[host]
            if isinstance(outcome, Failed):
                error = outcome.error
                results.append(KeyOperations(host=host, possible=None, says=str(error), fix=error.hint or None))
            else:
                results.append(outcome.value)
        return tuple(results)

    def plan(self, hosts: Sequence[str], folder: str = "") -> Plan:
        """Plan to install the packages on the hosts that lack them. It needs neither AWS nor a CloudHSM client.

        Raises:
            Conflict: no host lacks them.
            HsmctlError: a host has no Python that wheels are pinned for, or the wheels cannot be had.
        """
        pythons = {host: self.inspect_python(host) for host in hosts}
        steps = {host: self._install_step(host, python, folder) for host, python in pythons.items() if python.problem}
        if not steps:
            raise Conflict("nothing to change", f"python-pkcs11 is installed on {list_names(hosts) or 'every host'}")
        return Plan(
            title=f"prepare {list_names(tuple(steps))} for key operations",
            region="",
            account="",
            made_at=self.clock.now(),
            cluster_id=None,
            subject=f"client-{hosts[0]}" if len(hosts) == 1 else "clients",
            steps=tuple(steps.values()),
            noun="client",
        )

    def steps_if_needed(self, host: str, folder: str) -> tuple[Step, ...]:
        """Return the step for a host that lacks only the packages for key operations.

        Such a host has a PKCS#11 library and a Python that cannot use python-pkcs11 (`problem` says why), and hsmctl
        has pinned wheels for that Python (`wheel_set`). Any other host gets no step. Raises the errors of `plan`.

        Args:
            folder: The folder with the wheels; empty to download them.
        """
        try:
            python = self.inspect_python(host)
        except NoPython:
            return ()
        if python.has_library and python.problem and python.wheel_set:
            return (self._install_step(host, python, folder),)
        return ()

    def _check_host(
        self, cluster_id: str, deadline: float, starts: Mapping[str, ClientFinding], host: str
    ) -> KeyOperations:
        try:
            python = self.inspect_python(host)
        except NoPython as error:
            return KeyOperations(host=host, possible=False, says=error.why, fix=error.hint)
        if not python.has_library:
            says = f"it has no {list_names(self._library_paths(host))}"
            return KeyOperations(host=host, possible=False, says=says, fix="install that PKCS#11 library there")
        if python.problem:
            fix = install_packages_command(host) if python.wheel_set else _manual_install_advice(host, python)
            return KeyOperations(host=host, possible=False, says=python.problem, fix=fix)
        tokens = self._tokens_on(host, cluster_id)
        if start := starts.get(host):
            if start.level is FindingLevel.BAD:
                return KeyOperations(host=host, possible=False, says=start.says, fix=start.fix)
            started_names = {token.name for token in self.use(LibraryStarts).tokens_on(host, cluster_id)}
            tokens = [token for token in tokens if token.name not in started_names]
        try:
            for token in tokens:
                self.connection.tokens.load(token, deadline)
        except (Conflict, DeviceError, Unreachable) as error:
            says = f"the PKCS#11 library did not load: {error.why}"
            return KeyOperations(host=host, possible=False, says=says, fix=error.hint or None)
        says = f"the PKCS#11 library loads, and Python {python.version} has python-pkcs11"
        return KeyOperations(host=host, possible=True, says=says)

    def _tokens_on(self, host: str, cluster_id: str) -> Sequence[Replica]:
        """Return the configured tokens on a host, except those of other clusters.

        If there are none, return one for CloudHSM's own library on that host.
        """
        entries = [token for token in self.context.tokens if token.host == host]
        if cluster_id:
            entries = [token for token in entries if token.cluster in ("", cluster_id)]
        return [entry_replica(entry) for entry in entries] or self.use(LibraryStarts).tokens_on(host, cluster_id)

    def inspect_python(self, host: str) -> HostPython:
        """Ask a host about its Python, and whether it has the packages and a PKCS#11 library."""
        return self.connection.clients.python(host, self._library_paths(host))

    def _library_paths(self, host: str) -> list[str]:
        """Return the libraries of the tokens on a host, or else CloudHSM's."""
        modules = [token.module for token in self.context.tokens if token.host == host]
        cli = next((client.cli for client in self.context.clients if client.name == host), "")
        return modules or [library_beside(cli)]

    def _install_step(self, host: str, python: HostPython, folder: str) -> Step:
        """Return the installation step. The wheels are fetched now, so that no operation starts without them."""
        installation = InstallPackages(host=host, wheels=absolute(folder) or None)
        wheel_set = _wheel_set(host, python)
        self.fetch(wheel_set, installation.wheels)
        return installation.step(f"unpack {wheel_set} in ~/.local/share/hsmctl on {host}")

    def fetch(self, wheel_set: WheelSet, folder: str | None) -> tuple[bytes, ...]:
        """Return the contents of the wheels, from the folder or by download; each set is fetched once."""
        with self._fetching:
            if (wheel_set, folder) not in self._contents:
                contents = read_wheels(wheel_set, Path(folder)) if folder else self._download(wheel_set)
                self._contents[wheel_set, folder] = contents
            return self._contents[wheel_set, folder]

    def _download(self, wheel_set: WheelSet) -> tuple[bytes, ...]:
        """Download the wheels. The other hosts of a plan share a failure, because pip takes long to give up."""
        failed_at, failure = self._failures.get(wheel_set, (0.0, None))
        if failure and self.clock.monotonic() - failed_at < _RETRY_DOWNLOAD_AFTER_SECONDS:
            raise failure
        try:
            return download_wheels(wheel_set)
        except HsmctlError as error:
            self._failures[wheel_set] = (self.clock.monotonic(), error)
            raise


@dataclass(frozen=True, kw_only=True)
class InstallPackages(Action[KeyPackages]):
    """Unpacks the wheels on a client host."""

    action = AccessAction.INSTALL_PACKAGES
    impact = Impact.NONE
    is_repeatable = True

    host: str
    wheels: str | None = None
    """The folder of the wheels, if pip is not to download them."""

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses(files=(self.wheels or "",), clients=(self.host,))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"sending the wheels to {self.host}"
        python = self.service.inspect_python(self.host)
        if python.problem:
            wheels = self.service.fetch(_wheel_set(self.host, python), self.wheels)
            python = self.service.connection.clients.python(self.host, (), wheels)
        if python.problem:
            fix = (
                "the login needs 10 MB in its home folder, on a file system without noexec; "
                "where fapolicyd runs, an administrator must allow the files below ~/.local/share/hsmctl"
            )
            raise Conflict(f"python-pkcs11 was not installed on {self.host}", python.problem, fix)
        return {}


def _wheel_set(host: str, python: HostPython) -> WheelSet:
    if python.wheel_set is not None:
        return python.wheel_set
    libc = "" if python.has_glibc else " without glibc"
    why = f"hsmctl knows no wheels for {python.abi} on {python.machine}{libc}"
    raise Conflict(f"cannot install python-pkcs11 on {host}", why, _manual_install_advice(host, python))


def _manual_install_advice(host: str, python: HostPython) -> str:
    install = (python.path, "-m", "pip", "install", "--user", f"python-pkcs11=={python.pkcs11_version}")
    return f"run as the same user on {host}: " + shell_line(t"{install}")
