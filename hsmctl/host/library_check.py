"""Checks before each login which cluster CloudHSM's PKCS#11 library on a client host is configured for.

PKCS#11 does not tell which cluster has answered, so a misconfigured host would silently use the keys of another
cluster. The library's configuration file is therefore read on its host, and compared with the HSM addresses from AWS.
The result is a `LibrarySetup`, with which the library is started.

`check` is for a token from the settings, which name its host and library. `search` is for an *implied* token, of which
only the cluster is known, and tries that cluster's hosts.
"""

import json
import logging
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.clock import Clock
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.documents import json_document
from hsmctl.base.errors import Denied, HsmctlError, Unreachable, UsageError
from hsmctl.base.fanout import run_within
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.base.settings.tokens import is_cloudhsm_library, names_aws
from hsmctl.base.text_format import printable
from hsmctl.base.time_limit import deadline_for_answer, end_of_limit
from hsmctl.host.host_choice import HostSearch
from hsmctl.host.io.host_files import ONLY_CERTIFICATES, HostFiles, parse_configuration
from hsmctl.host.io.trusted_ca import check_trusted_ca, read_trusted_ca
from hsmctl.host.rules.client_check import CLI_FOLDER, ClientConfiguration, library_beside
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import NotServing, judge_serving, not_served_error
from hsmctl.token.io.address import ModuleAddress, NodeAddress, RemoteAddress, parse_address
from hsmctl.token.replicas import NoLibrary, entry_replica
from hsmctl.token.rules.hsm_types import type_named
from hsmctl.token.rules.library_setup import LibrarySetup
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.aws.cluster import Cluster
    from hsmctl.host.io.client_hosts import HostConnections

_logger = logging.getLogger(__name__)
_CONFIG_VARIABLE = "CLOUDHSM_CONFIG_FILENAME"
_READ = (
    "sh",
    "-c",
    f"""IFS= read -r own; IFS= read -r folder; IFS= read -r library
test -e "$library" && printf installed; printf '\\0'
cat -- "$folder/cloudhsm-cli.cfg" 2>/dev/null; printf '\\0'
{ONLY_CERTIFICATES} 2>/dev/null <"$folder/customerCA.crt" | tr -d '\\000'; printf '\\0'
cat -- "${{own:-${{CLOUDHSM_CONFIG_FILENAME:-$folder/cloudhsm-pkcs11.cfg}}}}"
""",
)
"""Prints four parts, separated by NUL: `installed`, cloudhsm-cli.cfg, the CA file, the library's configuration. The
last is the file that the token's settings name, or else the environment's, or else the default."""
_VALID_SECONDS = 10.0
"""How long a passed check is cached. A command logs in often, but a host can change while the UI runs."""
_NO_FILE = "run configure-pkcs11 there, or check config_folder of this client"
_NO_LIBRARY = "install AWS's package cloudhsm-pkcs11 there, or correct the setting module"


class LibraryNotFound(Unreachable):
    """The host has no file at the path of a token's library."""


