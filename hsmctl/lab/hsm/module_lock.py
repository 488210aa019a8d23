"""The two locks around SoftHSM, the PKCS#11 module in the process of an emulated HSM.

`ModuleLock` is held for each call into SoftHSM and for direct access to its object files. `RestartLock` keeps a restart
of SoftHSM from interrupting a request. `Node` has one of each.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hsmctl.lab.hsm.softhsm import notify_processes


class ModuleLock:
    """A lock that also makes SoftHSM notice changed object files before the next call.

    SoftHSM rereads a token's folder only after its change counter was increased. Files that are copied or removed by
    hand do not increase it, so this lock watches the folder's modification time. When SoftHSM creates an object, it can
    also miss files that arrived shortly before; `force_rescan` covers this case.
    """

    def __init__(self, tokens: Path) -> None:
        """Create the lock. `tokens` is the folder that holds the folders of SoftHSM's tokens."""
        self._tokens = tokens
        self._lock = threading.Lock()
        self._notified_times: dict[Path, int] = {}

    def __enter__(self) -> None:
        self._lock.acquire()
        for token, modified_ns in self._modification_times():
            if self._notified_times.get(token) != modified_ns:
                with suppress(OSError):  # locked or removed: tried again at the next call
                    notify_processes(token)
                    self._notified_times[token] = modified_ns

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    def force_rescan(self) -> None:
        """Make SoftHSM read every folder again before the next call; the lock must be held."""
        self._notified_times.clear()

    def close(self) -> None:
        """Acquire the lock and never release it, so that no call runs during the shutdown."""
        self._lock.acquire()

    def _modification_times(self) -> Iterator[tuple[Path, int]]:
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
        """Hold the lock alone. Raises TimeoutError if the shared holders have not finished within `seconds`."""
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
