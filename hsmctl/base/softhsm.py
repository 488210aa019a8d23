"""Finds SoftHSM's PKCS#11 library, in which the lab's emulated HSMs keep their keys.

`scripts/setup` uses this module before any package is installed, so it must need only the standard library.
"""

from collections.abc import Mapping
from pathlib import Path

from hsmctl.base.extras import system_install_command

_FOLDERS = (
    "/usr/lib/softhsm",
    "/usr/lib64/softhsm",
    "/usr/lib64/pkcs11",  # Red Hat, Fedora and Amazon Linux
    "/usr/lib/pkcs11",
    "/usr/lib/x86_64-linux-gnu/softhsm",
    "/usr/lib/aarch64-linux-gnu/softhsm",
    "/opt/homebrew/lib/softhsm",
    "/usr/local/lib/softhsm",
)


def find_softhsm(environ: Mapping[str, str]) -> Path | None:
    """Return the file that HSMCTL_SOFTHSM names, or without it the library in a usual folder; else None."""
    if named := environ.get("HSMCTL_SOFTHSM"):
        paths = [Path(named)]
    else:
        paths = [Path(folder, "libsofthsm2.so") for folder in _FOLDERS]
    return next((path for path in paths if path.is_file()), None)


def explain_missing_softhsm(environ: Mapping[str, str]) -> tuple[str, str]:
    """Return why the library was not found, and the fix."""
    if named := environ.get("HSMCTL_SOFTHSM"):
        return f"HSMCTL_SOFTHSM names {named}, which is not a file", "correct HSMCTL_SOFTHSM, or unset it"
    why = "libsofthsm2.so is not in a usual folder, and HSMCTL_SOFTHSM does not name its path"
    return why, system_install_command(apt="softhsm2", dnf="softhsm", brew="softhsm")
