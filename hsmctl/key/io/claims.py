"""Tells other hsmctl processes of this machine that a transport key is in use, or that a label is being created.

A *claim* is a lock on a file. The kernel releases it when its process ends, so a crashed process claims nothing.
"""

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.base.private_files import private_folder


@contextmanager
def claim(folder: Path, name: str) -> Iterator[bool]:
    """Lock this name for the duration of the block; yield False if it is already claimed.

    Raises Conflict if the lock file cannot be created.
    """
    path = folder / f"{name}.lock"
    with ExitStack() as stack:
        try:
            private_folder(folder)
            path.touch(0o600)
            fcntl.flock(stack.enter_context(path.open("ab")), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            claimed = False
        except OSError as error:
            raise Conflict(f"{path} cannot be locked", str(error.strerror), Command("doctor", cluster=None)) from error
        else:
            claimed = True
            stack.callback(path.unlink, missing_ok=True)
        yield claimed
