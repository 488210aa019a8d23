"""What a context without a shared state stores: files in the state folder, each opened when it is first used."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.base.clock import Clock
    from hsmctl.change.storage import Holds, Locks
    from hsmctl.state.io.history_file import History
    from hsmctl.state.io.initialization_files import InitializationStore
    from hsmctl.state.io.journal_file import FileJournal
    from hsmctl.state.local_logins import LocalLogins


@dataclass
class LocalState:
    """The state of this machine."""

    folder: Path
    clock: Clock

    @cached_property
    def journal(self) -> FileJournal:
        """The append-only record of changes."""
        from hsmctl.state.io.journal_file import FileJournal

        return FileJournal(self.folder / "journal.jsonl", self.clock)

    @cached_property
    def locks(self) -> Locks:
        """The locks between processes."""
        from hsmctl.state.io.lock_files import FileLocks

        return FileLocks(self.folder / "locks")

    @cached_property
    def holds(self) -> Holds:
        """The holds on clusters."""
        from hsmctl.state.io.hold_files import FileHolds

        return FileHolds(self.folder / "holds")

    @cached_property
    def history(self) -> History:
        """The sync checks."""
        from hsmctl.state.io.history_file import SqliteHistory

        return SqliteHistory(self.folder / "history.sqlite")

    @cached_property
    def initializations(self) -> InitializationStore:
        """The initializations of clusters."""
        from hsmctl.state.io.initialization_files import InitializationStore

        return InitializationStore(self.folder / "ceremony", self.clock)

    @cached_property
    def logins(self) -> LocalLogins:
        """What guards a login besides the breaker."""
        from hsmctl.state.local_logins import LocalLogins

        return LocalLogins()
