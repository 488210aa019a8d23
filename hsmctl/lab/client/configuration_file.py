"""Reads and writes the Client SDK 5 configuration files on the lab's emulated client host.

Each component (cloudhsm-cli, the PKCS#11 library) has one JSON file, as in the user guide (configure-sdk-5). The
emulated configure tools write them, and the emulated CLI and library read from them which HSMs to connect to. Until a
component is configured, its host name is literally `%%HSM_IP_ADDRESS%%`. Unknown JSON members are kept.
"""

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
"""A lab-only member of a server entry, which keeps the client from discovering the other HSMs."""
CERTIFICATE_STORAGE = "enable_certificate_storage"
ECDH_WITHOUT_KDF = "enable_ecdh_without_kdf"
"""Options of the PKCS#11 library. UNCONFIRMED: their names in the file."""
COMPONENTS = ("cli", "pkcs11")
"""The components installed on the lab's client host."""


@dataclass(frozen=True, slots=True)
class Installation:
    """The paths of an SDK installation, whose `root` corresponds to /opt/cloudhsm."""

    root: Path

    @classmethod
    def in_host_folder(cls, host: Path) -> Installation:
        """Return the installation inside the folder of an emulated client host."""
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
class SdkClusterEntry:
    """One configured cluster."""

    cluster_id: str | None
    addresses: tuple[tuple[str, int], ...]
    ca: Path
    """The customer's CA certificate, with which the HSMs are verified."""
    certificate: Path | None
    """The client certificate for mutual TLS, if any; `key` is its private key."""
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
    """Read the PKCS#11 library's settings for a cluster.

    Returns the permissive defaults if the client is not configured for that cluster, as in a restore test.
    """
    try:
        entries = [item["cluster"] for item in read(installation.configuration("pkcs11"))["clusters"]]
    except SetupError, KeyError, TypeError:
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


def select_cluster(document: Mapping[str, Any], cluster_id: str) -> SdkClusterEntry:
    """Return the configured cluster with this id, or the only one if the id is empty.

    Raises SetupError if it is missing, ambiguous or not validly configured.
    """
    entries = [item.get("cluster", {}) for item in document["clusters"]]
    if cluster_id:
        entries = [entry for entry in entries if entry.get("cluster_id") == cluster_id]
        if not entries:
            raise SetupError(f"Cluster {cluster_id} is not in the configuration file")
    elif len(entries) > 1:
        raise SetupError("multiple clusters provided in configuration file. Please specify `cluster-id`")
    return _parse_cluster(entries[0])


def _parse_cluster(entry: Mapping[str, Any]) -> SdkClusterEntry:
    enabled = [server_entry for server_entry in entry.get("servers", ()) if server_entry.get("enable", True)]
    for server in enabled:
        if server["hostname"] == UNCONFIGURED:
            raise SetupError(f"Config key hostname has invalid value {UNCONFIGURED}")
    for older_setting in ("client_cert_path", "client_key_path"):
        _referenced_file(entry, older_setting)
    options = entry.get("options", {})
    return SdkClusterEntry(
        cluster_id=entry.get("cluster_id"),
        addresses=tuple((server_entry["hostname"], int(server_entry.get("port", PORT))) for server_entry in enabled),
        ca=_referenced_file(entry, "hsm_ca_file") or Path("/opt/cloudhsm/etc/customerCA.crt"),
        certificate=_referenced_file(entry, "client_cert_hsm_tls_path"),
        key=_referenced_file(entry, "client_key_hsm_tls_path"),
        availability_check=not options.get("disable_key_availability_check", False),
        discovers=not any(NO_DISCOVERY in server_entry for server_entry in enabled),
    )


def _referenced_file(entry: Mapping[str, Any], name: str) -> Path | None:
    """Return the path in the member `name`, or None if it is absent. Raises SetupError if it is no file."""
    if name not in entry:
        return None
    path = Path(entry[name])
    if not path.is_file():
        raise SetupError(f"Could not read configuration-referenced file {name} at location {path}")
    return path