class _Installation(NamedTuple):
    """What a host has of the CloudHSM client."""

    host: str
    has_library: bool
    configuration: ClientConfiguration | None
    why_unread: str
    """Why the library's configuration could not be read; empty if it was."""
    trusted_ca: str
    cli_configuration: str
    """The text of cloudhsm-cli.cfg; empty if it cannot be read."""
    text: str = ""
    """The library's configuration as it is written."""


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
        """Prepare the check; `hosts` and `account` are called only when a host or AWS is needed.

        Args:
            context: The selected settings, with their lists of `tokens` and `clients`.
            host_names: Returns the names of the client hosts for a cluster id.
        """
        self._context = context
        self._hosts = hosts
        self._account = account
        self._host_names = host_names
        self._clock = clock
        self._passed: dict[tuple[str, str], tuple[float, LibrarySetup]] = {}

    def check(self, replica: Replica, deadline: float) -> LibrarySetup:
        """Return how the library of a token is configured for its cluster.

        The cluster is `replica.known_cluster_id`. That is `cluster_id` if the token's settings name one, and otherwise
        the cluster that the command asked about. A library without `cloudhsm` in its file name passes even without a
        configuration file.

        Raises Unreachable if the library does not serve the cluster; another token may serve it.
        """
        if setup := self._cached_setup(replica):
            return setup
        host, module = _host_and_module(replica)
        installation = self._read(replica, deadline)
        cluster = None
        if installation.configuration is not None:
            cluster = self._check_configuration(replica, installation, installation.configuration, deadline)
        elif is_cloudhsm_library(module.path):  # another library, such as a proxy, needs no such file
            if not installation.has_library and "/" in module.path:
                raise LibraryNotFound(f"cannot load {module.path}", f"{host} has no such file", _NO_LIBRARY)
            what = f"cannot tell which cluster the library on {host} serves"
            raise Unreachable(what, installation.why_unread, _NO_FILE)
        return self._cache_setup(replica, installation, cluster)

    def may_serve(self, replica: Replica) -> bool:
        """Return False if the library is known not to be configured for the cluster; a login finds other faults."""
        try:
            self.check(replica, end_of_limit(self._clock))
        except Unreachable as error:
            return not isinstance(error, NotServing)
        return True

    def search[T](
        self, token: Replica, deadline: float, start: Callable[[LibrarySetup, ExitStack], T]
    ) -> HostSearch[T]:
        """Describe, for `HostChoice`, how to find a host with the library for an implied token and start it.

        The search raises NoLibrary if no host has a usable library, but cloudhsm-cli serves the cluster on one.

        Args:
            start: Starts the library with a setup that has passed the check, and closes it with the stack.
        """

        def prepare(host: str, resources: ExitStack) -> Callable[[], T]:
            setup = self._check_implied(replace(token, address=self.library_address(host)), deadline)
            return partial(start, setup, resources)

        return HostSearch(
            cluster_id=token.cluster_id,
            hosts=self._host_names(token.cluster_id),
            prepare=prepare,
            none_serves=lambda errors: _joined_error(token.cluster_id, list(errors.values())),
        )

    def library_address(self, host: str) -> str:
        """Return the address of CloudHSM's library on a client host."""
        module = library_beside(next((entry.cli for entry in self._context.clients if entry.name == host), ""))
        return entry_replica(TokenEntry(name=host, module=module, host="" if host == LOCAL else host)).address

    def _check_implied(self, replica: Replica, deadline: float) -> LibrarySetup:
        """Check the library on one candidate host.

        If the library is missing or not configured for the cluster, this raises NoLibrary, which tells callers that
        cloudhsm-cli may still list the keys. So the configuration of cloudhsm-cli there is checked first, and if that
        is not for the cluster either, its error is raised instead.
        """
        if setup := self._cached_setup(replica):
            return setup
        cluster_id = replica.cluster_id
        installation = self._read(replica, deadline)
        try:
            configuration = _usable_configuration(replica, installation)
            cluster = self._check_configuration(replica, installation, configuration, deadline)
        except (NoLibrary, NotServing) as error:
            if installation.cli_configuration:
                title = f"the configuration of cloudhsm-cli on {installation.host}"
                cli_configuration = parse_configuration(title, installation.cli_configuration)
                self._check_configuration(replica, installation, cli_configuration, deadline)
            raise NoLibrary(f"no PKCS#11 library for {cluster_id}", error.why, error.hint) from error
        return self._cache_setup(replica, installation, cluster)

    def _cached_setup(self, replica: Replica) -> LibrarySetup | None:
        valid_until, setup = self._passed.get((replica.address, replica.known_cluster_id), (0.0, None))
        if setup is None or valid_until < self._clock.monotonic():
            return None
        return replace(setup, replica=replica)

    def _cache_setup(self, replica: Replica, installation: _Installation, cluster: Cluster | None) -> LibrarySetup:
        setup = _build_setup(replica, installation, cluster)
        self._passed[replica.address, replica.known_cluster_id] = (self._clock.monotonic() + _VALID_SECONDS, setup)
        return setup

    def _read(self, replica: Replica, deadline: float) -> _Installation:
        """Read the library's configuration, its CA file and the configuration of cloudhsm-cli on its host.

        One command reads all. A second is needed only if the configuration names another CA file than the default.
        """
        host, module = _host_and_module(replica)
        folders = {entry.name: entry.config_folder for entry in self._context.clients}
        folder = folders.get(host) or CLI_FOLDER
        paths = f"{module.environment.get(_CONFIG_VARIABLE, '')}\n{folder}\n{module.path}\n"
        with closing(self._hosts().shared(host, deadline)) as machine:
            run = machine.run(_READ, paths.encode(), deadline_for_answer(deadline))
            stderr_text = printable(run.stderr.decode(errors="replace").strip().removeprefix("cat: "))
            parts = run.stdout.decode(errors="replace").split("\0", 3)
            if len(parts) < 4:
                raise Unreachable(
                    f"cannot read files on {host}", stderr_text, Command("client check", host, cluster=SAME_CLUSTER)
                )
            installed, cli_configuration, trusted_ca, text = parts
            if run.status:
                return _Installation(host, bool(installed), None, stderr_text, "", cli_configuration)
            configuration = parse_configuration(f"the library's configuration on {host}", text)
            entry = configuration.entry_for(replica.known_cluster_id)
            if entry is None or entry.ca_file != f"{folder}/customerCA.crt":
                trusted_ca = read_trusted_ca(HostFiles(machine, self._clock), configuration, replica.known_cluster_id)
        return _Installation(host, bool(installed), configuration, "", trusted_ca, cli_configuration, text)

    def _check_configuration(
        self, replica: Replica, installation: _Installation, configuration: ClientConfiguration, deadline: float
    ) -> Cluster | None:
        """Raise an error unless the configuration is for the token's cluster, and return that cluster.

        Normally AWS is asked: one configured address must be an HSM of the cluster, none an HSM of another, and the CA
        file must be the cluster's.

        Keys must stay usable without AWS's API. So the operator's word is taken if the token's settings name the
        cluster (`names_cluster`) and the configuration has an entry that may be for it. The addresses then stay
        unchecked, and None is returned, in two cases: the context sets nothing about AWS (no clusters, account, region
        or profile), or AWS cannot be asked. AWS gets only half of the remaining time for such a token, to leave the
        rest for the login.

        If AWS cannot be asked about any other token, the error is NotServing if the configuration has no entry for the
        cluster, and otherwise that of AWS.
        """
        cluster_id = replica.known_cluster_id
        is_in_settings = any(entry.name == replica.name for entry in self._context.tokens)
        library = f"token {replica.name}" if is_in_settings else installation.host
        what = f"cannot read {cluster_id} through {library}"
        names_cluster = is_in_settings and bool(replica.cluster_id)
        if names_cluster and configuration.entry_for(cluster_id) is not None and not names_aws(self._context):
            _logger.info("the addresses of %s were not checked, because the context names no AWS account", library)
            return None
        if names_cluster:  # the login goes on without AWS, and needs the other half of the time
            deadline = (self._clock.monotonic() + deadline) / 2
        try:
            read_clusters = partial(self._account().cluster_and_neighbors, cluster_id)
            cluster, clusters = run_within(read_clusters, "AWS", clock=self._clock, deadline=deadline)
        except (Denied, Unreachable, UsageError) as error:
            if configuration.entry_for(cluster_id) is None:
                why = "its library is configured for another cluster"
                raise NotServing(what, why, Command("config show", cluster=None)) from error
            if not names_cluster:  # then nothing but its addresses ties it to the cluster
                raise
            # Keys must stay usable while AWS's API is not.
            _logger.warning("cannot check that %s serves %s: %s", library, cluster_id, error)
            return None
        verdict = judge_serving(configuration, cluster, clusters)
        if not verdict.serves:
            refusal = not_served_error(cluster, [(installation.host, verdict)])
            raise NotServing(what, refusal.why, refusal.hint, verdict=verdict)
        check_trusted_ca(installation.host, installation.trusted_ca, cluster)
        return cluster


