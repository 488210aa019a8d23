"""Loads and saves the UI's preferences: theme, refresh interval, sort orders, hidden columns and `:` history.

They are kept as JSON, apart from the configuration. If the file is unreadable or from a newer version, the defaults are
used. The history contains no secrets, because passwords are typed in their own window.
"""

import json
import logging
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

from hsmctl.base.private_files import set_aside, write_private
from hsmctl.screens.state.background.background_threads import call

VERSION = 1
LINES = 200
"""Largest number of `:` lines saved."""
FASTEST = 2.0
"""The shortest refresh interval, in seconds."""
SLOWEST = 365 * 86_400.0
"""The longest refresh interval in seconds. Without a limit, a typed number could overflow a duration."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Preferences:
    """The user's choices in the UI that last from one run to the next."""

    theme: str = ""
    every: Mapping[str, float] = field(default_factory=dict)
    """Refresh interval in seconds by context; 0 means only by hand."""
    orders: Mapping[str, str] = field(default_factory=dict)
    """Sort column by table; a minus before it means descending."""
    hidden: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Hidden columns by table."""
    lines: tuple[str, ...] = ()
    """The `:` history, oldest first."""

    def with_line(self, line: str) -> tuple[str, ...]:
        """Return the history with this line at its end, and without earlier copies of it."""
        return (*(earlier for earlier in self.lines if earlier != line), line)[-LINES:]


class PreferencesFile:
    """The file with the preferences."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._saved = Preferences()
        """The content of the file."""
        self._newer = False
        """Whether a newer version wrote the file, which then stays as it is."""
        self._damaged = False
        """Whether the file could not be read; it is then renamed, not overwritten."""
        self.busy = False
        """Whether the file is being written."""

    def load(self) -> Preferences:
        """Read the preferences; the defaults if there is no valid file."""
        try:
            document = json.loads(self._path.read_bytes())
        except FileNotFoundError:
            return self._saved
        except OSError, ValueError, RecursionError:
            document = None
        version = None
        if isinstance(document, dict):
            version = document.get("v")
        if version == VERSION:
            self._saved = _valid_parts(document)
        self._newer = isinstance(version, int) and version > VERSION
        self._damaged = version != VERSION
        return self._saved

    async def follow(self, wanted: Callable[[], Preferences]) -> None:
        """Write the preferences on a thread, and again while `wanted()` returns newer ones than were saved."""
        self.busy = True
        while not self._newer and self._saved != (latest := wanted()):
            await call(partial(self.keep, latest))
        self.busy = False

    def keep(self, preferences: Preferences) -> None:
        """Write the preferences if they have changed. An error is only logged."""
        if self._newer or preferences == self._saved:
            return
        document = json.dumps({"v": VERSION, **asdict(preferences)}, indent=1)
        try:
            if self._damaged and self._path.exists():
                set_aside(self._path)
            self._damaged = False
            write_private(self._path, document.encode())
        except OSError as error:
            _log.warning("%s: %s", self._path, error.strerror)
        self._saved = preferences


def usable_interval(seconds: float) -> float:
    """Return the nearest refresh interval that can be used."""
    return float(max(FASTEST, min(seconds, SLOWEST)))


def _valid_parts(document: Mapping[str, object]) -> Preferences:
    """Return the valid parts of the file, which may have been edited by hand."""
    theme = document.get("theme")
    if not isinstance(theme, str):
        theme = ""
    lines = document.get("lines")
    if not isinstance(lines, list):
        lines = []
    every = {}
    for name, seconds in _section_items(document, "every"):
        if seconds == 0:  # only by hand
            every[name] = 0.0
        elif isinstance(seconds, int | float):
            every[name] = usable_interval(seconds)
    return Preferences(
        theme=theme,
        every=every,
        orders={name: value for name, value in _section_items(document, "orders") if isinstance(value, str)},
        hidden={
            name: tuple(column for column in value if isinstance(column, str))
            for name, value in _section_items(document, "hidden")
            if isinstance(value, list)
        },
        lines=tuple(line for line in lines if isinstance(line, str)),
    )


def _section_items(document: Mapping[str, object], name: str) -> list[tuple[str, object]]:
    value = document.get(name)
    if isinstance(value, dict):
        return list(value.items())
    return []
