"""Errors that no command expects: those of this machine, and bugs.

The traceback of a bug is written to a private file of the state folder, without secrets or values of variables.
"""

from __future__ import annotations

import errno
import os
import time
import traceback
from collections.abc import Callable, Mapping

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, Unreachable
from hsmctl.base.private_files import write_private
from hsmctl.base.text_format import shell_word
from hsmctl.cli.logs import redacted

_FULL = (errno.ENOSPC, errno.EDQUOT)
_FORBIDDEN = (errno.EACCES, errno.EPERM, errno.EROFS)
_EXHAUSTED = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN, errno.EIO)


def machine_error(error: Exception) -> HsmctlError | None:
    """The error as one of this machine, such as a full disk or a read-only folder; None if it is a bug."""
    if not isinstance(error, OSError):
        return None
    what = str(error.filename or "this machine")
    why = error.strerror or str(error)
    if error.errno == errno.ENOENT and not error.filename:  # from getcwd
        return Conflict("the current folder", "it was deleted", "change to another folder")
    if error.errno in _FULL:
        return Unreachable(what, why, "free some space, then try again: df -h")
    if error.errno in _FORBIDDEN:
        return Denied(what, why, f"ls -ld {shell_word(what)}" if error.filename else "check your permissions")
    if error.errno in _EXHAUSTED:
        return Unreachable(what, why, Command("doctor", cluster=None))
    return None


def bug_report(bug: Exception, environ: Mapping[str, str], say: Callable[[str], None]) -> HsmctlError:
    """The bug as an error that names the file of its traceback; if it cannot be written, the traceback is printed."""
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
