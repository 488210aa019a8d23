"""Lock files that show which process owns a folder, and how to end that process.

The file is locked with flock and contains pid and start time, which distinguishes a process from a later one with the
same pid.
"""

from __future__ import annotations

import fcntl
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

_PATIENCE_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class Owner:
    """A process: its id and start time, in clock ticks since boot (/proc/PID/stat)."""

    pid: int
    started: int


class AlreadyLocked(Exception):
    """Another process has locked the file."""

    def __init__(self, owner: Owner | None) -> None:
        super().__init__(f"owned by {owner.pid}" if owner else "owned by an unknown process")
        self.owner = owner


def lock_file(path: Path) -> int:
    """Lock a file until this process ends; returns the descriptor.

    Raises:
        AlreadyLocked: another process has locked it.
    """
    descriptor = _locked(path)
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, f"{os.getpid()} {_started(os.getpid())}".encode(), 0)
    return descriptor


def still_owned(descriptor: int, path: Path) -> bool:
    """Whether the file at this path is still the one that the descriptor has locked."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def is_owned(path: Path) -> bool:
    """Whether a process has locked the file."""
    try:
        os.close(_locked(path))
    except AlreadyLocked:
        return True
    return False


def wait_free(path: Path, seconds: float) -> bool:
    """Wait until no process has locked the file; False after `seconds`."""
    deadline = time.monotonic() + seconds
    while owned := is_owned(path):
        if time.monotonic() > deadline:
            break
        time.sleep(0.01)
    return not owned


@contextmanager
def exclusive_lock(path: Path) -> Iterator[None]:
    """Lock a file while the context is open; waits for other processes."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def end_owner(path: Path) -> Owner | None:
    """End the process that has locked the file, with SIGCONT and SIGTERM, then SIGKILL; returns that process."""
    try:
        os.close(_locked(path))
    except AlreadyLocked as owned:
        if owned.owner:
            _end_process(owned.owner, path)
        return owned.owner
    return None


def _locked(path: Path) -> int:
    """Lock a file; returns the descriptor."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        fields = os.read(descriptor, 64).split()
        os.close(descriptor)
        raise AlreadyLocked(Owner(int(fields[0]), int(fields[1])) if len(fields) == 2 else None) from None
    return descriptor


def _started(pid: int) -> int | None:
    """The start time of a process, or None if it does not exist."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The second field is the program's name in parentheses and may hold anything; the start time is the 22nd.
    return int(stat.rpartition(")")[2].split()[19])


def _end_process(owner: Owner, lock: Path) -> None:
    """End a process, and wait until its lock is free."""
    _send_signal(owner, signal.SIGCONT)
    _send_signal(owner, signal.SIGTERM)
    if not wait_free(lock, _PATIENCE_SECONDS):
        _send_signal(owner, signal.SIGKILL)
        wait_free(lock, _PATIENCE_SECONDS)


def _send_signal(owner: Owner, number: int) -> None:
    """Signal a process, but not a later one with the same pid. Some kernels and builds of Python have no pidfd."""
    if _started(owner.pid) == owner.started:
        with suppress(ProcessLookupError):
            os.kill(owner.pid, number)
