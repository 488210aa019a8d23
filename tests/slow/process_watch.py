"""What other users of this machine could learn from its list of processes while a test runs."""

import os
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_PAUSE = 0.05
_ROUNDS = 20
"""A process is read in each of its first so many rounds, when it is likely to exec, and then once in so many."""


@contextmanager
def watching_processes() -> Iterator[set[bytes]]:
    """Collect the arguments and the environments of the processes that start from now on."""
    texts: set[bytes] = set()
    over = threading.Event()
    earlier = _process_ids()

    def collect() -> None:
        ages: Counter[str] = Counter()
        while not over.wait(_PAUSE):
            running = _process_ids()
            earlier.intersection_update(running)  # ids are used again
            ages = Counter({process: ages[process] + 1 for process in running - earlier})
            for process, age in ages.items():
                if age < _ROUNDS or age % _ROUNDS == 0:
                    with suppress(OSError):  # it has ended
                        texts.update(Path(f"/proc/{process}/{name}").read_bytes() for name in ("cmdline", "environ"))

    thread = threading.Thread(target=collect)
    thread.start()
    try:
        yield texts
    finally:
        over.set()
        thread.join()


def _process_ids() -> set[str]:
    return set(filter(str.isdigit, os.listdir("/proc")))  # noqa: PTH208 - twenty times a second
