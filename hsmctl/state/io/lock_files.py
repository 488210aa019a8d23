"""Keeps two processes of this machine from changing the same cluster, host or token at once.

`Operations` holds the lock that is named after its target while a change runs. Each lock is an `flock` on a file in the
state folder, so the kernel frees it when its process ends, even after a crash. The file contains the holder's process
id, for messages. A team adds a lease in S3 (`shared_locks.py`).
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.base.private_files import private_folder


class FileLocks:
    """The locks of this machine, as the files of a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @contextmanager
    def hold(self, name: str, account: str = "") -> Iterator[None]:
        """Hold the lock while the context lasts.

        Args:
            account: If given, processes of other AWS accounts may hold the lock too. The file `name` is then locked in
                shared mode, which still excludes those who name no account, as earlier releases do.

        Raises:
            Conflict: another process holds it (the message names its pid), or the lock file cannot be created.
        """
        if account:
            with self._lock_file(name, fcntl.LOCK_SH), self._lock_file(f"{name}-{account}", fcntl.LOCK_EX):
                yield
        else:
            with self._lock_file(name, fcntl.LOCK_EX):
                yield

    @contextmanager
    def _lock_file(self, name: str, mode: int) -> Iterator[None]:
        path = self._path(name)
        try:
            private_folder(self._folder)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise _lock_error(path, error) from error
        try:
            try:
                _acquire(descriptor, name, mode)
            except OSError as error:
                raise _lock_error(path, error) from error
            try:
                yield
            finally:
                os.ftruncate(descriptor, 0)
        finally:
            os.close(descriptor)

    def holder(self, name: str, account: str = "") -> int | None:
        """Return the id of the process that holds the lock, for this account or for all, or None."""
        if account:
            return self.holder(f"{name}-{account}") or self.holder(name)
        try:
            with self._path(name).open() as file:
                pid = int(file.read())
                os.kill(pid, 0)
                return pid if _is_locked(file.fileno()) else None  # a killed holder's pid may have been reused
        except OSError, ValueError:
            return None

    def holder_elsewhere(self, name: str) -> str:  # noqa: ARG002 - the interface
        """Return an empty text, because no other machine can hold these locks."""
        return ""

    def confirm(self, name: str) -> None:
        """Do nothing, because a file lock cannot be lost while its process lives."""

    def _path(self, name: str) -> Path:
        return self._folder / f"{quote(name, safe='')}.lock"


def _lock_error(path: Path, error: OSError) -> Conflict:
    return Conflict(f"{path} cannot be locked", str(error.strerror), Command("doctor", cluster=None))


def _is_locked(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False


def _acquire(descriptor: int, name: str, mode: int) -> None:
    """Lock the file and write our pid into it; the error names the process that holds it."""
    try:
        fcntl.flock(descriptor, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.read(descriptor, 32).decode(errors="replace").strip() or "unknown"
        raise Conflict(
            f"{name} is being changed", f"by process {holder} on this machine", "wait until it has finished"
        ) from None
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, str(os.getpid()).encode(), 0)
