"""Finds and ends the processes that a test, or a run of the tests, has started."""

import os
import signal
from collections.abc import Container
from contextlib import suppress
from pathlib import Path


def children_of(pid: int) -> set[int]:
    """The processes that any thread of this process has started or adopted."""
    children = set()
    with suppress(FileNotFoundError, ProcessLookupError):
        for thread in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(FileNotFoundError, ProcessLookupError):
                children.update(map(int, (thread / "children").read_text().split()))
    return children


def kill_descendants(pid: int, spared: Container[int] = ()) -> None:
    """Kill all descendants of a process, except the spared children and theirs."""
    for child in children_of(pid):
        if child not in spared:
            with suppress(ProcessLookupError):
                os.kill(child, signal.SIGSTOP)  # so that it starts no other
                kill_descendants(child)
                os.kill(child, signal.SIGKILL)
