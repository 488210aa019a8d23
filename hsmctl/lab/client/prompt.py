"""Asks the questions of the lab's emulated cloudhsm-cli: passwords without echo, and paths with echo.

Prompts are written to standard output, before the JSON answer; that the real tool does so is UNCONFIRMED. Echo is
turned off before a prompt is written, so a program such as hsmctl can answer at once without its password being
printed.
"""

import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TextIO

from hsmctl.lab.client.answer import CommandError, write_now

_LFLAG = 3
"""The index of c_lflag in the result of tcgetattr."""


@dataclass(frozen=True, slots=True)
class CliPrompter:
    """Asks questions on standard output and reads answers from standard input."""

    typed: TextIO
    """The stream from which answers are read."""
    shown: TextIO
    """The stream to which questions are written."""

    def password(self, question: str = "Enter password:") -> str:
        """Ask for a password.

        Raises:
            CommandError: standard input is closed.
        """
        with _no_echo(self.typed):
            return self._ask(question)

    def new_password(self) -> str:
        """Ask for a new password, twice."""
        first = self.password()
        second = self.password("Confirm password:")
        if first != second:
            raise CommandError("Passwords do not match")
        return first

    def path(self, question: str) -> str:
        """Ask for a path; the answer can be empty.

        Raises:
            CommandError: standard input is closed.
        """
        return self._ask(question).strip()

    def _ask(self, question: str) -> str:
        write_now(self.shown, question)
        line = self.typed.readline()
        if not self.typed.isatty():
            write_now(self.shown, "\n")
        if not line:
            raise CommandError("Failed to read from the terminal")
        return line.rstrip("\r\n")


@contextmanager
def _no_echo(stream: TextIO) -> Iterator[None]:
    """Turn off the terminal's echo, except for line ends; does nothing if input is not a terminal."""
    if not stream.isatty():
        yield
        return
    original_settings = termios.tcgetattr(stream.fileno())
    quiet_settings = list(original_settings)
    quiet_settings[_LFLAG] = original_settings[_LFLAG] & ~termios.ECHO | termios.ECHONL
    termios.tcsetattr(stream.fileno(), termios.TCSANOW, quiet_settings)  # TCSANOW keeps input that was typed early
    try:
        yield
    finally:
        termios.tcsetattr(stream.fileno(), termios.TCSANOW, original_settings)


def standard_prompter() -> CliPrompter:
    """Return a prompter that uses standard input and output."""
    return CliPrompter(sys.stdin, sys.stdout)
