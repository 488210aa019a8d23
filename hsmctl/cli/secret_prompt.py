"""Prompts at the terminal for a password, PIN, passphrase or MFA code, without echoing it.

`Session.ask` calls it for a secret that is not stored anywhere. The command's time limit is paused while the operator
types.
"""

from __future__ import annotations

import atexit
import io
import os
import sys
import termios
import threading
import warnings
from contextlib import suppress
from pathlib import Path

from hsmctl.base.alarm import alarm_paused
from hsmctl.base.errors import Denied, Interrupted, NothingTyped, UsageError
from hsmctl.base.secret import Secret
from hsmctl.cli.progress_line import LINE

AT_TERMINAL = "run the command in a terminal"
"""The default advice for a prompt that fails because there is no terminal."""


def ask(prompt: str, hint: str = AT_TERMINAL) -> Secret:
    """Ask for a secret at the terminal; `hint` says what to do without one.

    A control character, such as that of an arrow key, is refused, because a wrong PIN costs one of a few attempts.

    Raises:
        UsageError: there is no terminal, or nothing usable was typed, or Ctrl-C was pressed.
    """
    if not sys.stdin.isatty():
        raise UsageError(prompt, "cannot prompt without a terminal", hint)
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
    from getpass import GetPassWarning

    warnings.simplefilter("ignore", GetPassWarning)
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
    from getpass import getpass

    is_redirected = sys.stdin.isatty() and not sys.stderr.isatty()
    try:
        with alarm_paused(), LINE.hidden():
            return getpass(f"{prompt}: ", _AlsoOnTerminal() if is_redirected else sys.stderr)
    except EOFError:
        return ""
    except KeyboardInterrupt:
        raise Interrupted(prompt, "interrupted") from None
