"""Words an error and its hint (the suggested next step) for notifications and panels.

The hint of a time-out is replaced, because it recommends `--timeout` and the screens have no such option.
"""

from hsmctl.base.errors import HsmctlError, TimedOut


def error_hint(error: HsmctlError) -> str:
    """Return the next step after an error; after a time-out, that is to run the command in a shell."""
    if isinstance(error, TimedOut):
        shell_advice = "if it times out again, run the command in a shell with a longer --timeout"
        return error.fix + f"; {shell_advice}" if error.fix else shell_advice
    return error.hint


def error_text(error: HsmctlError) -> str:
    """Return an error and its hint on one line.

    They are joined with `+`, so that context and cluster can still be added to the commands in the hint.
    """
    if error.hint:
        return str(error) + " · " + error_hint(error)
    return str(error)
