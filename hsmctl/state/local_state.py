"""Gives access to what hsmctl stores between commands, in the files of this machine's state folder.

The connection uses `LocalState` unless the context names a team's S3 bucket; then `SharedState` offers the same parts,
and builds on these. Each part is imported and created when it is first used, so that a command starts quickly.
"""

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
        """The locks that keep two processes from changing one cluster at once."""
        from hsmctl.state.io.lock_files import FileLocks

        return FileLocks(self.folder / "locks")

    @cached_property
    def holds(self) -> Holds:
        """The holds: marks that block deletions in a cluster until an operator releases them."""
        from hsmctl.state.io.hold_files import FileHolds

        return FileHolds(self.folder / "holds")

    @cached_property
    def history(self) -> History:
        """The results of earlier sync checks, and what other commands have observed of each cluster."""
        from hsmctl.state.io.history_file import SqliteHistory

        return SqliteHistory(self.folder / "history.sqlite")

    @cached_property
    def initializations(self) -> InitializationStore:
        """The progress and the certificates of each cluster's initialization."""
        from hsmctl.state.io.initialization_files import InitializationStore

        return InitializationStore(self.folder / "ceremony", self.clock)

    @cached_property
    def logins(self) -> LocalLogins:
        """The guard that keeps hsmctl from trying a refused password again."""
        from hsmctl.state.local_logins import LocalLogins

        return LocalLogins()
