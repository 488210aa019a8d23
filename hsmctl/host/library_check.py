"""A check before every PKCS#11 login to a cluster: the library must be configured for that cluster.

PKCS#11 does not tell which cluster has answered, so the library's configuration file is read, on its host.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

from hsmctl.base.clock import Clock
from hsmctl.base.errors import Denied, Unreachable, UsageError
from hsmctl.base.fanout import within
from hsmctl.base.settings import Context
from hsmctl.base.settings_tokens import is_cloudhsm_library, names_aws
from hsmctl.host.approval import LoginGate
from hsmctl.host.io.host_files import HostFiles, parse_configuration
from hsmctl.host.io.trusted_ca import check_trusted_ca, read_trusted_ca
from hsmctl.host.rules.client_check import CLI_FOLDER, ClientConfiguration
from hsmctl.host.rules.probe import LOCAL
from hsmctl.host.rules.serving import not_served, serving
from hsmctl.token.io.address import ModuleAddress, NodeAddress, RemoteAddress, parse_address
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.aws.account import Account
    from hsmctl.host.io.client_hosts import HostConnections

_logger = logging.getLogger(__name__)
_OTHER_FILE = "CLOUDHSM_CONFIG_FILENAME"
_READ = (
    "sh",
    "-c",
    'IFS= read -r own; IFS= read -r usual; cat -- "${own:-${CLOUDHSM_CONFIG_FILENAME:-$usual}}"',
)
"""Prints the file that the library reads: the token's own, that of the host's environment, or the usual one."""
_VALID_SECONDS = 10.0
"""How long a passed check counts. One command logs in several times, and a host can be switched while the UI runs."""


class LibraryCheck:
    """A gate that checks the library's configuration before the next gate."""

    def __init__(
        self,
        context: Context,
        hosts: Callable[[], HostConnections],
        account: Callable[[], Account],
        gate: LoginGate,
        clock: Clock,
    ) -> None:
        self._context = context
        self._hosts = hosts
        self._account = account
        self._gate = gate
        self._clock = clock
        self._valid_until: dict[tuple[str, str], float] = {}

    @contextmanager
    def gate(self, replica: Replica, login: Login, deadline: float) -> Iterator[None]:
        """Allow one login, made inside the context.

        Raises:
            Unreachable: the library does not serve the cluster. Nothing was sent, and another token may serve it.
        """
        cluster_id = replica.cluster_id or replica.expected_cluster
        check_key = (replica.address, cluster_id)
        if cluster_id and self._valid_until.get(check_key, float("-inf")) < self._clock.monotonic():
            self._check(replica, cluster_id, deadline)
            self._valid_until[check_key] = self._clock.monotonic() + _VALID_SECONDS
        with self._gate(replica, login, deadline):
            yield

    def _check(self, replica: Replica, cluster_id: str, deadline: float) -> None:
        address = parse_address(replica.address)
        if isinstance(address, NodeAddress):  # the address is one that AWS lists for the cluster
            return
        if isinstance(address, RemoteAddress):
            host = address.host
            module = address.module
        else:
            host = LOCAL
            module = address
        with closing(self._hosts().connect(host, deadline)) as machine:
            files = HostFiles(machine, self._clock)
            configuration = self._configuration(files, host, module)
            if configuration is None:
                return
            trusted_ca = read_trusted_ca(files, configuration, cluster_id)
        library = f"token {replica.name}"
        if configuration.of(cluster_id) is not None and not names_aws(self._context):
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
                raise Unreachable(f"cannot read {cluster_id} through {library}", why, "hsmctl config show") from error
            # Keys must stay usable while AWS's API is not.
            _logger.warning("cannot check that %s serves %s: %s", library, cluster_id, error)
            return
        verdict = serving(configuration, cluster, clusters)
        if not verdict.serves:
            refusal = not_served(cluster, [(host, verdict)])
            raise Unreachable(f"cannot read {cluster_id} through {library}", refusal.why, refusal.hint)
        check_trusted_ca(host, trusted_ca, cluster)

    def _configuration(self, files: HostFiles, host: str, module: ModuleAddress) -> ClientConfiguration | None:
        """The library's configuration; None if there is none and the library is not CloudHSM's, such as a proxy."""
        folders = {entry.name: entry.config_folder for entry in self._context.clients}
        usual_path = f"{folders.get(host) or CLI_FOLDER}/cloudhsm-pkcs11.cfg"
        paths = f"{module.environment.get(_OTHER_FILE, '')}\n{usual_path}\n"
        run = files.run(_READ, paths.encode())
        if run.status == 0:
            return parse_configuration(f"the library's configuration on {host}", run.stdout.decode(errors="replace"))
        if not is_cloudhsm_library(module.path):
            return None
        why = run.stderr.decode(errors="replace").strip().removeprefix("cat: ")
        raise Unreachable(f"cannot tell which cluster the library on {host} serves", why, _NO_FILE)


_NO_FILE = "run configure-pkcs11 there, or check config_folder of this client"
