"""Runs collected tests in a fork of pytest, with at most one switch off."""

import faulthandler
import ipaddress
import json
import os
import resource
import shutil
import signal
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from _pytest.runner import runtestprotocol

_HANGING_SECONDS = 90
_MOST_BYTES = 4 << 30
"""Without its refusal, a loop may never end."""


class Result(NamedTuple):
    """How one test went. Its seconds are CPU time."""

    test: str
    failed: bool
    seconds: float
    reached: list[int]


def function_of(test: str) -> str:
    return test.partition("[")[0]


def run_forked(items: Sequence[pytest.Item], seconds: float, off: int | None = None) -> list[Result]:
    """Run tests, and leave out the further cases of a function that has used up the seconds.

    With a switch off, the first failure ends the run. A test that hangs or ends its process has failed.
    """
    with tempfile.TemporaryFile("w+") as file:
        child = os.fork()
        if not child:
            try:
                _confine()
                for result in _run(items, seconds, off):
                    print(json.dumps(result), file=file, flush=True)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        with suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)
        for folder in Path(os.environ["PYTEST_DEBUG_TEMPROOT"]).glob("*/*"):
            shutil.rmtree(folder, ignore_errors=True)
        file.seek(0)
        results = (Result(*json.loads(line)) for line in file)
        return list({result.test: result for result in results}.values())


def _run(items: Sequence[pytest.Item], seconds: float, off: int | None) -> Iterator[Result]:
    """Yield a failure before each test, which stands if the process ends, and the true result after it."""
    board = import_module("hsmctl.board")
    spent: dict[str, float] = defaultdict(float)
    for item, following in zip_longest(items, items[1:]):
        if off is None and spent[function_of(item.nodeid)] > seconds:
            continue
        yield Result(item.nodeid, failed=True, seconds=0, reached=[])
        board.states[:] = bytes(len(board.states))
        if off is not None:
            board.states[off] = board.OFF
        faulthandler.dump_traceback_later(_HANGING_SECONDS, exit=True, file=2)
        began = _cpu_seconds()
        failed = any(report.failed for report in runtestprotocol(item, log=False, nextitem=following))
        used = _cpu_seconds() - began
        spent[function_of(item.nodeid)] += used
        reached = [number for number, state in enumerate(board.states[:]) if state == board.REACHED]
        yield Result(item.nodeid, failed, used, reached)
        if failed and off is not None:
            return


def _cpu_seconds() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def _confine() -> None:
    """Keep code that lacks a guard on this machine. The suite has dropped the caller's variables of AWS."""
    os.setpgid(0, 0)
    os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_ENDPOINT_URL="http://127.0.0.1:9")
    resource.setrlimit(resource.RLIMIT_DATA, (_MOST_BYTES, _MOST_BYTES))
    sys.addaudithook(_refuse_other_hosts)


def _refuse_other_hosts(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and isinstance(arguments[1], tuple):
        host = arguments[1][0]
        if host != "localhost" and not ipaddress.ip_address(host).is_loopback:
            raise ConnectionRefusedError(f"{host} is not this machine")
