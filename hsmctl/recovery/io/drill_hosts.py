"""Manages a second configuration file for cloudhsm-cli on a client host, for a restore test (drill).

With that file, `drill_client.py` reads the test's temporary cluster without changing the host's regular configuration.
The file is in the home folder of the login user. Its name is derived from the cluster's id, so that a resumed test
finds it again. The shell scripts below read their argument from the first line of standard input.
"""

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

_NONEXISTENT_PATH = "/nonexistent/hsmctl-drill"
_PROBE_SCRIPT = """IFS= read -r cli; file=$(mktemp) || exit; trap 'rm -f "$file"' EXIT; cat > "$file"
CLOUDHSM_CONFIG_FILENAME="$file" timeout 20 "$cli" cluster hsm-info 2>&1; exit 0"""
_SET_FILE_PATH = 'IFS= read -r cluster; file="$HOME/.hsmctl-drill-$cluster.cfg"'
_WRITE_SCRIPT = f'{_SET_FILE_PATH}; umask 077; cat > "$file" && echo "$file"'
_REMOVE_SCRIPT = f'{_SET_FILE_PATH}; rm -f -- "$file"'


class HostDrillFiles(Service):
    """Writes and removes the configuration file for a temporary cluster on a client host.

    `host` is always the name of a client host in hsmctl's settings.
    """

    def takes_own_file(self, host: str) -> bool:
        """Return whether the host's cloudhsm-cli reads the file that CLOUDHSM_CONFIG_FILENAME names.

        It is given a configuration that refers to a nonexistent certificate. If it reads that, its error names the
        path.
        """
        bad_settings = dict.fromkeys(("client_cert_hsm_tls_path", "client_key_hsm_tls_path"), _NONEXISTENT_PATH)
        with self._connect(host) as client:
            return _NONEXISTENT_PATH in _run_script(
                client, _PROBE_SCRIPT, f"{client.entry.cli or CLI}\n{_derive_configuration(client, 0, bad_settings)}"
            )

    def write(self, host: str, cluster: Cluster, template_index: int) -> str:
        """Write the configuration file for the temporary cluster, and return its path.

        The file lists the cluster's active HSMs with port 2223. It turns off the SDK's key availability check, which
        refuses keys that fewer than two HSMs have.

        Args:
            template_index: The position, in the host's regular configuration, of the cluster whose certificates are
                used.
        """
        settings = {
            "cluster_id": cluster.cluster_id,
            "servers": [{"hostname": hsm.address, "port": min(PORTS), "enable": True} for hsm in cluster.active_hsms],
            "options": {"disable_key_availability_check": True},
        }
        with self._connect(host) as client:
            return _run_script(
                client,
                _WRITE_SCRIPT,
                f"{cluster.cluster_id}\n{_derive_configuration(client, template_index, settings)}",
            ).splitlines()[-1]

    def remove(self, host: str, cluster_id: str) -> None:
        """Remove the file of this cluster, if there is one."""
        with self._connect(host) as client:
            _run_script(client, _REMOVE_SCRIPT, f"{cluster_id}\n")

    def _connect(self, host: str) -> AbstractContextManager[ConnectedClient]:
        return ContextClients(self.connection.hosts, self.context.clients, self.clock).connect(host)


def _derive_configuration(client: ConnectedClient, index: int, settings: Mapping[str, object]) -> str:
    """Return the host's configuration as JSON, with only the cluster at this index and these settings replaced.

    The file has the form `{"clusters": [{"cluster": {…}}, …]}`, and `settings` replace members of the inner object.
    `parse_configuration` is called only to raise DamagedConfiguration if the file has another form.
    """
    path = f"{client.entry.config_folder or CLI_FOLDER}/cloudhsm-cli.cfg"
    text = client.files.read(path)
    parse_configuration(f"{client.entry.name}: {path}", text)
    document = json.loads(text)
    clusters = [
        {**entry, "cluster": {**entry["cluster"], **settings}} for entry in document["clusters"][index : index + 1]
    ]
    return json.dumps({**document, "clusters": clusters})


def _run_script(client: ConnectedClient, script: str, stdin_text: str) -> str:
    result = client.files.run(("sh", "-c", script), stdin_text.encode())
    if result.status:
        why = " ".join(result.stderr.decode(errors="replace").split())
        raise Unreachable(client.entry.name, why, "check that the login can write to its home folder and to /tmp")
    return result.stdout.decode(errors="replace")
