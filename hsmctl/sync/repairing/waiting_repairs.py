"""Tells other processes of this machine that a repair is waiting for AWS to copy a key.

Such a repair is not in the journal yet and blocks no change. Its mark is a separate lock, which ends with its process.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from hsmctl.base.errors import Conflict
from hsmctl.change.storage import Locks
from hsmctl.connection import Service
from hsmctl.state.local_state import LocalState


class WaitingRepairs(Service):
    """Sets and reads the marks."""

    @contextmanager
    def marked(self, cluster_id: str) -> Iterator[None]:
        """Mark the cluster while the context lasts. The repair goes on if it cannot, as beside another one."""
        with ExitStack() as stack:
            with suppress(Conflict):
                stack.enter_context(self._locks.hold(_lock_name(cluster_id)))
            yield

    def is_waiting(self, cluster_id: str) -> bool:
        """Return whether a process has marked the cluster."""
        return self._locks.holder(_lock_name(cluster_id)) is not None

    @property
    def _locks(self) -> Locks:
        return LocalState(self.connection.settings.state_folder, self.clock).locks


def _lock_name(cluster_id: str) -> str:
    return f"waiting-repair-{cluster_id}"
