"""Locks temporary transport keys, so that no other hsmctl process on this machine deletes them as leftovers.

Transport keys wrap other keys during a copy or an import; `TransportKeys` creates and deletes them. A *claim* is a lock
on a file that is named after the keys' id. The kernel releases it when its process ends, so the keys of a crashed
process are unclaimed.
"""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.base.private_files import private_folder


@contextmanager
def claim(folder: Path, key_id: bytes) -> Iterator[bool]:
    """Lock the keys with this id for the duration of the block; yield False if they are already claimed.

    Raises Conflict if the lock file cannot be created.
    """
    path = folder / f"transport-{key_id.hex()}.lock"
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
