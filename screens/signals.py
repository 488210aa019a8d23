"""Makes the terminal UI exit cleanly after a signal, or when its terminal is gone.

If the terminal is gone, Textual's writer thread ends, its queue fills up and the event loop hangs. So a separate thread
checks whether the terminal exists, and the kernel ends a process that hangs with SIGALRM.
"""

import asyncio
import errno
import os
import signal
import sys
import termios
import threading
import time
from types import FrameType
from typing import Any

from textual.app import App

CHECK_SECONDS = 2.0
"""Seconds between two checks whether the terminal still exists."""
EXIT_SECONDS = 10
"""Seconds before a hanging process is ended."""


def handle_signals(app: App[Any]) -> None:
    """Make the app exit on SIGTERM and SIGHUP, and when the terminal is gone."""
    loop = asyncio.get_running_loop()

    def request_exit(signal_number: int, _: FrameType | None = None) -> None:
        signal.alarm(EXIT_SECONDS)  # the kernel handles SIGALRM, even if the event loop hangs
        loop.call_soon_threadsafe(lambda: app.exit(return_code=128 + signal_number))

    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, request_exit)  # called even while the event loop hangs, unlike a handler of the loop
    if callable(suspend := signal.getsignal(signal.SIGTSTP)):
        # Textual's handler writes to the terminal, and hangs if the signal has interrupted another write.
        loop.add_signal_handler(signal.SIGTSTP, suspend, signal.SIGTSTP, None)

    def watch_terminal() -> None:
        while app.is_running:
            if terminal_is_gone():
                request_exit(signal.SIGHUP)
                return
            time.sleep(CHECK_SECONDS)

    threading.Thread(target=watch_terminal, name="hsmctl-terminal", daemon=True).start()


def terminal_is_gone() -> bool:
    """Return whether standard input or its terminal was closed. Input that is no terminal gives False."""
    try:
        descriptor = 0
        if sys.__stdin__:
            descriptor = sys.__stdin__.fileno()
        termios.tcgetattr(descriptor)
    except (OSError, ValueError, termios.error) as error:
        return bool(error.args[0] != errno.ENOTTY)
    return False


def drop_pending_output() -> None:
    """Discard buffered output if the terminal is gone. Otherwise Python would exit with code 120."""
    for stream in (sys.__stdout__, sys.__stderr__):
        if stream is not None and not stream.closed:
            try:
                stream.flush()
            except OSError:
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
