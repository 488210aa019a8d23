"""A live lab with a cluster, a copy restored from its backup, and two client hosts that can be pointed at either."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from support import fork_server
from support.forked_runs import CLIENT, data, hsmctl, own_lab

from hsmctl.lab.client.configuration_file import Installation
from hsmctl.lab.client.software import install

HOSTS = ("app1", "app2")


@dataclass(frozen=True)
class OriginalAndCopy:
    """Commands run with `support.forked_runs.hsmctl`. At first app1 serves the original and app2 the copy."""

    folder: Path
    original: str
    copy: str
    """The id of the restored cluster; its name is `copy`."""
    backup: str
    installations: dict[str, Installation]
    addresses: dict[str, list[str]] = field(default_factory=dict)
    """The addresses of the HSMs, by cluster id, as they were when a host was first pointed at the cluster."""

    @property
    def context_file(self) -> Path:
        return self.folder / "lab" / "context.toml"

    def password_file(self, user: str) -> Path:
        """The password that `admin` or `ops_cu` had when the backup was taken."""
        return self.folder / "lab" / "secrets" / user

    def point(self, host: str, *clusters: str) -> None:
        """Configure a host with the addresses of these clusters and without a cluster id, as `client fix` does."""
        addresses = [address for cluster in clusters for address in self.addresses_of(cluster)]
        for component in ("cli", "pkcs11"):
            document = json.loads((self.folder / CLIENT / "etc" / f"cloudhsm-{component}.cfg").read_text())
            entry = document["clusters"][0]["cluster"]
            entry.pop("cluster_id", None)
            entry["servers"] = [{"hostname": address, "port": 2223, "enable": True} for address in addresses]
            self.installations[host].configuration(component).write_text(json.dumps(document))

    def addresses_of(self, cluster: str) -> list[str]:
        if cluster not in self.addresses:
            self.addresses[cluster] = data(f"hsm list {cluster}", "[].address")
        return self.addresses[cluster]


def restore(backup: str, name: str) -> str:
    """Restore a backup to a cluster with one HSM; returns its id."""
    hsmctl(f"cluster create --from-backup {backup} --tag Name={name} --allow-single-az test")
    hsmctl(f"hsm add {name}")
    return data(f"cluster show {name}", "cluster_id")


@contextmanager
def original_and_copy() -> Iterator[OriginalAndCopy]:
    """Each cluster has one HSM. The hosts run on this machine, behind `exec`."""
    with own_lab("--hsms 1 --seed-keys 2 --delay 0") as folder:
        original = data("cluster list", "[0].cluster_id")
        hsmctl("lab fault inject backup-taken")
        backup = data("backup list", "[0].backup_id")
        copy = restore(backup, "copy")
        installations = {host: install(folder / host) for host in HOSTS}
        for installation in installations.values():
            program = installation.bin / "cloudhsm-cli"
            program.write_text(program.read_text().replace(sys.executable, os.environ[fork_server.VARIABLE]))
        lab = OriginalAndCopy(folder, original, copy, backup, installations)
        text = lab.context_file.read_text().partition("[[context.lab.clients]]")[0]
        for host, installation in installations.items():
            text += f'[[context.lab.clients]]\nname = "{host}"\nexec = ["env"]\n'
            text += f'cli = "{installation.bin}/cloudhsm-cli"\nconfig_folder = "{installation.etc}"\n\n'
        lab.context_file.write_text(text)
        lab.point("app1", original)
        lab.point("app2", copy)
        yield lab
