"""Remembers the hosts to which only OpenSSH can log in, so that the built-in client does not fail there every time.

Since OpenSSH 9.8, sshd blocks an address after a few connections that end in a failed login. Each such host gets an
empty file in hsmctl's state folder. The files are a cache: one that is missing or not writable costs one failed login.
"""

import hashlib
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hsmctl.base.private_files import write_private

_FOLDER = "open-ssh"
_REMEMBERED_SECONDS = 7 * 24 * 3600
"""After this time the built-in client is tried again, because the keys may have changed."""


class OpenSshNote:
    """Whether one `ssh` command has recently logged in where the built-in client could not."""

    def __init__(self, state_folder: Path | None, command: Sequence[str]) -> None:
        """Without a state folder nothing is remembered."""
        name = hashlib.sha256(repr(tuple(command)).encode()).hexdigest()[:16]
        self._path = state_folder / _FOLDER / name if state_folder else None

    def is_set(self) -> bool:
        """Return whether OpenSSH should be tried first."""
        with suppress(OSError):
            return self._path is not None and abs(time.time() - self._path.stat().st_mtime) < _REMEMBERED_SECONDS
        return False

    def set(self) -> None:
        """Note that only OpenSSH has logged in."""
        if self._path:
            with suppress(OSError):
                write_private(self._path, b"")

    def clear(self) -> None:
        """Let the next connection begin with the built-in client."""
        if self._path:
            with suppress(OSError):
                self._path.unlink()
