"""How long work may take with and without --timeout, and what its time-out says."""

from threading import Event

import pytest
from support.world import FakeClock

from hsmctl.base.clock import SystemClock
from hsmctl.base.errors import Conflict, TimedOut
from hsmctl.base.fanout import FanOut, run_within
from hsmctl.base.progress import record_activity, track_listing, waiting_on
from hsmctl.base.time_limit import (
    TimeLimit,
    answer_timeout,
    apply_limit,
    deadline_for_extras,
    larger_limit,
    seconds_left,
    timed_out,
)


@pytest.mark.parametrize(
    ("limit", "for_work", "for_one_answer", "for_extras"),
    [
        (TimeLimit(age=lambda: 600.0), 3000, 30, 30),
        (TimeLimit(overall=48 * 3600.0), 3600, 30, 30),
        (TimeLimit(typed=7200.0, age=lambda: 200.0), 7000, 7000, 3500),
        (TimeLimit(typed=10.0, age=lambda: 64.0, paused_seconds=60.0), 6, 30, 3),
    ],
)
def test_timeout_replaces_the_silence_and_the_overall_limit(limit, for_work, for_one_answer, for_extras):
    with apply_limit(limit):
        assert seconds_left() == for_work
        assert answer_timeout() == for_one_answer
        assert deadline_for_extras(FakeClock()) == for_extras


def test_threads_of_a_fan_out_have_the_limit_of_their_caller():
    with apply_limit(TimeLimit(typed=500.0)):
        assert run_within(answer_timeout, "app1", clock=SystemClock()) == 500


@pytest.mark.parametrize(
    ("typed", "seconds_to_go", "suggested"),
    [(None, None, "2h"), (5.0, None, "2m"), (600.0, None, "20m"), (60.0, 400.0, "10m"), (7200.0, None, "4h")],
)
def test_the_suggested_limit_is_larger_than_the_one_in_force(typed, seconds_to_go, suggested):
    with apply_limit(TimeLimit(typed=typed)):
        assert larger_limit(seconds_to_go) == suggested


def test_a_listing_estimates_the_rest_from_its_pace():
    clock = FakeClock()
    with track_listing("key", clock) as tally:
        clock.sleep(60)
        tally.add(range(2000), 10_000)
    assert tally.with_estimate == "read 2,000 of 10,000 keys, about 4 min left"


def test_a_late_target_says_what_it_waits_for_and_how_far_it_got():
    is_waiting = Event()
    released = Event()

    def list_keys(target):
        if target == "CloudWatch":
            released.wait()
            return
        with track_listing("key", FakeClock()) as tally, waiting_on("cloudhsm-cli on app1"):
            tally.add(range(4), 10)
            is_waiting.set()
            released.wait()

    fan = FanOut(["the client host", "CloudWatch"], list_keys, SystemClock())
    is_waiting.wait()
    errors = [str(fan.timeout_at(place).error) for place in (0, 1)]
    released.set()
    assert errors[0] == "the client host: timed out while waiting for cloudhsm-cli on app1; read 4 of 10 keys"
    assert errors[1] == "CloudWatch: timed out"


@pytest.mark.parametrize(("error", "still_open"), [(TimedOut("app1"), "app1"), (Conflict("app1"), "")])
def test_only_a_wait_that_has_timed_out_stays_open(error, still_open):
    with record_activity() as activity, pytest.raises(type(error)), waiting_on("app1"):
        raise error
    assert activity.waiting_for == still_open


def test_a_silence_names_its_length_and_both_remedies():
    error = timed_out("no answer from app1", silence=30, fix="check the connection")
    assert error.why == "timed out after 30 s of silence"
    assert error.hint == "check the connection; or allow more time with --timeout 2h"
