"""What to do after an error."""

from __future__ import annotations

from hsmctl.base.errors import HsmctlError, TimedOut


def error_hint(error: HsmctlError) -> str:
    """Return the next step after an error. The time limits of the screens have no option."""
    if isinstance(error, TimedOut):
        in_shell = "if it times out again, run the command in a shell with a longer --timeout"
        return error.fix + f"; {in_shell}" if error.fix else in_shell
    return error.hint


def error_text(error: HsmctlError) -> str:
    """Return an error and its next step in one line, whose commands can still be completed."""
    if error.hint:
        return str(error) + " · " + error_hint(error)
    return str(error)
