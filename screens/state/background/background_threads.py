"""Runs the UI's blocking calls on a pool of threads, and hands their results to the event loop.

The pool has 32 threads, so that 32 HSMs can be asked at once. A cancelled call continues, but its result is dropped.
The threads are daemons, because a call that hangs in a vendor's library must not keep the process alive after quitting.
That rules out ThreadPoolExecutor, whose threads Python joins at exit.
"""

import asyncio
import queue
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextvars import copy_context
from functools import partial

from hsmctl.base.errors import Unreachable
from hsmctl.base.secret_rounds import new_round
from hsmctl.base.time_limit import seconds_left

THREADS = 32


class Pool:
    """Daemon threads that share one queue and start when needed."""

    def __init__(self, threads: int) -> None:
        self._work: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._threads_left = threads
        self._idle = threading.Semaphore(0)
        self._lock = threading.Lock()

    def submit[T](self, work: Callable[[], T]) -> Future[T]:
        """Queue `work` and return its future.

        It runs with a copy of the caller's context variables, which hold the time limit and the progress report.
        """
        future: Future[T] = Future()
        self._work.put(partial(copy_context().run, _run_into_future, work, future))
        with self._lock:
            if not self._idle.acquire(blocking=False) and self._threads_left:
                self._threads_left -= 1
                threading.Thread(target=self._serve, daemon=True, name="hsmctl-call").start()
        return future

    def _serve(self) -> None:
        while True:
            self._work.get()()
            self._idle.release()


_POOL = Pool(THREADS)


async def call[T](work: Callable[[], T]) -> T:
    """Run `work` on a thread and return its result.

    Raises:
        Unreachable: the overall time limit is over; a later result is dropped.
    """
    seconds = seconds_left()
    try:
        async with asyncio.timeout(seconds):
            return await asyncio.wrap_future(_POOL.submit(work))
    except TimeoutError:
        raise Unreachable("no answer", f"waited {seconds:.0f} s", "press r to try again") from None


def start[T](work: Callable[[], T]) -> Future[T]:
    """Run `work` on a thread. It runs to its end even if nothing waits for it."""
    return _POOL.submit(work)


async def wait_for[T](future: Future[T], seconds: float | None = None) -> T:
    """Wait for a result.

    Raises:
        TimeoutError: the time limit is over; the work continues.
    """
    result = asyncio.wrap_future(future)
    result.add_done_callback(_retrieve_exception)
    async with asyncio.timeout(seconds):
        await asyncio.wait([result])  # unlike `shield`, it logs no error that comes after the time limit
    return result.result()


def _retrieve_exception[T](result: asyncio.Future[T]) -> None:
    """Keep asyncio from printing the traceback of an error that nobody waited for any more."""
    if not result.cancelled():
        result.exception()


async def stream[T](source: Callable[[], Iterator[T]]) -> AsyncIterator[tuple[T, ...]]:
    """Yield what a generator produces, in batches as it arrives.

    One thread runs the whole generator, which keeps its own time limit.
    """

    def run(emit: Callable[[T], None]) -> None:
        for item in source():
            emit(item)

    async for batch in stream_calls(run):
        yield batch


async def stream_calls[T](work: Callable[[Callable[[T], None]], object]) -> AsyncIterator[tuple[T, ...]]:
    """Run `work(emit)` on a thread, and yield the items that it passes to `emit`, in batches.

    If the caller stops reading, the next `emit` raises and so ends the work. No time limit is applied here; the work
    must keep its own.
    """
    loop = asyncio.get_running_loop()
    items: list[T] = []
    wake_up = asyncio.Event()
    ended = asyncio.Event()
    stopped = threading.Event()

    def add_item(item: T) -> None:
        items.append(item)
        wake_up.set()

    def end(_: object) -> None:
        """Runs after every `add_item`. `running.done()` can be true before them, if the work was very short."""
        ended.set()
        wake_up.set()

    def emit(item: T) -> None:
        if stopped.is_set():
            raise _ReaderGone
        loop.call_soon_threadsafe(add_item, item)

    running = asyncio.wrap_future(_POOL.submit(lambda: work(emit)))
    running.add_done_callback(end)
    try:
        while not ended.is_set() or items:
            await wake_up.wait()
            wake_up.clear()
            batch = tuple(items)
            items.clear()
            if batch:
                yield batch
        await running
    finally:
        stopped.set()
        running.cancel()


class _ReaderGone(Exception):
    """Ends work whose results are no longer read."""


def _run_into_future[T](work: Callable[[], T], future: Future[T]) -> None:
    """Run `work` and store its result or exception in `future`, unless that was already cancelled."""
    if not future.set_running_or_notify_cancel():
        return
    try:
        with new_round():
            future.set_result(work())
    except BaseException as error:  # noqa: BLE001 - raised again where the future is awaited
        future.set_exception(error)
