"""Marks transport keys as in use, for all processes of this machine; the kernel ends a claim when its process ends."""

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
    """Claim the keys with this id while the context lasts; yields False if somebody else has claimed them.

    Raises:
        Conflict: The lock file cannot be created.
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
