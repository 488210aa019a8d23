"""Finds the alias under which the user's SSH configuration knows a machine.

Given a machine's DNS names and addresses, this returns what to pass to `ssh`, so that the user's settings for that
machine apply. `ssh -G` cannot list aliases, so the `Host`, `HostName` and `Include` lines are read from the file.
"""

import os
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from glob import glob
from pathlib import Path

from hsmctl.base.errors import UsageError
from hsmctl.base.home_paths import expand_home
from hsmctl.base.text_file import decode_text, read_bytes

_SETTING = re.compile(r"^[ \t]*(host|hostname|include)[ \t=]+([^#\n]*)", re.IGNORECASE | re.MULTILINE)
_DEEPEST_INCLUDE = 4


class SshAliases:
    """The `Host` entries of an SSH configuration file, by default the user's. An unreadable file has none."""

    def __init__(self, config: Path | None) -> None:
        """Read the file into `_hostnames`, which maps each `Host` pattern to its HostName, or to "" if it has none.

        For example, `Host app1 web*` followed by `HostName 10.0.0.5` maps both patterns to that address. As in ssh, the
        first HostName of a pattern wins. Negated patterns and `*` are left out, because they identify no machine.
        """
        self._hostnames: dict[str, str] = {}
        patterns: list[str] = []
        for keyword, words in _settings(config or Path.home() / ".ssh" / "config", _DEEPEST_INCLUDE):
            if keyword == "host":
                patterns = [word for word in words if word != "*" and not word.startswith("!")]
            for pattern in patterns:
                if not self._hostnames.get(pattern):
                    self._hostnames[pattern] = words[0] if keyword == "hostname" else ""

    def name_of(self, names: Sequence[str]) -> str:
        """Return the name to give ssh for a machine with these names and addresses; empty if none is configured.

        That is the first alias without wildcards whose HostName is one of them, or else the first of them that a `Host`
        pattern matches.
        """
        for alias, hostname in self._hostnames.items():
            if hostname in names and not {"*", "?"} & set(alias):
                return alias
        return next((name for name in names if any(fnmatchcase(name, pattern) for pattern in self._hostnames)), "")


def overlooked_config() -> Path | None:
    """Return $HOME/.ssh/config if ssh would not read it, and otherwise None.

    ssh takes the home folder from the user database, which can differ from $HOME.
    """
    config = Path.home() / ".ssh" / "config"
    with suppress(KeyError):
        if Path(pwd.getpwuid(os.getuid()).pw_dir) != Path.home() and os.access(config, os.R_OK):
            return config
    return None


def _settings(file: Path, depth: int) -> Iterator[tuple[str, list[str]]]:
    """Yield the keyword and values of each Host and HostName line, following Include up to `depth` levels."""
    try:
        text = decode_text(read_bytes(file), str(file), strict=False)
    except OSError, UsageError:
        return
    for keyword, value in _SETTING.findall(text):
        words = [word.strip('"') for word in value.split()]
        if keyword.lower() != "include" and words:
            yield keyword.lower(), words
        elif depth:
            for word in words:
                for included in sorted(glob(str(Path.home() / ".ssh" / expand_home(word)))):  # noqa: PTH207 - absolute
                    yield from _settings(Path(included), depth - 1)
