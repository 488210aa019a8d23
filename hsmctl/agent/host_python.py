"""Finds python-pkcs11 on a client host, in the folder where hsmctl installs it or among this Python's packages.

The token agent calls `load_package` before a key operation. The file is also run by itself with each Python of the
host, to choose the best, so it imports nothing of hsmctl.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import os
import site
import sys
from importlib.machinery import PathFinder

_RUNNING = sys.version_info[:2]
_OLDEST = (3, 9)
_NAME = f"python{_RUNNING[0]}.{_RUNNING[1]}"
_RELEASES = "0.9.4" if _RUNNING == _OLDEST else "0.10"
"""The version prefix of python-pkcs11 that the agent needs; 0.9.4 is the last release for Python 3.9."""
_FOLDER = os.path.expanduser("~/.local/share/hsmctl")  # noqa: PTH111 - pathlib is slow to import
PACKAGES = f"{_FOLDER}/packages-{_NAME}-{os.uname().machine}"
"""Where hsmctl unpacks the wheels. Hosts of several kinds may share a home folder."""


def load_package() -> str:
    """Import python-pkcs11, and return why it cannot be used, or an empty text."""
    if reason := _find_package():
        return reason
    try:
        __import__("pkcs11._pkcs11")
    except (ImportError, PermissionError) as error:  # fapolicyd refuses to open files that it does not trust
        return f"{sys.executable} cannot import python-pkcs11: {error}"
    return ""


def _find_package() -> str:
    """Add the package folders that -I and -S left out; return why python-pkcs11 is unusable, or nothing."""
    sys.path.append(PACKAGES)
    sys.dont_write_bytecode = True
    site.ENABLE_USER_SITE = True
    site.main()
    version = _installed_version()
    if not version:
        return f"{sys.executable} does not have the package python-pkcs11"
    if not f"{version}.".startswith(f"{_RELEASES}."):
        return f"{sys.executable} has python-pkcs11 {version}, and hsmctl needs {_RELEASES}"
    return ""


def _installed_version() -> str:
    """Return the version of the package that an import would load; empty if there is none."""
    package = PathFinder.find_spec("pkcs11")
    if package is None or package.origin is None:
        return ""
    packages_folder = package.origin.rsplit("/", 2)[0]
    for name in os.listdir(packages_folder):  # noqa: PTH208 - as above
        if name.startswith("python_pkcs11-"):
            return name.rpartition(".")[0].split("-")[1]
    return "of an unknown version"


def _ability() -> str:
    """Return what the agent can do with this Python: nothing, only list keys, or all operations."""
    if _RUNNING < _OLDEST:
        return "nothing"
    if _find_package():
        return "listing"
    return "operations"


if __name__ == "__main__":
    sys.stdout.write(_ability())