def _build_setup(replica: Replica, installation: _Installation, cluster: Cluster | None) -> LibrarySetup:
    """Derive the library's setup from a configuration that passed the check.

    A file with several clusters is reduced to a private copy with the token's cluster only. A library that is not
    CloudHSM's gets an empty setup, because it may not read that file.
    """
    configuration = installation.configuration
    entry = configuration.entry_for(replica.known_cluster_id) if configuration else None
    if configuration is None or entry is None or not is_cloudhsm_library(_host_and_module(replica)[1].path):
        return LibrarySetup(replica=replica)
    private_configuration = ""
    if len(configuration.clusters) > 1:
        document = json_document(installation.text)
        own_entry = document["clusters"][configuration.clusters.index(entry)]
        private_configuration = json.dumps({**document, "clusters": [own_entry]})
    hsm_type = cluster.hsm_type if cluster else replica.hsm_type
    return LibrarySetup(
        replica=replica,
        private_configuration=private_configuration,
        checks_availability=entry.availability_check,
        stores_certificates=entry.certificate_storage or not type_named(hsm_type).stores_certificates,
        hsms=cluster.member_count if cluster else None,
    )


def _host_and_module(replica: Replica) -> tuple[str, ModuleAddress]:
    address = parse_address(replica.address)
    if isinstance(address, RemoteAddress):
        return address.host, address.module
    if isinstance(address, NodeAddress):
        raise TypeError("a single HSM has no library")
    return LOCAL, address


def _usable_configuration(replica: Replica, installation: _Installation) -> ClientConfiguration:
    """Return the configuration of an installed library.

    Raises:
        NoLibrary: there is none.
    """
    host, module = _host_and_module(replica)
    if not installation.has_library:
        configure = Command("client configure", host, cluster=replica.cluster_id)
        fix = f"install AWS's package cloudhsm-pkcs11 on {host}, then run: " + configure
        raise NoLibrary(host, f"{host} has no {module.path}", fix)
    if installation.configuration is None:
        raise NoLibrary(host, f"its configuration on {host} cannot be read ({installation.why_unread})", _NO_FILE)
    return installation.configuration


def _joined_error(cluster_id: str, errors: Sequence[HsmctlError]) -> HsmctlError:
    """Combine the errors of all hosts into one, with the hint of the host that is closest to working.

    A host that only lacks the library (NoLibrary) comes first, and one that is configured for another cluster
    (NotServing) last. If the first is NoLibrary, so is the result, which tells callers that cloudhsm-cli may still
    work.
    """
    if len(errors) == 1:
        return errors[0]
    ranked = sorted(errors, key=lambda error: (not isinstance(error, NoLibrary), isinstance(error, NotServing)))
    reasons = [error.why if isinstance(error, NoLibrary | NotServing) else str(error) for error in ranked]
    if isinstance(ranked[0], NoLibrary):
        return NoLibrary(ranked[0].what, "; ".join(reasons), ranked[0].hint)
    return Unreachable(f"cannot read the keys of {cluster_id}", "; ".join(reasons), ranked[0].hint)
