"""Ends a program that connects to a host when hsmctl ends, however that happens.

Such a program has a process group of its own, so no signal for hsmctl reaches it, and one that hangs reads no input.
"""

import subprocess

_SCRIPT = 'read -r released || { kill -TERM "-$1" && kill -CONT "-$1" && sleep 2 && kill -KILL "-$1"; }'


class OrphanGuard:
    """A shell that ends a process group if its own input ends, which it does with hsmctl."""

    def __init__(self, group: int) -> None:
        self._shell = subprocess.Popen(  # noqa: S603 - a constant script
            ["/bin/sh", "-c", _SCRIPT, "sh", str(group)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def release(self) -> None:
        """Leave the group alone. It can be called again."""
        if self._shell.returncode is None:
            self._shell.kill()
            self._shell.communicate()
