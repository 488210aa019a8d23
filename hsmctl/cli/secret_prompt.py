"""Prompts at the terminal for a password, PIN, passphrase or MFA code, without echoing it.

`Session.ask` calls it for a secret that is not stored anywhere. The command's time limit is paused while the operator
types.
"""

import atexit
import io
import os
import select
import sys
import termios
import threading
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from hsmctl.base.alarm import alarm_paused
from hsmctl.base.errors import Denied, Interrupted, NothingTyped, UsageError
from hsmctl.base.secret import Secret
from hsmctl.cli.progress_line import LINE

AT_TERMINAL = "run the command in a terminal"
"""The default advice for a prompt that fails because there is no terminal."""
_ECHO_CHECK_SECONDS = 0.02


class NoTerminal(UsageError):
    """A secret must be typed, and there is no terminal."""

    def __init__(self, prompt: str, hint: str) -> None:
        super().__init__(prompt, "cannot prompt without a terminal", hint)


def ask(prompt: str, hint: str = AT_TERMINAL) -> Secret:
    """Ask for a secret at the terminal; `hint` says what to do without one.

    A control character, such as that of an arrow key, is refused, because a wrong PIN costs one of a few attempts.

    Raises:
        UsageError: there is no terminal, or nothing usable was typed, or Ctrl-C was pressed.
    """
    if not sys.stdin.isatty():
        raise NoTerminal(prompt, hint)
    typed = _read_without_echo(prompt)
    if not typed:
        raise NothingTyped(prompt, "nothing was typed", "try again")
    if not typed.isprintable():
        raise UsageError(prompt, "a control character was typed, so it was not used", "try again")
    return Secret(typed)


def ask_mfa_code(prompt: str) -> Secret:
    """Ask for an MFA code as the AWS CLI does: at the terminal if there is one, else from standard input.

    Raises:
        Denied: no code was given.
        Interrupted: Ctrl-C was pressed.
    """
    if sys.stdin.isatty() and threading.current_thread() is not threading.main_thread():
        # Ctrl-C or a time limit would end the program while this thread has switched the echo off.
        atexit.register(termios.tcsetattr, sys.stdin, termios.TCSANOW, termios.tcgetattr(sys.stdin))
    typed = _read_without_echo(prompt)
    if not typed:
        hint = "type it in a terminal, for hsmctl or aws; unattended runs need a profile without mfa_serial"
        raise Denied("no AWS credentials", "the profile needs an MFA code, and none was given", hint)
    return Secret(typed)


class _AlsoOnTerminal(io.StringIO):
    """Writes to a redirected standard error, where a script may await the prompt, and to the operator's terminal."""

    def write(self, text: str) -> int:
        with suppress(OSError):
            Path(os.ttyname(sys.stdin.fileno())).write_text(text)
        sys.stderr.write(text)
        sys.stderr.flush()
        return len(text)


def _read_without_echo(prompt: str) -> str:
    """Prompt and read one line without echo; return an empty text at the end of the input."""
    is_redirected = sys.stdin.isatty() and not sys.stderr.isatty()
    show = partial(print, end="", file=_AlsoOnTerminal() if is_redirected else sys.stderr, flush=True)
    try:
        with alarm_paused(), LINE.hidden(), _open_terminal() as terminal:
            if terminal is None:
                show(f"{prompt}: ")
                line = sys.stdin.readline()
            else:
                line = _read_hidden_line(terminal, partial(show, f"{prompt}: ")).decode(sys.getfilesystemencoding())
            show("\n")
    except UnicodeDecodeError as error:
        show("\n")
        why = f"what was typed is not {error.encoding}, so it was not used"
        raise UsageError(prompt, why, "check the terminal's encoding, and try again") from None
    except KeyboardInterrupt:
        raise Interrupted(prompt, "interrupted") from None
    return line.removesuffix("\n")


@contextmanager
def _open_terminal() -> Iterator[int | None]:
    """Yield the descriptor of the controlling terminal, or else of standard input if that is a terminal."""
    terminal: int | None
    try:
        terminal = os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
    except OSError:
        terminal = os.dup(sys.stdin.fileno()) if sys.stdin.isatty() else None
    try:
        yield terminal
    finally:
        if terminal is not None:
            os.close(terminal)


def _read_hidden_line(terminal: int, show_prompt: Callable[[], None]) -> bytes:
    """Read a line, and switch the echo off again whenever it is on, as it is after Ctrl-Z and `fg`.

    `getpass` switches it off only once. A handler for SIGCONT would not do: any thread may get the signal, or prompt.
    """
    original = termios.tcgetattr(terminal)
    hidden = original.copy()
    hidden[tty.LFLAG] &= ~termios.ECHO

    def hide_and_prompt() -> None:
        termios.tcsetattr(terminal, termios.TCSAFLUSH, hidden)
        show_prompt()

    line = b""
    try:
        hide_and_prompt()
        while not line.endswith(b"\n"):
            if select.select([terminal], [], [], _ECHO_CHECK_SECONDS)[0]:
                with suppress(BlockingIOError):  # the input was the shell's
                    if not (typed := os.read(terminal, 4096)):
                        break
                    line += typed
            elif termios.tcgetattr(terminal)[tty.LFLAG] & termios.ECHO:
                line = b""
                hide_and_prompt()
    finally:
        with suppress(termios.error):  # the terminal may be gone
            termios.tcsetattr(terminal, termios.TCSAFLUSH, original)
    return line
