"""Which cluster CloudHSM's PKCS#11 library serves: checked before every login, and used to choose a client host.

PKCS#11 does not tell which cluster has answered, so the library's configuration file is read, on its host.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.hints import NAME, NUMBER, PASSWORD_SOURCE, USER, set_token
from hsmctl.base.settings.tokens import is_cloudhsm_library, names_aws
from hsmctl.base.text_format import printable
from hsmctl.host.io.host_files import HostFiles, parse_configuration
from hsmctl.host.io.trusted_ca import check_trusted_ca, read_trusted_ca
from hsmctl.host.rules.client_check import CLI_FOLDER, ClientConfiguration, library_beside
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import not_served, serving
from hsmctl.token.io.address import ModuleAddress, NodeAddress, RemoteAddress, parse_address
from hsmctl.token.replicas import NoLibrary, entry_replica
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import time_share

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.host.io.client_hosts import HostConnections

_logger = logging.getLogger(__name__)
_OTHER_FILE = "CLOUDHSM_CONFIG_FILENAME"
_READ = (
    "sh",
    "-c",
    """IFS= read -r own; IFS= read -r folder; IFS= read -r library
test -e "$library" && printf installed; printf '\\0'
cat -- "$folder/cloudhsm-cli.cfg" 2>/dev/null; printf '\\0'
tr -d '\\000' 2>/dev/null <"$folder/customerCA.crt"; printf '\\0'
cat -- "${own:-${CLOUDHSM_CONFIG_FILENAME:-$folder/cloudhsm-pkcs11.cfg}}"
""",
)
"""Prints all in one round trip. Last is the library's file: the token's own, the environment's, or the usual one."""
_VALID_SECONDS = 10.0
"""How long a passed check counts. One command logs in several times, and a host can be switched while the UI runs."""
_ASK_SECONDS = 15.0
"""Time limit for asking which cluster an entry without `cluster` serves."""
_NO_FILE = "run configure-pkcs11 there, or check config_folder of this client"


class _OtherCluster(Unreachable):
    """The library's configuration was read, and is not for the cluster."""


class _Installation(NamedTuple):
    """What a host has of the CloudHSM client."""

    host: str
    has_library: bool
    configuration: ClientConfiguration | None
    why_unread: str
    """Why there is no configuration."""
    trusted_ca: str
    cli_configuration: str


class LibraryCheck:
    """Reads the configuration of libraries. Nothing is sent to an HSM."""

    def __init__(
        self,
        context: Context,
        hosts: Callable[[], HostConnections],
        account: Callable[[], Account],
        host_names: Callable[[str], Sequence[str]],
        clock: Clock,
    ) -> None:
        self._context = context
        self._hosts = hosts
        self._account = account
        self._host_names = host_names
        self._clock = clock
        self._valid_until: dict[tuple[str, str], float] = {}
        self._chosen_hosts: dict[str, str] = {}

    def check(self, replica: Replica, deadline: float) -> None:
        """Refuse a token whose library is not configured for its cluster.

        Raises:
            Unreachable: the library does not serve the cluster; another token may serve it.
        """
        if self._has_passed(replica):
            return
        host, module = _host_and_module(replica)
        installation = self._read(replica, deadline)
        if installation.configuration is not None:
            self._check_configuration(replica, installation, installation.configuration, deadline)
        elif is_cloudhsm_library(module.path):  # another library, such as a proxy, needs no such file
            what = f"cannot tell which cluster the library on {host} serves"
            raise Unreachable(what, installation.why_unread, _NO_FILE)
        self._note_passed(replica)

    def may_serve(self, replica: Replica) -> bool:
        """False if the library is known not to be configured for the expected cluster; a login names other faults."""
        try:
            self.check(replica, self._clock.monotonic() + _ASK_SECONDS)
        except Unreachable as error:
            return not isinstance(error, _OtherCluster)
        return True

    def locate(self, token: Replica, deadline: float) -> Replica:
        """An implied token with the address of the first library that serves its cluster; the last one comes first.

        Raises:
            NoLibrary: there is none, but cloudhsm-cli serves the cluster on a host.
            Unreachable: no host that answered serves the cluster.
            Denied: a host key or a login was refused. Then no other host is tried.
        """
        cluster_id = token.cluster_id
        last_host = self._chosen_hosts.get(cluster_id)
        hosts = sorted(self._host_names(cluster_id), key=lambda host: host != last_host)
        errors: list[HsmctlError] = []
        for index, host in enumerate(hosts):
            replica = replace(token, address=self._library_address(host))
            seconds = time_share(deadline, self._clock, len(hosts) - index - 1)
            try:
                self._check_implied(replica, self._clock.monotonic() + seconds)
            except (Unreachable, Conflict) as error:
                errors.append(error)
            else:
                self._chosen_hosts[cluster_id] = host
                return replica
        raise _joined_error(cluster_id, errors)

    def _library_address(self, host: str) -> str:
        module = library_beside(next(entry.cli for entry in self._context.clients if entry.name == host))
        return entry_replica(TokenEntry(name=host, module=module, host="" if host == LOCAL else host)).address

    def _check_implied(self, replica: Replica, deadline: float) -> None:
        if self._has_passed(replica):
            return
        cluster_id = replica.cluster_id
        installation = self._read(replica, deadline)
        try:
            configuration = _usable_configuration(replica, installation)
            self._check_configuration(replica, installation, configuration, deadline)
        except (NoLibrary, _OtherCluster) as error:
            if installation.cli_configuration:
                title = f"the configuration of cloudhsm-cli on {installation.host}"
                cli_configuration = parse_configuration(title, installation.cli_configuration)
                self._check_configuration(replica, installation, cli_configuration, deadline)
            raise NoLibrary(f"no PKCS#11 library for {cluster_id}", error.why, error.hint) from error
        self._note_passed(replica)

    def _has_passed(self, replica: Replica) -> bool:
        return self._valid_until.get((replica.address, _cluster_id(replica)), float("-inf")) >= self._clock.monotonic()

    def _note_passed(self, replica: Replica) -> None:
        self._valid_until[replica.address, _cluster_id(replica)] = self._clock.monotonic() + _VALID_SECONDS

    def _read(self, replica: Replica, deadline: float) -> _Installation:
        host, module = _host_and_module(replica)
        folders = {entry.name: entry.config_folder for entry in self._context.clients}
        folder = folders.get(host) or CLI_FOLDER
        paths = f"{module.environment.get(_OTHER_FILE, '')}\n{folder}\n{module.path}\n"
        with closing(self._hosts().shared(host, deadline)) as machine:
            run = machine.run(_READ, paths.encode(), deadline)
            complaint = printable(run.stderr.decode(errors="replace").strip().removeprefix("cat: "))
            parts = run.stdout.decode(errors="replace").split("\0", 3)
            if len(parts) < 4:
                raise Unreachable(
                    f"cannot read files on {host}", complaint, Command("client check", host, cluster=SAME_CLUSTER)
                )
            installed, cli_configuration, trusted_ca, text = parts
            if run.status:
                return _Installation(host, bool(installed), None, complaint, "", cli_configuration)
            configuration = parse_configuration(f"the library's configuration on {host}", text)
            entry = configuration.of(_cluster_id(replica))
            if entry is None or entry.ca_file != f"{folder}/customerCA.crt":
                trusted_ca = read_trusted_ca(HostFiles(machine, self._clock), configuration, _cluster_id(replica))
        return _Installation(host, bool(installed), configuration, "", trusted_ca, cli_configuration)

    def _check_configuration(
        self, replica: Replica, installation: _Installation, configuration: ClientConfiguration, deadline: float
    ) -> None:
        cluster_id = _cluster_id(replica)
        has_entry = any(entry.name == replica.name for entry in self._context.tokens)
        library = f"token {replica.name}" if has_entry else installation.host
        what = f"cannot read {cluster_id} through {library}"
        names_cluster = has_entry and bool(replica.cluster_id)
        if names_cluster and configuration.of(cluster_id) is not None and not names_aws(self._context):
            _logger.info("the addresses of %s were not checked, because the context names no AWS account", library)
            return
        try:
            cluster, clusters = within(
                lambda: self._account().with_neighbors(cluster_id),
                "AWS",
                clock=self._clock,
                deadline=(self._clock.monotonic() + deadline) / 2,  # the login needs the other half
            )
        except (Denied, Unreachable, UsageError) as error:
            if configuration.of(cluster_id) is None:
                why = "its library is configured for another cluster"
                raise _OtherCluster(what, why, Command("config show", cluster=None)) from error
            if not names_cluster:  # then nothing but its addresses ties it to the cluster
                raise
            # Keys must stay usable while AWS's API is not.
            _logger.warning("cannot check that %s serves %s: %s", library, cluster_id, error)
            return
        verdict = serving(configuration, cluster, clusters)
        if not verdict.serves:
            refusal = not_served(cluster, [(installation.host, verdict)])
            raise _OtherCluster(what, refusal.why, refusal.hint)
        check_trusted_ca(installation.host, installation.trusted_ca, cluster)


