"""Expands `~` in paths from the configuration file and the environment, where no shell has done so."""

import os
from pathlib import Path


def expand_home(text: str | Path) -> Path:
    """Replace a leading `~` or `~user` with the home folder. As in a shell, an unknown `~user` stays."""
    try:
        return Path(os.path.expanduser(text))  # noqa: PTH111 - Path.expanduser fails for an unknown user
    except ValueError:  # no user name has a null character
        return Path(text)
