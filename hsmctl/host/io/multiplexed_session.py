"""Opens any number of shells and TCP connections inside one session to a client host.

A session can take seconds to start, and each one is an entry in an audit log. So `ExecHost` starts
`agent/multiplexer.py` in its first one, and `SshHost` where sshd forwards no connections. This is the other end of that
program.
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
from hsmctl.agent.multiplexer import (
    CHUNK,
    CONNECT,
    DATA,
    END,
    MARK,
    PING,
    READY,
    SHELL,
    TAKEN,
    WINDOW,
    pack_frame,
    unpack_frame,
)
from hsmctl.base.time_limit import deadline_for_answer, timed_out
from hsmctl.host.io.framed_shell import PYTHON, FramedSession, FramedShells
from hsmctl.host.io.session_pulse import SessionPulse, session_lost
from hsmctl.host.rules.probe import ConnectionFailure, failure_from_message
from hsmctl.host.rules.skipped_hosts import ConnectionLost

_FLUSH_SECONDS = 1.0
_LONGEST_LINE = 4 * CHUNK
_DAY = 24 * 3600.0
"""How long the threads wait in one call. It is the users of a channel who have deadlines."""


def start_multiplexer(host: str, shells: FramedShells, shell: str, deadline: float) -> MultiplexedSession | None:
    """Start the program in one of these shells; None if the host has no Python that can run it.

    Args:
        shell: The shell that it is to start.
    """
    if not shells.has("python3", deadline):
        return None
    session = shells.open_process((*PYTHON, Path(multiplexer.__file__).read_text(), shell), deadline)
    if session.read_until(READY.decode(), deadline_for_answer(deadline)) is not None:
        return MultiplexedSession(host, session)
    session.close()
    return None


class MultiplexedSession:
    """A session in which the multiplexer runs. Several threads can use it, and only `receive` of a channel waits."""

    def __init__(self, host: str, session: FramedSession) -> None:
        self._host = host
        self._session = session
        self._pulse = SessionPulse(partial(self._queue, 0, PING, b""))
        self._numbers = itertools.count()
        self._lock = threading.Lock()
        self._channels: dict[int, HostChannel] = {}
        self._why_lost: str | None = None
        self.running = True
        self._unsent: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._sender = threading.Thread(target=self._send_frames, daemon=True)
        self._sender.start()
        threading.Thread(target=self._deliver_frames, daemon=True).start()

    def open_shell(self) -> HostChannel:
        """Start a shell."""
        return self._open(SHELL, b"")

    def open_stream(self, address: str, port: int, seconds: float) -> RelayedStream | ConnectionFailure:
        """Open a TCP connection from the host, which may take `seconds`. If it cannot be opened, return the reason."""
        seconds = max(0.001, seconds)
        relay = FramedSession(self._open(CONNECT, f"{address} {port} {seconds}".encode()), set())
        # The way to the host must not count as the time of the connection.
        first_line = relay.read_until("\n", time.monotonic() + 2 * seconds)
        state, _, detail = (first_line or b"").decode(errors="replace").partition(" ")
        if state == "open":
            return RelayedStream(relay, float(detail))
        relay.close()
        if first_line is None:
            raise timed_out(f"no answer from {self._host}", fix="check its load and the connection to it")
        return failure_from_message(detail)

    def close(self) -> None:
        """Send what is left, and end the session with all its channels."""
        self._unsent.put(b"")
        self._sender.join(_FLUSH_SECONDS)
        self._end(None)
        self._session.close()

    def _open(self, kind: int, request: bytes) -> HostChannel:
        with self._lock:
            number = next(self._numbers)
            channel = HostChannel(partial(self._queue, number), self._pulse, self._host)
            if self.running:
                self._channels[number] = channel
            else:
                channel.end_with_session(self._why_lost)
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
        try:
            for number, kind, data in self._frames():
                self._pulse.note_answer()
                if kind != PING and (channel := self._channels.get(number)):
                    channel.deliver(kind, data)
        except ConnectionLost as error:
            self._end(error.why)
        self._end(self._session.complaint())
        self._unsent.put(b"")

    def _frames(self) -> Iterator[tuple[int, int, bytes]]:
        """Yield the frames until the session ends, or one is damaged. Other output is skipped."""
        unfinished = b""
        with suppress(ValueError):
            while len(unfinished) <= _LONGEST_LINE and (part := self._session.receive(time.monotonic() + _DAY)) != b"":
                *lines, unfinished = (unfinished + (part or b"")).split(b"\n")
                yield from (unpack_frame(line) for line in lines if MARK in line)

    def _end(self, why_lost: str | None) -> None:
        """End all channels; `why_lost` is None if hsmctl has closed the session. The first cause stands."""
        with self._lock:
            if self.running:
                self._why_lost = why_lost
            self.running = False
            channels, self._channels = self._channels, {}
        for channel in channels.values():
            channel.end_with_session(self._why_lost)


class RelayedStream:
    """A TCP connection from the host, relayed by the multiplexer."""

    def __init__(self, relay: FramedSession, connect_seconds: float) -> None:
        self.connect_seconds = connect_seconds
        """How long it took to open, measured on the host."""
        self.send = relay.send
        self.receive = relay.receive
        self.close = relay.close


class HostChannel:
    """One shell or connection. It implements `RemoteStreams`."""

    def __init__(self, send_frame: Callable[[int, bytes], None], pulse: SessionPulse, host: str) -> None:
        self.running = True
        self._pulse = pulse
        self._host = host
        self._why_lost: str | None = None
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

    def end_with_session(self, why_lost: str | None) -> None:
        """End it, unless its program has ended first."""
        with self._changed:
            if self.running:
                self._why_lost = why_lost
            self.deliver(END, b"")

    def send(self, data: bytes, deadline: float) -> None:  # noqa: ARG002 - it does not wait
        """Send all data."""
        for start in range(0, len(data), CHUNK):
            self._send_frame(DATA, data[start : start + CHUNK])

    def receive(self, deadline: float) -> bytes | None:
        """Receive data; empty at its end, None at the deadline. Raises ConnectionLost if the session fails."""
        data = self._pulse.receive(self._receive, deadline, self._host)
        if data == b"" and self._why_lost is not None:
            raise session_lost(self._host, self._why_lost)
        return data

    def _receive(self, deadline: float) -> bytes | None:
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
