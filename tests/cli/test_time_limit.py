"""Commands end by their time limit, wherever they wait."""

import signal
import threading
import time

import click
import pytest
from support.command_run import hsmctl
from support.host.memory_clients import HangingConsoles
from support.world import HSMS, World

from hsmctl.app.root import root
from hsmctl.base import time_limit
from hsmctl.base.alarm import alarm, alarm_paused, stop_after, time_limit_error
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.cli.time_limit import interrupt_after


@pytest.mark.parametrize("words", [("user", "list"), ("quorum", "status"), ("quorum", "token"), ("mtls", "status")])
def test_a_client_host_that_hangs_ends_by_the_time_limit(words: tuple[str, ...]) -> None:
    world = World()
    world.consoles = HangingConsoles(world.consoles.cluster, threading.Event())
    ran = hsmctl(world, *words, "--timeout", "300ms")
    assert ran.code == ExitCode.UNKNOWN  # if it had waited, the host would have answered
    assert "timed out" in ran.err


def test_a_sync_check_has_a_limit_too_and_keeps_what_aws_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_limit, "OVERALL_SECONDS", 0.5)
    world = World()
    world.consoles = HangingConsoles(world.consoles.cluster, threading.Event())
    world.estate.keys = {HSMS[1]: [4.0, 4.0]}
    ran = hsmctl(world, "sync", "check", "--via", "host")
    assert ran.code == ExitCode.NO
    assert f"4 on {HSMS[1]}" in ran.out


def ignoring() -> None:
    """Wait on after the first end."""
    try:
        time.sleep(20)
    except Unreachable:
        time.sleep(20)


def test_an_end_that_is_ignored_comes_again_and_none_comes_later() -> None:
    with pytest.raises(Unreachable), alarm(0.05, time_limit_error, again=0.2):
        ignoring()
    assert signal.getitimer(signal.ITIMER_REAL)[0] == 0


def test_an_outer_limit_outlasts_an_inner_one_and_a_prompt() -> None:
    with stop_after(1000):
        with interrupt_after(100), alarm_paused():
            assert signal.getitimer(signal.ITIMER_REAL)[0] == 0
        assert signal.getitimer(signal.ITIMER_REAL)[0] > 100


def without_limit(command: click.Command) -> set[str]:
    if isinstance(command, click.Group):
        return set().union(*(without_limit(command.get_command(None, name)) for name in command.list_commands(None)))
    return set() if any("--timeout" in each.opts for each in command.params) else {command.name}


def test_every_command_that_ends_by_itself_has_a_time_limit() -> None:
    assert without_limit(root) == {"ui", "help"}  # they wait for a person


def test_a_change_at_its_time_limit_says_how_to_resume_it(tmp_path) -> None:
    world = World()
    world.clock.sleep = lambda _: signal.raise_signal(signal.SIGALRM)
    ran = hsmctl(world, "hsm", "add", "--timeout", "1h", folder=tmp_path)
    assert ran.code == ExitCode.UNKNOWN
    assert "operation resume" in ran.err
    assert "timed out" in ran.err
