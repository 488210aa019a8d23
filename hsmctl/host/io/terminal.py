"""The interface of a program in a pseudo-terminal, and its implementation on this machine.

cloudhsm-cli asks for passwords only in a terminal, so its interactive mode runs in one; `framed_shell.py` has the
remote implementation. Echo is turned off before the program starts, so that sent text is not printed. The terminal is
wide, so that lines are not wrapped, and has the type `dumb`, so that there are few control sequences.
"""

import fcntl
import os
import select
import struct
import subprocess
import termios
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

from hsmctl.base import time_limit
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Unreachable

COLUMNS = 1000
ROWS = 50
KIND = "dumb"
"""The value of TERM."""
_CHUNK = 64 * 1024
_END_SECONDS = 2.0
_POLL_SECONDS = 0.1
"""How often a program without output is checked for its end."""


class Terminal(Protocol):
    """A program in a terminal. It ends when the terminal is closed."""

    def send(self, data: bytes) -> None:
        """Send input. If the program has ended, `receive` reports it."""
        ...

    def receive(self, deadline: float) -> bytes:
        """Receive at least one byte of output; empty if the program has ended.

        Raises:
            Unreachable: there was no output before the deadline.
        """
        ...

    def close(self) -> None:
        """Close the terminal. It can be called again."""
        ...


class LocalTerminal:
    """A terminal on this machine."""

    def __init__(self, command: Sequence[str]) -> None:
        # The slave side stays open; otherwise reading the master side fails until the program has opened it.
        self._master, self._slave = os.openpty()
        _prepare(self._slave)
        # The shell starts in a new session; the first terminal that it opens becomes its controlling terminal.
        self._process = subprocess.Popen(  # noqa: S603 - the caller's words are constant
            ["/bin/sh", "-c", 'tty=$1; shift; exec "$@" <>"$tty" >&0 2>&0', "sh", os.ttyname(self._slave), *command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "TERM": KIND},
            start_new_session=True,
        )

    def send(self, data: bytes) -> None:
        """Send input."""
        with suppress(OSError):
            os.write(self._master, data)

    def receive(self, deadline: float) -> bytes:
        """Receive output; empty if the program has ended."""
        while time.monotonic() < deadline:
            ended = self._process.poll() is not None  # checked before the read, so that the last output is not lost
            wait_seconds = 0.0 if ended else _POLL_SECONDS
            ready, _, _ = select.select([self._master], [], [], wait_seconds)
            if ready:
                return os.read(self._master, _CHUNK)
            if ended:
                return b""
        raise timed_out()

    def close(self) -> None:
        """Close the terminal. The program gets SIGHUP, and SIGKILL if it does not end in time."""
        if self._master < 0:
            return
        for descriptor in (self._master, self._slave):
            os.close(descriptor)
        self._master = -1
        try:
            self._process.wait(_END_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def _prepare(slave: int) -> None:
    """Turn off echo and set a wide window."""
    mode = termios.tcgetattr(slave)
    mode[3] &= ~termios.ECHO
    termios.tcsetattr(slave, termios.TCSANOW, mode)
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))


def timed_out() -> Unreachable:
    """Return the error for cloudhsm-cli printing nothing before the deadline."""
    fix = "check that the host reaches the HSMs: " + Command("net probe", cluster=SAME_CLUSTER)
    return time_limit.timed_out("no answer from cloudhsm-cli", fix=fix)
