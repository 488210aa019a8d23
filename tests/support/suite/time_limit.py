"""A pytest plugin that fails a test which hangs, shows the stacks of all threads and kills the test's children.

pytest-timeout either needs SIGALRM, which hsmctl sets and pauses for its own time limits, or ends the whole process.
"""

import faulthandler
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
from support.suite.processes import Moment, children_started_by, kill_descendants, present_moment

SECONDS = 360
"""Many times what a test takes on a busy machine. The few that play whole records have a mark `time_limit`."""
SLOW_SECONDS = 4 * 3600
ENDLESS = 86_400
"""Seconds that no test lives to see: a test that ends has not waited for them."""
_SIGNAL = signal.SIGUSR2
_REPEAT_SECONDS = 5
"""A test is interrupted again after this time, because its cleanup can hang too."""
_MOST_INTERRUPTIONS = 12
"""After these the process ends. pytest-xdist then names the test and starts another process."""


@dataclass
class _Phase:
    """The setup, the call or the teardown of a test."""

    failure: str
    deadline: float
    began: Moment
    interruptions: int = 0


class Watchdog:
    """Interrupts the main thread when the phase that it runs is overdue."""

    def __init__(self) -> None:
        self._phase: _Phase | None = None
        signal.signal(_SIGNAL, self._interrupt)
        threading.Thread(target=self._watch, name="time limit of tests", daemon=True).start()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        with self._limit(item):
            return (yield)

    pytest_runtest_setup = pytest_runtest_call
    pytest_runtest_teardown = pytest_runtest_call

    def pytest_enter_pdb(self) -> None:
        self._phase = None

    @contextmanager
    def _limit(self, item: pytest.Item) -> Iterator[None]:
        seconds = _seconds_for(item)
        failure = f"{item.nodeid} timed out after {seconds:g} s"
        phase = _Phase(failure, time.monotonic() + seconds, present_moment())
        self._phase = phase
        try:
            yield
        finally:
            self._phase = None
        if phase.interruptions:  # the test has swallowed the interruption
            pytest.fail(failure)

    def _watch(self) -> None:
        pause = threading.Event()  # tests replace time.sleep
        while not pause.wait(0.5):
            phase = self._phase
            if phase is None or time.clock_gettime(time.CLOCK_MONOTONIC) < phase.deadline:
                continue
            phase.deadline += _REPEAT_SECONDS
            phase.interruptions += 1
            if phase.interruptions > _MOST_INTERRUPTIONS:
                os._exit(1)
            signal.pthread_kill(threading.main_thread().ident, _SIGNAL)

    def _interrupt(self, *_: object) -> None:
        phase = self._phase
        if phase is not None and phase.interruptions:
            faulthandler.dump_traceback(sys.__stderr__)
            kill_descendants(os.getpid(), spared=children_started_by(phase.began))
            pytest.fail(phase.failure)


def _seconds_for(item: pytest.Item) -> float:
    if marker := item.get_closest_marker("time_limit"):
        return marker.args[0]
    if typed_seconds := item.config.getoption("time_limit"):
        return typed_seconds
    return SLOW_SECONDS if item.get_closest_marker("slow") else SECONDS


def pytest_addoption(parser):
    says = f"Fail a test that takes longer. Default: {SECONDS}, and {SLOW_SECONDS} for slow tests."
    parser.addoption("--time-limit", type=float, metavar="SECONDS", help=says)


def pytest_configure(config):
    config.addinivalue_line("markers", "time_limit(seconds): fail this test if it takes longer")
    config.pluginmanager.register(Watchdog())
