"""What the run tells and asks its owner."""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from contextlib import suppress

Confirm = Callable[[str, str], bool]
"""Takes a word and what it would allow, and returns whether the owner agrees."""


def say(text: str = "") -> None:
    """Print a line. A terminal that was closed must not end the clean-up."""
    with suppress(OSError):
        print(text, flush=True)


def ask_for_word(word: str, purpose: str) -> bool:
    say(f"Type {word} to {purpose}:")
    return sys.stdin.readline().strip() == word


def stop_at_signals() -> None:
    """Treat `kill` and a lost terminal like Ctrl-C. Only the first signal stops anything: the clean-up follows."""

    def stop(*_: object) -> None:
        ignore_signals()
        raise KeyboardInterrupt

    _handle_signals(stop)


def ignore_signals() -> None:
    _handle_signals(lambda *_: say("The clean-up goes on. Ctrl-\\ ends it, and leaves HSMs that are billed."))


def _handle_signals(handler: Callable[..., None]) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            signal.signal(number, handler)
