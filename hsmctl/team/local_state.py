"""What a context without a shared state stores: files in the state folder, each opened when it is first used."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.base.ports import Clock
    from hsmctl.change.io.journal import FileJournal
    from hsmctl.change.ports import Holds, Locks
    from hsmctl.cluster.initialization_ports import InitializationStore
    from hsmctl.sync.ports import History


@dataclass
class LocalState:
    """The state of this machine."""

    folder: Path
    clock: Clock

    @cached_property
    def journal(self) -> FileJournal:
        """The append-only record of changes."""
        from hsmctl.change.io.journal import FileJournal

        return FileJournal(self.folder / "journal.jsonl", self.clock)

    @cached_property
    def locks(self) -> Locks:
        """The locks between processes."""
        from hsmctl.change.io.lock import FileLocks

        return FileLocks(self.folder / "locks")

    @cached_property
    def holds(self) -> Holds:
        """The holds on clusters."""
        from hsmctl.change.io.hold_files import FileHolds

        return FileHolds(self.folder / "holds")

    @cached_property
    def history(self) -> History:
        """The sync checks."""
        from hsmctl.sync.io.history import SqliteHistory

        return SqliteHistory(self.folder / "history.sqlite")

    @cached_property
    def ceremonies(self) -> InitializationStore:
        """The initializations of clusters."""
        from hsmctl.cluster.io.initialization_files import FileInitializationStore

        return FileInitializationStore(self.folder / "ceremony", self.clock)
