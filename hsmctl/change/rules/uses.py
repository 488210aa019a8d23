"""Lets a step declare the names it uses that can mean something else in another process.

An interrupted operation may be resumed in another folder, with other settings or on a colleague's machine. There,
`ca.pem` can be another file and `web1` another host. So each step lists its files, hosts, tokens and settings as
`Uses`, and `change/surroundings.py` refuses to resume if one of them has changed its meaning.
"""

import os
from dataclasses import dataclass
from pathlib import Path

from hsmctl.base.errors import UsageError

_PER_PROCESS_PREFIXES = ("/dev/fd/", "/dev/stdin", "/proc/self/")
"""The prefixes of absolute paths that mean another file in each process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Uses:
    """The names that a step uses; empty names are ignored."""

    files: tuple[str, ...] = ()
    """Paths on the machine that runs hsmctl, to read or to write."""
    keyring: tuple[str, ...] = ()
    """Entries of this machine's keyring."""
    clients: tuple[str, ...] = ()
    """Names of the context's client hosts."""
    tokens: tuple[str, ...] = ()
    """Names or labels of the context's tokens; other names, such as HSM ids, are ignored."""
    settings: tuple[str, ...] = ()
    """Defaults of the context: `customer_ca`, `hardware_roots`, `user` or `first client`."""


def absolute(path: str | os.PathLike[str]) -> str:
    """Return a path as a plan stores it: absolute, with `~` expanded. An empty path stays empty.

    Raises UsageError if it is relative and the current folder was deleted.
    """
    text = os.path.expanduser(path)  # noqa: PTH111 - Path.expanduser fails for a file that is named ~x
    try:
        return text and os.fspath(Path(text).absolute())
    except FileNotFoundError as error:
        raise UsageError(text, "the current folder no longer exists", "give an absolute path") from error


def is_lasting(path: str) -> bool:
    """Return whether a path means the same file in another process of this machine."""
    return path.startswith("/") and not path.startswith(_PER_PROCESS_PREFIXES)
