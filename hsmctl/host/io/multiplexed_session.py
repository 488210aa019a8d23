"""Opens any number of shells and TCP connections inside one session to a client host.

A session can take seconds to start, and each one is an entry in an audit log. So `ExecHost` starts
`agent/multiplexer.py` in its first one. This is the other end of that program.
"""

import itertools
import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from hsmctl.agent import multiplexer
from hsmctl.agent.multiplexer import CHUNK, CONNECT, DATA, END, MARK, SHELL, TAKEN, WINDOW, pack_frame, unpack_frame
from hsmctl.host.io.framed_shell import PYTHON, FramedSession

_FLUSH_SECONDS = 1.0
_LONGEST_LINE = 4 * CHUNK
_DAY = 24 * 3600.0
"""How long the threads wait in one call. It is the users of a channel who have deadlines."""


def multiplexer_command(shell: str) -> tuple[str, ...]:
    """Return the command line that starts the program on the host."""
    return (*PYTHON, Path(multiplexer.__file__).read_text(), shell)


class MultiplexedSession:
    """A session in which the multiplexer runs. Several threads can use it, and only `receive` of a channel waits."""

    def __init__(self, session: FramedSession) -> None:
        self._session = session
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._channels: dict[int, HostChannel] = {}
        self._last_words = b""
        self.running = True
        self._unsent: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._sender = threading.Thread(target=self._send_frames, daemon=True)
        self._sender.start()
        threading.Thread(target=self._deliver_frames, daemon=True).start()

    def open_shell(self) -> HostChannel:
        """Start a shell."""
        return self._open(SHELL, b"")

    def open_connection(self, address: str, port: int, seconds: float) -> HostChannel:
        """Connect from the host. The channel's first line is `open SECONDS` or `closed REASON`."""
        return self._open(CONNECT, f"{address} {port} {seconds}".encode())

    def close(self) -> None:
        """Send what is left, and end the session with all its channels."""
        self._unsent.put(b"")
        self._sender.join(_FLUSH_SECONDS)
        self._end(b"")
        self._session.close()

    def _open(self, kind: int, request: bytes) -> HostChannel:
        with self._lock:
            number = next(self._numbers)
            channel = HostChannel(partial(self._queue, number))
            if self.running:
                self._channels[number] = channel
            else:
                channel.deliver(END, self._last_words)
        self._queue(number, kind, request)
        return channel

    def _queue(self, number: int, kind: int, data: bytes) -> None:
        if kind == END:
            with self._lock:
                self._channels.pop(number, None)
        if self.running:
            self._unsent.put(pack_frame(number, kind, data))

    def _send_frames(self) -> None:
        while frame := self._unsent.get():
            self._session.send(frame, time.monotonic() + _DAY)

    def _deliver_frames(self) -> None:
        for number, kind, data in self._frames():
            if channel := self._channels.get(number):
                channel.deliver(kind, data)
        self._end(self._session.complaint().encode())
        self._unsent.put(b"")

    def _frames(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield the frames until the session ends, or one is damaged. Other output is skipped."""
        unfinished = b""
        with suppress(ValueError):
            while len(unfinished) <= _LONGEST_LINE and (part := self._session.receive(time.monotonic() + _DAY)) != b"":
                *lines, unfinished = (unfinished + (part or b"")).split(b"\n")
                yield from (unpack_frame(line) for line in lines if MARK in line)

    def _end(self, last_words: bytes) -> None:
        with self._lock:
            self.running = False
            self._last_words = last_words
            channels, self._channels = self._channels, {}
        for channel in channels.values():
            channel.deliver(END, last_words)


class HostChannel:
    """One shell or connection. It implements `RemoteStreams`."""

    def __init__(self, send_frame: Callable[[int, bytes], None]) -> None:
        self.running = True
        self._send_frame = send_frame
        self._changed = threading.Condition()
        self._received = bytearray()
        self._errors = b""
        self._taken = 0

    def deliver(self, kind: int, data: bytes) -> None:
        """Take a frame from the host. Of standard error only the end is kept."""
        with self._changed:
            if kind == DATA:
                self._received += data
            else:
                self._errors = (self._errors + data)[-CHUNK:]
                self._note_taken(len(data))
            if kind == END:
                self.running = False
            self._changed.notify_all()

    def send(self, data: bytes, deadline: float) -> None:  # noqa: ARG002 - it does not wait
        """Send all data."""
        for start in range(0, len(data), CHUNK):
            self._send_frame(DATA, data[start : start + CHUNK])

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at the end of the output, None at the deadline."""
        seconds_left = min(deadline - time.monotonic(), _DAY)
        if seconds_left <= 0:  # even if more data arrives
            return None
        with self._changed:
            if not self._changed.wait_for(lambda: self._received or not self.running, seconds_left):
                return None
            data = bytes(self._received)
            self._received.clear()
            self._note_taken(len(data))
        return data

    def take_errors(self) -> bytes:
        """Return what has arrived on standard error since the last call."""
        with self._changed:
            errors, self._errors = self._errors, b""
        return errors

    def close(self) -> None:
        """End the input, which ends the program or the connection. It can be called again."""
        self.deliver(END, b"")
        self._send_frame(END, b"")

    def _note_taken(self, count: int) -> None:
        self._taken += count
        if self._taken >= WINDOW // 4:
            self._send_frame(TAKEN, b"%d" % self._taken)
            self._taken = 0
