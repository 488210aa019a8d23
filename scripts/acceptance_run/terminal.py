"""What the run tells and asks its owner."""

import os
import select
import signal
import sys
import termios
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from pathlib import Path

from acceptance_run.waiting import MINUTE, pauses

type Confirm = Callable[[str, str], bool]
"""Takes a word and what it would allow, and returns whether the owner agrees."""
_ANSWER_SECONDS = 10 * MINUTE


class Choice(StrEnum):
    """What may follow a failed step."""

    RETRY = "retry"
    SKIP = "skip"
    CLEAN_UP = "clean up"


class Owner:
    """Asks after a failed step, for as long as somebody answers."""

    def __init__(self) -> None:
        self._is_away = False

    def choose(self, step: str, log: Path, meanwhile: Callable[[], object]) -> Choice:
        """Return SKIP without asking unless the run is in the foreground of a terminal."""
        if self._is_away or not _is_in_foreground():
            return Choice.SKIP
        termios.tcflush(sys.stdin, termios.TCIFLUSH)  # what was typed earlier is no answer
        question = f"  Type retry, skip or clean up. Without an answer in 10 minutes, {step} is skipped:"
        say(f"  The full output is in {log}\n{question}")
        for pause in pauses(_ANSWER_SECONDS):
            has_input = bool(select.select([sys.stdin], [], [], pause)[0])
            if not _is_in_foreground():
                return Choice.SKIP
            if has_input:
                line = sys.stdin.readline()
                if not line:
                    break
                if choice := _chosen(line):
                    return choice
                say(question)
            meanwhile()
        self._is_away = True
        say("  No answer. The run goes on, and asks no more.")
        return Choice.SKIP


def _is_in_foreground() -> bool:
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:
        return False


def _chosen(line: str) -> Choice | None:
    words = " ".join(line.lower().replace("-", " ").split()).replace("cleanup", "clean up")
    return next((choice for choice in Choice if words == choice), None)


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
    """Handle Ctrl-C even in the background of a script, whose shell turns it off: the HSMs would stay billed."""
    signal.signal(signal.SIGINT, handler)
    signal.signal(signal.SIGTERM, handler)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # as under nohup
        signal.signal(signal.SIGHUP, handler)
