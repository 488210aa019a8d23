"""Asks for a password, PIN or passphrase at the terminal."""

from __future__ import annotations

import sys

from hsmctl.base.alarm import alarm_paused
from hsmctl.base.errors import Interrupted, UsageError
from hsmctl.base.secret import Secret
from hsmctl.cli.progress_line import LINE

AT_TERMINAL = "run the command in a terminal"


def ask(prompt: str, hint: str = AT_TERMINAL) -> Secret:
    """Ask for a secret at the terminal; `hint` says what to do without one.

    A control character, such as that of an arrow key, is refused, because a wrong PIN costs one of a few attempts.

    Raises:
        UsageError: there is no terminal, or nothing usable was typed, or Ctrl-C was pressed.
    """
    if not sys.stdin.isatty():
        raise UsageError(prompt, "cannot prompt without a terminal", hint)
    from getpass import getpass

    try:
        with alarm_paused(), LINE.hidden():
            typed = getpass(f"{prompt}: ", sys.stderr)
    except EOFError:
        typed = ""
    except KeyboardInterrupt:
        raise Interrupted(prompt, "interrupted") from None
    if not typed:
        raise UsageError(prompt, "nothing was typed", "try again")
    if not typed.isprintable():
        raise UsageError(prompt, "a control character was typed, so it was not used", "try again")
    return Secret(typed)
