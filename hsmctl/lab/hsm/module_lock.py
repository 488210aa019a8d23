"""The two locks of an HSM's PKCS#11 module: one for each call, one for a restart of the module."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hsmctl.lab.hsm.softhsm import notify_processes


class ModuleLock:
    """A lock that also makes SoftHSM notice changed object files before the next call.

    SoftHSM reads a folder again only after its counter was increased. Files that are copied or removed by hand do not
    increase it, so this lock compares the folder's modification time. When SoftHSM creates an object, it can also miss
    files that arrived shortly before; `look_again` covers this case.
    """

    def __init__(self, tokens: Path) -> None:
        self._tokens = tokens
        self._lock = threading.Lock()
        self._seen: dict[Path, int] = {}

    def __enter__(self) -> None:
        self._lock.acquire()
        for token, changed in self._changes():
            if self._seen.get(token) != changed:
                with suppress(OSError):  # locked or removed: tried again at the next call
                    notify_processes(token)
                    self._seen[token] = changed

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    def look_again(self) -> None:
        """Make SoftHSM read every folder again before the next call; the lock must be held."""
        self._seen.clear()

    def close(self) -> None:
        """Take the lock for good."""
        self._lock.acquire()

    def _changes(self) -> Iterator[tuple[Path, int]]:
        """Each token's folder and its modification time."""
        with suppress(FileNotFoundError), os.scandir(self._tokens) as entries:
            for entry in entries:
                yield Path(entry.path), entry.stat().st_mtime_ns


class RestartLock:
    """Shared by requests, exclusive for a restart of the module.

    SoftHSM finds new tokens only at its start, and open handles become invalid then. So it is restarted only while no
    request is running.
    """

    def __init__(self) -> None:
        self._change = threading.Condition()
        self._shared = 0
        self._exclusive = False

    @contextmanager
    def shared(self) -> Iterator[None]:
        """Hold the lock together with others; waits for an exclusive holder."""
        with self._change:
            self._change.wait_for(lambda: not self._exclusive)
            self._shared += 1
        try:
            yield
        finally:
            with self._change:
                self._shared -= 1
                self._change.notify_all()

    @contextmanager
    def exclusive(self, seconds: float) -> Iterator[None]:
        """Hold the lock alone; waits at most `seconds` for the others."""
        with self._change:
            self._change.wait_for(lambda: not self._exclusive)
            self._exclusive = True
            if not self._change.wait_for(lambda: not self._shared, seconds):
                self._release()
                raise TimeoutError("a request is still running")
        try:
            yield
        finally:
            with self._change:
                self._release()

    def _release(self) -> None:
        self._exclusive = False
        self._change.notify_all()
