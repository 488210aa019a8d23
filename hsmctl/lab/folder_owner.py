"""Lock files that show which process owns a folder of the lab, and a safe way to end that process.

The lab's daemon and each HSM process lock one such file with flock for as long as they live, and `lab down` uses the
files to find and end them. A file contains the owner's pid and start time; the start time tells the owner from a later
process with the same pid.
"""

import fcntl
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

_EXIT_WAIT_SECONDS = 2.0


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
    """Lock a file until this process ends, write this process's id into it, and return the descriptor.

    Raises AlreadyLocked if another process has locked the file.
    """
    descriptor = _try_lock(path)
    os.ftruncate(descriptor, 0)
    os.pwrite(descriptor, f"{os.getpid()} {_process_start_time(os.getpid())}".encode(), 0)
    return descriptor


def still_owned(descriptor: int, path: Path) -> bool:
    """Return whether `path` is still the file that `descriptor` has locked, and was not deleted or replaced."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def is_owned(path: Path) -> bool:
    """Return whether a process has locked the file."""
    try:
        os.close(_try_lock(path))
    except AlreadyLocked:
        return True
    return False


def wait_free(path: Path, seconds: float) -> bool:
    """Wait until no process has the file locked. Return False if it is still locked after `seconds`."""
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
    """End the process that has locked the file, and return it; None if there is none or it is unknown.

    The process gets SIGCONT, in case it is frozen, and SIGTERM. If it does not exit in time, it gets SIGKILL.
    """
    try:
        os.close(_try_lock(path))
    except AlreadyLocked as error:
        if error.owner:
            _end_process(error.owner, path)
        return error.owner
    return None


def _try_lock(path: Path) -> int:
    """Lock a file without waiting and return the descriptor; raise AlreadyLocked if it is locked."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        fields = os.read(descriptor, 64).split()
        os.close(descriptor)
        raise AlreadyLocked(Owner(int(fields[0]), int(fields[1])) if len(fields) == 2 else None) from None
    return descriptor


def _process_start_time(pid: int) -> int | None:
    """Return the start time of a process in clock ticks since boot, or None if it does not exist."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return None
    # The second field is the program's name in parentheses and may hold anything; the start time is the 22nd.
    return int(stat.rpartition(")")[2].split()[19])


def _end_process(owner: Owner, lock: Path) -> None:
    """End a process, and wait until its lock is free."""
    _send_signal(owner, signal.SIGCONT)
    _send_signal(owner, signal.SIGTERM)
    if not wait_free(lock, _EXIT_WAIT_SECONDS):
        _send_signal(owner, signal.SIGKILL)
        wait_free(lock, _EXIT_WAIT_SECONDS)


def _send_signal(owner: Owner, signal_number: int) -> None:
    """Signal a process, but not a later one with the same pid. Some kernels and builds of Python have no pidfd."""
    if _process_start_time(owner.pid) == owner.started:
        with suppress(ProcessLookupError):
            os.kill(owner.pid, signal_number)
