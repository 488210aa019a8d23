"""Shows one line on the terminal that says what a silent command is doing, and for how long.

`Output.progress` shows the line while a command runs. It appears after a second without output, and is erased before
anything else is printed. Services report their work to the logger `PROGRESS`, whose newest message the line includes.
"""

import logging
import os
import termios
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import TextIO

from hsmctl.base.marks import Mark
from hsmctl.base.progress import PROGRESS
from hsmctl.base.text_format import elapsed_text

_QUIET_SECONDS = 1.0
"""How long a command must be silent before the line appears."""
_REDRAW_SECONDS = 0.25
_ERASE = "\r\x1b[K"


class ProgressLine(logging.Handler):
    """A log handler whose newest message is drawn by a background thread.

    Code that writes to the terminal or prompts must do so inside `hidden`.
    """

    def __init__(self) -> None:
        super().__init__()
        self._drawing_lock = threading.RLock()
        self._stream: TextIO | None = None
        self._record: logging.LogRecord | None = None
        self._hidden_depth = 0
        self._silent_since = 0.0
        self._is_drawn = False

    def emit(self, record: logging.LogRecord) -> None:
        """Keep the newest message of `PROGRESS`."""
        self._record = record

    @contextmanager
    def shown(self, title: str, stream: TextIO, adapt: Callable[[str], str]) -> Iterator[None]:
        """Show the line whenever the code in the `with` block is silent.

        Args:
            adapt: Adapts a line to the terminal's colours and characters.
        """
        self._stream = stream
        self._record = None
        self._silent_since = time.monotonic()
        PROGRESS.addHandler(self)
        threading.Thread(target=self._redraw_loop, args=(title, stream, adapt), daemon=True).start()
        try:
            yield
        finally:
            PROGRESS.removeHandler(self)
            self.end()

    @contextmanager
    def hidden(self) -> Iterator[None]:
        """Erase the line, and keep it away until the command is silent again."""
        with self._drawing_lock:
            self._hidden_depth += 1
            self._erase()
        try:
            yield
        finally:
            with self._drawing_lock:
                self._hidden_depth -= 1
                self._silent_since = time.monotonic()

    def end(self) -> None:
        """Erase the line and stop drawing it."""
        if self._stream is not None:
            with self._drawing_lock:
                self._erase()
                self._stream = None

    def _redraw_loop(self, title: str, stream: TextIO, adapt: Callable[[str], str]) -> None:
        """Redraw the line at intervals, until it is ended or shown on another stream."""
        began = time.monotonic()
        while self._stream is stream:
            time.sleep(_REDRAW_SECONDS)
            with self._drawing_lock, suppress(OSError, ValueError, termios.error):  # the terminal may be gone
                now = time.monotonic()
                is_silent = not self._hidden_depth and now - self._silent_since >= _QUIET_SECONDS
                if self._stream is stream and is_silent and _may_draw_on(stream):
                    text = f"{Mark.PENDING.glyph} {title} ({elapsed_text(timedelta(seconds=int(now - began)))})"
                    if self._record:
                        text += f": {self._record.getMessage()}"
                    width = os.get_terminal_size(stream.fileno()).columns or 80
                    # The cursor returns to the start, so that the prompt of another program overwrites the line.
                    stream.write(f"{_ERASE}{adapt(text[: width - 1])}\r")
                    stream.flush()
                    self._is_drawn = True

    def _erase(self) -> None:
        if self._is_drawn and self._stream is not None:
            self._is_drawn = False
            with suppress(OSError):
                self._stream.write(_ERASE)
                self._stream.flush()


def _may_draw_on(terminal: TextIO) -> bool:
    """Return whether the command is in the foreground, and no pager or prompt has switched the echo off."""
    descriptor = terminal.fileno()
    return os.tcgetpgrp(descriptor) == os.getpgrp() and bool(termios.tcgetattr(descriptor)[3] & termios.ECHO)


LINE = ProgressLine()
"""The progress line of this process, which has only one terminal."""
