"""What a step uses by a name whose meaning depends on where hsmctl runs: files, client hosts, tokens, settings."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from hsmctl.base.errors import UsageError

_OF_A_PROCESS = ("/dev/fd/", "/dev/stdin", "/proc/self/")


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
    """The path as a plan stores it: absolute, with `~` expanded. An empty path stays empty.

    Raises:
        UsageError: it is relative, and the current folder was deleted.
    """
    text = os.path.expanduser(path)  # noqa: PTH111 - Path.expanduser fails for a file that is named ~x
    try:
        return text and os.fspath(Path(text).absolute())
    except FileNotFoundError as error:
        raise UsageError(text, "the current folder no longer exists", "give an absolute path") from error


def is_lasting(path: str) -> bool:
    """Whether a path means the same file in another process of this machine."""
    return path.startswith("/") and not path.startswith(_OF_A_PROCESS)
