"""Finds python-pkcs11 on a client host: in hsmctl's folder of the login, or among the packages of this Python.

As a program it prints what this Python is good for, so that the best of a host's Pythons is chosen. It therefore
imports nothing of hsmctl. Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import os
import site
import sys
from importlib.machinery import PathFinder

REQUIREMENT = "python-pkcs11>=0.10,<0.11"
_SERIES = ["0", "10"]
_RUNNING = sys.version_info[:2]
_NAME = f"python{_RUNNING[0]}.{_RUNNING[1]}"
_FOR_LISTING = (3, 9)
_FOR_PACKAGE = (3, 10)
_FOLDER = "~/.local/share/hsmctl"


def load_package() -> str:
    """Import python-pkcs11. Returns why it cannot be used, or an empty text."""
    if reason := _find_package():
        return reason
    try:
        __import__("pkcs11._pkcs11")
    except ImportError as error:
        return f"{sys.executable} cannot import python-pkcs11: {error}"
    return ""


def install_advice() -> str:
    """What to run on the host, so that the package is found."""
    import shlex

    python = shlex.quote(sys.executable)
    folder = f"{_FOLDER}/{_NAME}"
    before = ""
    if _RUNNING < _FOR_PACKAGE:
        python = "python3.11"
        folder = f"{_FOLDER}/{python}"
        before = f"install {python} (if the client has the setting python, change it too), and "
    elif PathFinder.find_spec("ensurepip") is None:  # Debian packages it separately
        before = f"install the package {_NAME}-venv, and "
    install = f"{folder}/bin/pip install --force-reinstall '{REQUIREMENT}'"
    return f"{before}run as the same user: {python} -m venv {folder} && {install}"


def _find_package() -> str:
    """Add the folders of packages to the path, which -I and -S left out. Returns what is wrong with python-pkcs11."""
    if _RUNNING < _FOR_PACKAGE:
        return f"python-pkcs11 needs Python 3.10 or newer, and {sys.executable} is {sys.version.split()[0]}"
    for libraries in {"lib", sys.platlibdir}:
        sys.path.append(os.path.expanduser(f"{_FOLDER}/{_NAME}/{libraries}/{_NAME}/site-packages"))  # noqa: PTH111 - pathlib is slow to import
    sys.dont_write_bytecode = True
    site.ENABLE_USER_SITE = True
    site.main()
    version = _installed_version()
    if not version:
        return f"{sys.executable} does not have the package python-pkcs11"
    if version.split(".")[:2] != _SERIES:
        return f"{sys.executable} has python-pkcs11 {version}, and hsmctl needs {'.'.join(_SERIES)}"
    return ""


def _installed_version() -> str:
    """The version of the package that an import would load; empty if there is none."""
    package = PathFinder.find_spec("pkcs11")
    if package is None or package.origin is None:
        return ""
    packages_folder = package.origin.rsplit("/", 2)[0]
    for name in os.listdir(packages_folder):  # noqa: PTH208 - as above
        if name.startswith("python_pkcs11-"):
            return name.rpartition(".")[0].split("-")[1]
    return "of an unknown version"


def _ability() -> str:
    if _RUNNING < _FOR_LISTING:
        return "nothing"
    if _RUNNING < _FOR_PACKAGE:
        return "listing"
    if _find_package():
        return "installing"
    return "operations"


if __name__ == "__main__":
    sys.stdout.write(_ability())
