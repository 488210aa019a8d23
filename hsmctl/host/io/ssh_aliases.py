"""Finds the name under which an SSH configuration knows a machine. `ssh -G` cannot list names, so the file is read."""

from __future__ import annotations

import os
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from glob import glob
from pathlib import Path

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import at_home
from hsmctl.base.text_file import decoded, read_bytes

_SETTING = re.compile(r"^[ \t]*(host|hostname|include)[ \t=]+([^#\n]*)", re.IGNORECASE | re.MULTILINE)
_DEEPEST_INCLUDE = 4


class SshAliases:
    """The `Host` lines of a configuration; None is the user's. One that cannot be read has none."""

    def __init__(self, config: Path | None) -> None:
        self._hostnames: dict[str, str] = {}
        patterns: list[str] = []
        for keyword, words in _settings(config or Path.home() / ".ssh" / "config", _DEEPEST_INCLUDE):
            if keyword == "host":
                patterns = [word for word in words if word != "*" and not word.startswith("!")]
            for pattern in patterns:
                if not self._hostnames.get(pattern):
                    self._hostnames[pattern] = words[0] if keyword == "hostname" else ""

    def name_of(self, names: Sequence[str]) -> str:
        """What to give to ssh for the machine with these names and addresses; empty if none of them is configured."""
        for alias, hostname in self._hostnames.items():
            if hostname in names and not {"*", "?"} & set(alias):
                return alias
        return next((name for name in names if any(fnmatchcase(name, pattern) for pattern in self._hostnames)), "")


def overlooked_config() -> Path | None:
    """The configuration in HOME, if ssh does not read it: it takes the home folder from the user database."""
    config = Path.home() / ".ssh" / "config"
    with suppress(KeyError):
        if Path(pwd.getpwuid(os.getuid()).pw_dir) != Path.home() and os.access(config, os.R_OK):
            return config
    return None


def _settings(file: Path, depth: int) -> Iterator[tuple[str, list[str]]]:
    try:
        text = decoded(read_bytes(file), str(file), strict=False)
    except (OSError, UsageError):
        return
    for keyword, value in _SETTING.findall(text):
        words = [word.strip('"') for word in value.split()]
        if keyword.lower() != "include" and words:
            yield keyword.lower(), words
        elif depth:
            for word in words:
                for included in sorted(glob(str(Path.home() / ".ssh" / at_home(word)))):  # noqa: PTH207 - absolute
                    yield from _settings(Path(included), depth - 1)
