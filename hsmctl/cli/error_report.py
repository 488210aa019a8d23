"""Prints the error that ends a command, with all else that the command lacks."""

from collections.abc import Sequence

from hsmctl.base.command import join_text
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import clip_long_words
from hsmctl.cli.output import Format, Output


def report_error(out: Output, error: HsmctlError, also: Sequence[HsmctlError], code: int, *, lab: bool) -> int:
    """Print the errors, and return the exit code. A program gets one message and one hint for all."""
    if also and out.format not in (Format.TABLE, Format.WIDE):
        errors = (error, *also)
        hint = join_text("; then ", (each.hint for each in errors))
        whole = HsmctlError(join_text("; also ", map(str, errors)), hint=hint)
        whole.reason = error.reason
        return out.error(whole, code, lab=lab)
    code = out.error(error, code, lab=lab)
    for other in also:
        out.say(clip_long_words("also: " + out.runnable(str(other))))
        out.advise(other.hint)
    return code
