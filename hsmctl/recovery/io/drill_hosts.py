"""A second configuration file of cloudhsm-cli, in the home folder of the login on a client host.

Its name follows from the cluster's id, so that a resumed drill finds it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import AbstractContextManager

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Unreachable
from hsmctl.connection import Service
from hsmctl.host.io.context_clients import ConnectedClient, ContextClients
from hsmctl.host.io.host_files import parse_configuration
from hsmctl.host.rules.client_check import CLI, CLI_FOLDER
from hsmctl.host.rules.probe import PORTS

_MISSING = "/nonexistent/hsmctl-drill"
_TRY = """IFS= read -r cli; file=$(mktemp) || exit; trap 'rm -f "$file"' EXIT; cat > "$file"
CLOUDHSM_CONFIG_FILENAME="$file" timeout 20 "$cli" cluster hsm-info 2>&1; exit 0"""
_FILE = 'IFS= read -r cluster; file="$HOME/.hsmctl-drill-$cluster.cfg"'
_WRITE = f'{_FILE}; umask 077; cat > "$file" && echo "$file"'
_REMOVE = f'{_FILE}; rm -f -- "$file"'


class HostDrillFiles(Service):
    """A second configuration file of cloudhsm-cli on a client host."""

    def takes_own_file(self, host: str) -> bool:
        """Offer a configuration that names a missing file: a cloudhsm-cli that read it names that file in its error."""
        missing = dict.fromkeys(("client_cert_hsm_tls_path", "client_key_hsm_tls_path"), _MISSING)
        with self._connected(host) as client:
            return _MISSING in _run(client, _TRY, f"{client.entry.cli or CLI}\n{_changed(client, 0, missing)}")

    def write(self, host: str, cluster: Cluster, like: int) -> str:
        """Write a file for this cluster, with the certificates of the configured cluster at this index; its path."""
        members = {
            "cluster_id": cluster.cluster_id,
            "servers": [{"hostname": hsm.address, "port": min(PORTS), "enable": True} for hsm in cluster.active_hsms],
            "options": {"disable_key_availability_check": True},
        }
        with self._connected(host) as client:
            return _run(client, _WRITE, f"{cluster.cluster_id}\n{_changed(client, like, members)}").splitlines()[-1]

    def remove(self, host: str, cluster_id: str) -> None:
        """Remove the file of this cluster, if there is one."""
        with self._connected(host) as client:
            _run(client, _REMOVE, f"{cluster_id}\n")

    def _connected(self, host: str) -> AbstractContextManager[ConnectedClient]:
        return ContextClients(self.connection.hosts, self.context.clients, self.clock).connected(host)


def _changed(client: ConnectedClient, index: int, members: Mapping[str, object]) -> str:
    """The host's configuration with only the cluster at this index, and these members replaced."""
    path = f"{client.entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg"
    text = client.files.read(path)
    parse_configuration(f"{client.entry.name}: {path}", text)
    document = json.loads(text)
    chosen = [{**each, "cluster": {**each["cluster"], **members}} for each in document["clusters"][index : index + 1]]
    return json.dumps({**document, "clusters": chosen})


def _run(client: ConnectedClient, script: str, given: str) -> str:
    done = client.files.run(("sh", "-c", script), given.encode())
    if done.status:
        why = " ".join(done.stderr.decode(errors="replace").split())
        raise Unreachable(client.entry.name, why, "check that the login can write to its home folder and to /tmp")
    return done.stdout.decode(errors="replace")
