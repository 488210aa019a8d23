"""The configuration files of the emulated client in the format of SDK 5: cloudhsm-cli.cfg and one for each component.

See the user guide, configure-sdk-5. Before configuration, the host name is literally `%%HSM_IP_ADDRESS%%`. Unknown
members are kept.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hsmctl.lab.client.answer import SetupError
from hsmctl.lab.folder import write_private

UNCONFIGURED = "%%HSM_IP_ADDRESS%%"
PORT = 2223
NO_DISCOVERY = "lab_no_discovery"
"""A member of a server entry that only the lab has: the client has not learned of other HSMs yet."""
CERTIFICATE_STORAGE = "enable_certificate_storage"
ECDH_WITHOUT_KDF = "enable_ecdh_without_kdf"
"""Options of the PKCS#11 library. UNCONFIRMED: their names in the file."""
COMPONENTS = ("cli", "pkcs11")
"""The components installed on the lab's client host."""


@dataclass(frozen=True, slots=True)
class Installation:
    """A folder like /opt/cloudhsm."""

    root: Path

    @classmethod
    def below(cls, host: Path) -> Installation:
        """The installation in the folder of a client host."""
        return cls(host / "opt" / "cloudhsm")

    @property
    def etc(self) -> Path:
        """Configuration files and the certificate of the customer CA."""
        return self.root / "etc"

    @property
    def bin(self) -> Path:
        """Programs."""
        return self.root / "bin"

    @property
    def library(self) -> Path:
        """The PKCS#11 library."""
        return self.root / "lib" / "libcloudhsm_pkcs11.so"

    @property
    def run(self) -> Path:
        """Logs."""
        return self.root / "run"

    @property
    def customer_ca(self) -> Path:
        """The default certificate for verifying HSMs."""
        return self.etc / "customerCA.crt"

    def configuration(self, component: str) -> Path:
        """The configuration file of a component."""
        return self.etc / f"cloudhsm-{component}.cfg"

    def log(self, component: str) -> Path:
        """The log file of a component."""
        return self.run / f"cloudhsm-{component}.log"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEntry:
    """One configured cluster."""

    cluster_id: str | None
    addresses: tuple[tuple[str, int], ...]
    ca: Path
    certificate: Path | None
    key: Path | None
    availability_check: bool
    discovers: bool = False
    """Whether the client also connects to HSMs that are not configured."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LibrarySettings:
    """The settings of the PKCS#11 library; the defaults permit everything."""

    availability_check: bool = False
    certificate_storage: bool = True
    ecdh_without_kdf: bool = True
    retries: bool = True


def library_settings(installation: Installation, cluster_id: str) -> LibrarySettings:
    """The settings for a cluster; the defaults if the client is not configured for it, as in a restore test."""
    try:
        entries = [each["cluster"] for each in read(installation.configuration("pkcs11"))["clusters"]]
    except (SetupError, KeyError, TypeError):
        return LibrarySettings()
    for entry in entries:
        if entry.get("cluster_id") == cluster_id:
            options = entry.get("options", {})
            return LibrarySettings(
                availability_check=not options.get("disable_key_availability_check", False),
                certificate_storage=options.get(CERTIFICATE_STORAGE, False),
                ecdh_without_kdf=options.get(ECDH_WITHOUT_KDF, False),
                retries=entry.get("retry_mode") != "off",
            )
    return LibrarySettings()


def read(path: Path) -> dict[str, Any]:
    """Read a configuration file."""
    try:
        document = json.loads(path.read_text())
    except (OSError, ValueError) as error:
        raise SetupError(f"Could not read configuration file at location {path}: {error}") from error
    if not isinstance(document, dict) or not document.get("clusters"):
        raise SetupError(f"Config key clusters is missing in {path}")
    return document


def write(path: Path, document: Mapping[str, Any]) -> None:
    """Write a configuration file."""
    write_private(path, json.dumps(document, indent=2).encode() + b"\n")


def server_entries(addresses: Sequence[str]) -> list[dict[str, Any]]:
    """The `servers` entry for these addresses."""
    return [{"hostname": address, "port": PORT, "enable": True} for address in addresses]


def select_cluster(document: Mapping[str, Any], cluster_id: str) -> ClusterEntry:
    """The cluster with this id or, without an id, the only configured cluster."""
    found = [each.get("cluster", {}) for each in document["clusters"]]
    if cluster_id:
        found = [each for each in found if each.get("cluster_id") == cluster_id]
        if not found:
            raise SetupError(f"Cluster {cluster_id} is not in the configuration file")
    elif len(found) > 1:
        raise SetupError("multiple clusters provided in configuration file. Please specify `cluster-id`")
    return _cluster(found[0])


def _cluster(entry: Mapping[str, Any]) -> ClusterEntry:
    enabled = [each for each in entry.get("servers", ()) if each.get("enable", True)]
    for server in enabled:
        if server["hostname"] == UNCONFIGURED:
            raise SetupError(f"Config key hostname has invalid value {UNCONFIGURED}")
    options = entry.get("options", {})
    return ClusterEntry(
        cluster_id=entry.get("cluster_id"),
        addresses=tuple((each["hostname"], int(each.get("port", PORT))) for each in enabled),
        ca=_referenced(entry, "hsm_ca_file") or Path("/opt/cloudhsm/etc/customerCA.crt"),
        certificate=_referenced(entry, "client_cert_hsm_tls_path"),
        key=_referenced(entry, "client_key_hsm_tls_path"),
        availability_check=not options.get("disable_key_availability_check", False),
        discovers=not any(NO_DISCOVERY in each for each in enabled),
    )


def _referenced(entry: Mapping[str, Any], name: str) -> Path | None:
    """The path of a file named in the configuration."""
    if name not in entry:
        return None
    path = Path(entry[name])
    if not path.is_file():
        raise SetupError(f"Could not read configuration-referenced file {name} at location {path}")
    return path
