"""Tests parallel work: a dead, slow or failing target neither hides the others nor passes the deadline."""

import threading
import time

import pytest

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.fanout import fan_out

CLOCK = SystemClock()


def test_every_target_has_one_outcome() -> None:
    def work(target: int) -> int:
        if target == 7:
            raise Denied("seven", "no")
        return target * 2

    outcomes = dict(fan_out(range(100), work, clock=CLOCK, deadline=CLOCK.monotonic() + 10))

    assert len(outcomes) == 100
    assert outcomes[3] == Ok(6)
    failed = outcomes[7]
    assert isinstance(failed, Failed)
    assert isinstance(failed.error, Denied)


def test_a_hanging_target_fails_at_the_deadline_after_the_others_finished() -> None:
    release = threading.Event()

    def work(target: str) -> str:
        if target == "hangs":
            release.wait()
        return target

    began = time.monotonic()
    outcomes = dict(fan_out(["hangs", "a", "b"], work, clock=CLOCK, deadline=began + 0.2))
    release.set()  # only now, so the outcomes cannot have waited for it

    assert outcomes["a"] == Ok("a")
    assert isinstance(outcomes["hangs"], Failed)
    assert isinstance(outcomes["hangs"].error, Unreachable)


def test_an_unexpected_error_is_raised() -> None:
    def work(_: int) -> int:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        list(fan_out([1], work, clock=CLOCK, deadline=CLOCK.monotonic() + 10))


def test_no_targets_have_no_outcomes() -> None:
    assert list(fan_out([], str, clock=CLOCK, deadline=0)) == []
