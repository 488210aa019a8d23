"""Converts unexpected exceptions into errors that an operator can act on.

`app/root.py` passes every exception that is not an `HsmctlError` here. It is either a problem of this machine, such as
a full disk, or a bug. The traceback of a bug is written to a private file in the state folder, without secrets or the
values of variables.
"""

import errno
import os
import time
import traceback
from collections.abc import Callable, Mapping

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.private_files import write_private
from hsmctl.base.redaction import redacted
from hsmctl.base.shell_lines import shell_line

_FULL = (errno.ENOSPC, errno.EDQUOT)
_FORBIDDEN = (errno.EACCES, errno.EPERM, errno.EROFS)
_EXHAUSTED = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EIO)


def machine_error(error: Exception) -> HsmctlError | None:
    """Return an error for a problem of this machine, such as a full disk; None if the exception is a bug."""
    if not isinstance(error, OSError):
        return None
    what = str(error.filename or "this machine")
    why = error.strerror or str(error)
    if error.errno == errno.ENOENT and not error.filename:  # from getcwd
        return Conflict("the current folder", "it was deleted", "change to another folder")
    if error.errno in _FULL:
        return Unreachable(what, why, "free some space, then try again: df -h")
    if error.errno in _FORBIDDEN:
        return Denied(what, why, shell_line(t"ls -ld {what}") if error.filename else "check your permissions")
    if error.errno in _EXHAUSTED:
        return Unreachable(what, why, Command("doctor", cluster=None))
    return None


def bug_report(bug: Exception, environ: Mapping[str, str], say: Callable[[str], None]) -> HsmctlError:
    """Write the traceback of a bug to a file, and return an error that names the file.

    Args:
        say: Prints one line. It gets the traceback if the file cannot be written.
    """
    from hsmctl.base.settings.loader import folders

    text = redacted("".join(traceback.format_exception(bug)))
    why = redacted(f"{type(bug).__name__}: {bug}")
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = folders(environ).state_folder / "crashes" / f"{stamp}-{os.getpid()}.txt"
    try:
        write_private(path, text.encode(errors="backslashreplace"))
    except OSError:
        for line in text.splitlines():
            say(line)
        return HsmctlError("this is a bug in hsmctl", why, "report it with the lines above")
    return HsmctlError("this is a bug in hsmctl", why, f"report it with {path}")