def _cluster_id(replica: Replica) -> str:
    return replica.cluster_id or replica.expected_cluster


def _host_and_module(replica: Replica) -> tuple[str, ModuleAddress]:
    address = parse_address(replica.address)
    if isinstance(address, RemoteAddress):
        return address.host, address.module
    if isinstance(address, NodeAddress):
        raise TypeError("a single HSM has no library")
    return LOCAL, address


def _usable_configuration(replica: Replica, installation: _Installation) -> ClientConfiguration:
    """The configuration of an installed library with one slot.

    Raises:
        NoLibrary: there is none. UNCONFIRMED: how the slots of several clusters can be told apart.
    """
    host, module = _host_and_module(replica)
    if not installation.has_library:
        configure = Command("client configure", host, cluster=replica.cluster_id)
        fix = f"install AWS's package cloudhsm-pkcs11 on {host}, then run: " + configure
        raise NoLibrary(host, f"{host} has no {module.path}", fix)
    if installation.configuration is None:
        raise NoLibrary(host, f"its configuration on {host} cannot be read ({installation.why_unread})", _NO_FILE)
    if len(installation.configuration.clusters) > 1:
        why = f"the library on {host} has several clusters, and PKCS#11 does not tell which slot is this one's"
        settings = {
            "module": module.path,
            "slot": NUMBER,
            "cluster": replica.cluster_id,
            "user": USER,
            "password": PASSWORD_SOURCE,
        }
        if host != LOCAL:
            settings["host"] = host
        raise NoLibrary(host, why, "add a token with its slot: " + set_token(NAME, **settings))
    return installation.configuration


def _joined_error(cluster_id: str, errors: Sequence[HsmctlError]) -> HsmctlError:
    """One error for all hosts, with the fix for the most promising: a host of another cluster comes last."""
    if len(errors) == 1:
        return errors[0]
    ranked = sorted(errors, key=lambda error: (not isinstance(error, NoLibrary), isinstance(error, _OtherCluster)))
    reasons = [error.why if isinstance(error, NoLibrary | _OtherCluster) else str(error) for error in ranked]
    if isinstance(ranked[0], NoLibrary):
        return NoLibrary(ranked[0].what, "; ".join(reasons), ranked[0].hint)
    return Unreachable(f"cannot read the keys of {cluster_id}", "; ".join(reasons), ranked[0].hint)
