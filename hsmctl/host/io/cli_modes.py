"""Remembers which mode of cloudhsm-cli works on a client host: interactive, or single commands.

The host's settings can fix the mode; with AUTO, `CliChannel` tries both and calls `learn`. A host whose interactive
mode did not start gets a file in hsmctl's state folder, so that later commands do not wait for it again. The files are
a cache: one that is missing, damaged, old or not writable costs only that wait.
"""

import hashlib
import logging
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from hsmctl.base.clock import Clock
from hsmctl.base.private_files import write_private
from hsmctl.base.settings.entries import ClientEntry, CliMode

_FOLDER = "cli-modes"
_REMEMBERED_FOR = timedelta(days=7)
"""After this time the interactive mode is tried again, because the program may have been updated."""

_logger = logging.getLogger(__name__)


class ModeChoice:
    """The mode of one host, shared by all its consoles in a process."""

    def __init__(self, mode: CliMode, clock: Clock, path: Path | None = None) -> None:
        """Start with a fixed mode, or with AUTO and the `path` of the file that remembers the host."""
        self._clock = clock
        self._path = path
        self.is_single_by_setting = mode is CliMode.SINGLE
        self.mode = mode
        """AUTO as long as it is not known."""
        self.is_remembered = mode is CliMode.AUTO and self._has_recent_file()
        """Whether the mode is that of an earlier process, and was not tested by this one."""
        if self.is_remembered:
            self.mode = CliMode.SINGLE

    @classmethod
    def for_client(cls, entry: ClientEntry, clock: Clock, state_folder: Path | None) -> ModeChoice:
        """Create the choice for a configured client. Entries with the same host and program share one file."""
        if state_folder is None:
            return cls(entry.cli_mode, clock)
        program = repr((entry.host, entry.user, entry.port, entry.exec, entry.cli))
        return cls(entry.cli_mode, clock, state_folder / _FOLDER / hashlib.sha256(program.encode()).hexdigest()[:16])

    def forced_to(self, mode: CliMode) -> ModeChoice:
        """Return a choice with another mode, for a trial. It remembers nothing, and knows the host's real setting."""
        choice = ModeChoice(mode, self._clock)
        choice.is_single_by_setting = self.is_single_by_setting
        return choice

    def learn(self, mode: CliMode) -> None:
        """Record the mode that has just worked, for this process and for later ones."""
        self.mode = mode
        self.is_remembered = False
        if self._path is None:
            return
        try:
            if mode is CliMode.SINGLE:
                write_private(self._path, self._clock.now().isoformat().encode())
            else:
                self._path.unlink(missing_ok=True)
        except OSError as error:
            _logger.info("the mode of cloudhsm-cli was not saved: %s", error)

    def _has_recent_file(self) -> bool:
        if self._path is None:
            return False
        with suppress(OSError, ValueError, TypeError):
            return abs(self._clock.now() - datetime.fromisoformat(self._path.read_text())) < _REMEMBERED_FOR
        return False
