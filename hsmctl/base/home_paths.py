"""Paths that begin with `~`."""

from __future__ import annotations

import os
from pathlib import Path


def at_home(text: str | Path) -> Path:
    """The path with `~` or `~user` replaced by the home folder; as in a shell, `~name` stays if no such user exists."""
    try:
        return Path(os.path.expanduser(text))  # noqa: PTH111 - Path.expanduser fails for an unknown user
    except ValueError:  # no user name has a null character
        return Path(text)
