"""Waiting for a service has a time limit, can be cancelled, and never keeps the process alive."""

import asyncio
import gc
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import Future
from threading import Barrier, Event

import pytest

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.screens.state.background.background_threads import THREADS, call, stream, stream_calls, wait_for

pytestmark = pytest.mark.extended


async def test_a_value_and_an_error_come_back() -> None:
    assert await call(lambda: 7) == 7
    with pytest.raises(Conflict):
        await call(_fail)


async def test_an_answer_that_does_not_come_is_given_up() -> None:
    hang = Event()
    with apply_limit(TimeLimit(overall=0.02)), pytest.raises(Unreachable, match="no answer"):
        await call(lambda: hang.wait(10))
    hang.set()


async def test_thirty_two_calls_run_at_once() -> None:
    together = Barrier(THREADS)
    await asyncio.gather(*(call(lambda: together.wait(10)) for _ in range(THREADS)))


async def test_a_stream_hands_over_what_has_come_and_ends_with_its_error() -> None:
    go = Event()

    def source() -> Iterator[int]:
        yield 1
        go.wait(10)
        yield 2
        raise Conflict("the end")

    seen: list[int] = []

    async def listen() -> None:
        async for batch in stream(source):
            seen.extend(batch)
            go.set()

    with pytest.raises(Conflict, match="the end"):
        await listen()
    assert seen == [1, 2]


async def test_a_stream_nobody_listens_to_ends_after_its_item() -> None:
    begun, go, closed = Event(), Event(), Event()
    asked: list[int] = []

    def source() -> Iterator[int]:
        try:
            for number in range(100):
                asked.append(number)
                begun.set()
                yield number
                go.wait(10)
        finally:
            closed.set()

    async def listen() -> None:
        async for _ in stream(source):
            pass

    listening = asyncio.create_task(listen())
    assert await call(lambda: begun.wait(10))
    listening.cancel()
    with pytest.raises(asyncio.CancelledError):
        await listening
    go.set()
    assert await call(lambda: closed.wait(10))
    assert len(asked) <= 2


def test_a_call_that_hangs_does_not_keep_the_process() -> None:
    program = """
import asyncio, threading
from hsmctl.base.time_limit import TimeLimit, apply_limit
from hsmctl.screens.state.background.background_threads import stream_calls, call
async def main():
    try:
        with apply_limit(TimeLimit(overall=0.05)):
            await call(lambda: threading.Event().wait(60))
    except Exception as error:
        print(error)
asyncio.run(main())
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=20, check=True)
    assert done.stdout.startswith("no answer")
    assert done.stderr == ""


def _fail() -> None:
    raise Conflict("no")


async def test_an_error_that_nobody_waits_for_any_more_prints_nothing(caplog) -> None:
    future: Future[int] = Future()
    with pytest.raises(TimeoutError):
        await wait_for(future, 0.001)
    future.set_exception(Conflict("late", "nobody waits"))
    await asyncio.sleep(0.01)
    del future
    gc.collect()
    assert not caplog.records


async def test_work_that_ends_before_anybody_waits_loses_no_item() -> None:
    """The work often wins that race if it is short, and is given its turn at once."""
    usual_interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        for _ in range(2000):
            assert [batch async for batch in stream_calls(lambda emit: emit("result"))] == [("result",)]
    finally:
        sys.setswitchinterval(usual_interval)
