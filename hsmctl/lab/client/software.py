"""Installs the emulated Client SDK on a lab's client host: a folder like /opt/cloudhsm, and an AWS role.

The tools are Python modules behind small launcher scripts, so hsmctl can run them by path, locally and over SSH. The
PKCS#11 library is only a placeholder file; scripts in front of the host's Pythons redirect hsmctl's agent, which would
load it, to `python.py`. An existing configuration is kept, because the operator may have changed it.
"""

import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from hsmctl.agent.boot import BOOT, PYTHONS
from hsmctl.agent.frame import LAB_PLACEHOLDER
from hsmctl.base.shell_lines import posix_line
from hsmctl.lab.client.configuration_file import (
    CERTIFICATE_STORAGE,
    COMPONENTS,
    ECDH_WITHOUT_KDF,
    PORT,
    UNCONFIGURED,
    Installation,
    read,
    server_entries,
    write,
)
from hsmctl.lab.folder import write_private

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PYTHON_FOLDER = "usr/bin"
"""The folder of the Python scripts, relative to a host's folder. It precedes SYSTEM_PATH in PATH."""
_PROGRAM_MODE = 0o700
_PUBLIC_MODE = 0o644
"""The certificate must be readable by every process that loads the library."""


def install(folder: Path) -> Installation:
    """Install the tools below the client host's folder; launcher scripts are always replaced."""
    installation = Installation.in_host_folder(folder)
    for subfolder in (installation.bin, installation.etc, installation.run):
        subfolder.mkdir(mode=0o700, parents=True, exist_ok=True)
    root = str(installation.root)
    role_exports = _role_exports(folder)
    _write_launcher(installation.bin / "cloudhsm-cli", "", "hsmctl.lab.client.cloudhsm_cli", root)
    for component in COMPONENTS:
        _write_launcher(
            installation.bin / f"configure-{component}", role_exports, "hsmctl.lab.client.configure", root, component
        )
        if not installation.configuration(component).exists():
            write(installation.configuration(component), initial_configuration(installation, component))
    _install_library(installation, folder / PYTHON_FOLDER)
    return installation


def _install_library(installation: Installation, python_folder: Path) -> None:
    """Write the library's placeholder, and a script for each Python that intercepts hsmctl's agent."""
    note = f"{LAB_PLACEHOLDER} Only the Pythons in {python_folder} can use it: remove the client's setting python\n"
    write_private(installation.library, note.encode())
    pythons = {}
    for name in PYTHONS:
        if python := shutil.which(name, path=SYSTEM_PATH):
            pythons[name] = python
    pythons["python3"] = sys.executable  # it has python-pkcs11, as a host has after `client fix`
    for name, python in pythons.items():
        # hsmctl starts the agent with BOOT, its boot code, as the fourth argument; other calls get the real Python.
        unless_agent = posix_line(t'[ "$4" = {BOOT} ] || exec {python} "$@"\n')
        _write_launcher(
            python_folder / name, unless_agent, "hsmctl.lab.client.python", str(installation.library), python
        )


def configure(installation: Installation, cluster_id: str, addresses: Sequence[str], authority: bytes) -> None:
    """Set the HSM addresses and the CA certificate `authority` for every unconfigured component.

    The first call in a lab also enables the library's optional features and, if there is only one HSM, disables the key
    availability check.
    """
    library = read(installation.configuration("pkcs11"))["clusters"][0]["cluster"]
    # The first call always stores this option, so its absence marks an installation that was never configured.
    first_time = CERTIFICATE_STORAGE not in library.get("options", {})
    if not installation.customer_ca.exists():
        write_private(installation.customer_ca, authority)
        installation.customer_ca.chmod(_PUBLIC_MODE)
    for component in COMPONENTS:
        document = read(installation.configuration(component))
        entry = document["clusters"][0]["cluster"]
        is_new = [server["hostname"] for server in entry["servers"]] == [UNCONFIGURED]
        if is_new:
            entry |= {"cluster_id": cluster_id, "servers": server_entries(addresses)}
        if first_time and len(addresses) == 1:
            entry.setdefault("options", {})["disable_key_availability_check"] = True
        if first_time and component == "pkcs11":
            entry.setdefault("options", {}).update({CERTIFICATE_STORAGE: True, ECDH_WITHOUT_KDF: True})
        if is_new or first_time:
            write(installation.configuration(component), document)


def write_role(folder: Path, region: str, endpoint_url: str, access_key_id: str, secret: str) -> None:
    """Write the AWS configuration and credentials with which the configure tools call DescribeClusters."""
    config = f"[default]\nregion = {region}\nendpoint_url = {endpoint_url}\n"
    credentials = f"[default]\naws_access_key_id = {access_key_id}\naws_secret_access_key = {secret}\n"
    write_private(folder / "role" / "config", config.encode())
    write_private(folder / "role" / "credentials", credentials.encode())


def _role_exports(folder: Path) -> str:
    """Return the shell commands that select the host's AWS role, unless the caller has set another one."""
    names = {"AWS_CONFIG_FILE": "config", "AWS_SHARED_CREDENTIALS_FILE": "credentials"}
    files = [t"{name}=${{{name}:-{folder / 'role' / file}}}" for name, file in names.items()]
    return posix_line(t"export {files}\n")


def initial_configuration(installation: Installation, component: str) -> dict[str, object]:
    """Return the initial configuration of a component, as after its installation."""
    return {
        "clusters": [
            {
                "type": "hsm1",
                "cluster": {
                    "hsm_ca_file": str(installation.customer_ca),
                    "servers": [{"hostname": UNCONFIGURED, "port": PORT, "enable": True}],
                    "options": {"disable_key_availability_check": False},
                },
            }
        ],
        "logging": {
            "log_type": "file",
            "log_file": str(installation.log(component)),
            "log_level": "info",
            "log_interval": "daily",
        },
    }


def _write_launcher(path: Path, preamble: str, module: str, *words: str) -> None:
    """Write a shell script that runs `preamble` and then the Python module with these arguments."""
    # -P: a folder called hsmctl in the working directory must not be imported instead of this installation.
    command = posix_line(t'exec {sys.executable} -P -m {(module, *words)} "$@"')
    write_private(path, f"#!/bin/sh\n{preamble}{command}\n".encode())
    path.chmod(_PROGRAM_MODE)
