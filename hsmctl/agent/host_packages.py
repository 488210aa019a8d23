"""A program for a client host that describes its Python and installs python-pkcs11 there, without pip.

The token agent needs that package for key operations. `token/io/remote_agent.py` sends this program over SSH, as it
does the agent, followed by the wheels, if any. They are unpacked in the home folder of the SSH user. The answer is one
line of JSON, whose `problem` is empty if the package can be used.

Python 3.9 and the standard library only: this file is sent to client hosts.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from hsmctl.agent.host_python import PACKAGES, load_package

_UNFINISHED = ".unpacking-"
"""The prefix of the temporary folders in which wheels are unpacked."""
_ABANDONED_SECONDS = 600
"""The age at which an unfinished folder belongs to a process that was killed."""
_IMPORT = "import sys; sys.path.append(sys.argv[1]); import pkcs11._pkcs11, pkcs11.attributes"


def main(header: Mapping[str, Any], read: Callable[[int], bytes]) -> None:
    """Install the wheels, if there are any, and print a description of this Python.

    Args:
        header: Has `wheels`, the size and SHA-256 of each, and `libraries`, the PKCS#11 libraries of which one should
            exist.
        read: Reads the given number of bytes from standard input.
    """
    wheels = [(read(size), sha256) for size, sha256 in header["wheels"]]
    failure = _install(wheels) if wheels else ""
    answer = {
        "path": sys.executable,
        "version": platform.python_version(),
        "abi": f"{sys.implementation.name}-{sys.version_info[0]}.{sys.version_info[1]}{sys.abiflags}",
        "machine": os.uname().machine,
        "has_glibc": platform.libc_ver()[0] == "glibc",
        "has_library": any(map(_may_be_loaded, header["libraries"])),
        # `load_package` imports python-pkcs11, and returns why it cannot be used, or "".
        "problem": failure or load_package(),
    }
    sys.stdout.write(f"\n{json.dumps(answer)}\n")


def _may_be_loaded(library: str) -> bool:
    """Return whether a library exists, or is a bare name, which cannot be checked without loading it."""
    return "/" not in library or os.access(library, os.F_OK)  # the loader searches for a bare name


def _install(wheels: Sequence[tuple[bytes, str]]) -> str:
    """Unpack the wheels, test the import, and move them into place; return the error, or "" on success."""
    import zipfile  # only an installation needs it

    if any(hashlib.sha256(wheel).hexdigest() != sha256 for wheel, sha256 in wheels):
        return "the wheels did not arrive whole"
    folder = Path(PACKAGES)
    os.umask(0o077)
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        _remove_abandoned(folder.parent)
        with tempfile.TemporaryDirectory(prefix=_UNFINISHED, dir=folder.parent) as unfinished:
            unpacked = Path(unfinished, "new")
            for wheel, _ in wheels:
                zipfile.ZipFile(io.BytesIO(wheel)).extractall(unpacked)
            if import_error := _import_error(unpacked):
                return f"python-pkcs11 cannot be imported from {folder.parent}: {import_error}"
            if folder.exists():
                folder.rename(Path(unfinished, "old"))
            unpacked.rename(folder)
    except OSError as error:
        return f"cannot write to {folder.parent}: {error.strerror}"
    return ""


def _remove_abandoned(parent: Path) -> None:
    """Delete the temporary folders that killed installations have left."""
    import shutil

    for unfinished in parent.glob(f"{_UNFINISHED}*"):
        if time.time() - unfinished.stat().st_mtime > _ABANDONED_SECONDS:
            shutil.rmtree(unfinished, ignore_errors=True)


def _import_error(folder: Path) -> str:
    """Import the package from a folder in a child process, and return the error, or "" on success.

    The import can fail on a file system with noexec, for example. It also writes the bytecode.
    """
    command = (sys.executable, "-I", "-S", "-c", _IMPORT, str(folder))
    run = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - this Python
    if run.returncode:
        return run.stderr.strip().rpartition("\n")[2] or f"exit status {run.returncode}"
    return ""
