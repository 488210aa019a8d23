"""Finds and ends the processes that a test, or a run of the tests, has started."""

import os
import signal
import time
from collections.abc import Container
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_LOAD = os.open("/proc/loadavg", os.O_RDONLY)
_START_TIME = 19
"""The position of a process's start time in /proc/PID/stat, after its name."""


def children_of(pid: int) -> set[int]:
    """The processes that any thread of this process has started or adopted."""
    children = set()
    with suppress(FileNotFoundError, ProcessLookupError):
        for thread in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(FileNotFoundError, ProcessLookupError):
                children.update(map(int, (thread / "children").read_text().split()))
    return children


class Moment(NamedTuple):
    """A place in the order in which processes start. The kernel notes a start in ticks; the id decides within one."""

    ticks_since_boot: int
    pid: int


def present_moment() -> Moment:
    """The moment that no process which has started so far comes after."""
    ticks = int(time.clock_gettime(time.CLOCK_BOOTTIME) * os.sysconf("SC_CLK_TCK"))
    newest_pid = int(os.pread(_LOAD, 256, 0).split()[-1])
    return Moment(ticks, newest_pid)


def children_started_by(moment: Moment) -> set[int]:
    """The children of this process that had started by that moment."""
    older = set()
    for child in children_of(os.getpid()):
        with suppress(FileNotFoundError, ProcessLookupError):
            fields_after_name = Path(f"/proc/{child}/stat").read_text().rpartition(")")[2].split()
            if Moment(int(fields_after_name[_START_TIME]), child) <= moment:
                older.add(child)
    return older


def kill_descendants(pid: int, spared: Container[int] = ()) -> None:
    """Kill all descendants of a process, except the spared children and theirs."""
    for child in children_of(pid):
        if child not in spared:
            with suppress(ProcessLookupError):
                os.kill(child, signal.SIGSTOP)  # so that it starts no other
                kill_descendants(child)
                os.kill(child, signal.SIGKILL)
