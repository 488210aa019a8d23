"""The `ContextSession` for the lab.

The lab can be stopped while the UI is open. This session then sends no requests and publishes the single problem "the
lab is stopped". It also supplies the passwords of the lab's users.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.stopped_lab import LAB_STOPPED, is_lab_stopped, with_lab_stopped
from hsmctl.screens.state.session.context_session import ContextSession

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.secret import Source
    from hsmctl.connection import Connection
    from hsmctl.screens.state.facts.sync_check import CheckOptions


class LabSession(ContextSession):
    """Reads the lab's data while it runs. Reads that fail because it has stopped add no errors of their own."""

    def __init__(self, connection: Connection, publish: Callable[[FleetState], None]) -> None:
        super().__init__(connection, publish)
        connection.logins.known_password = self._known_password

    def _known_password(self, cluster_id: str, user: str) -> Source | None:
        from hsmctl.password.lab_passwords import LabPasswords

        return self.connection.use(LabPasswords).source(cluster_id, user)

    async def look(self) -> None:
        """Do the periodic refresh: read the clusters, or report that the lab is stopped."""
        if is_lab_stopped(self.connection):
            self._set_fleet(self.fleet)
        else:
            await super().look()

    async def refresh_status(self, *, afresh: bool = False) -> None:
        """Read the status of a running lab."""
        if not is_lab_stopped(self.connection):
            await super().refresh_status(afresh=afresh)

    async def read_unfinished(self) -> None:
        """Read the interrupted operations and the leftovers of restore tests, if the lab is running."""
        if not is_lab_stopped(self.connection):
            await super().read_unfinished()

    async def check(self, cluster: Cluster, options: CheckOptions | None = None, *, is_requested: bool = False) -> None:
        """Compare the keys of a cluster's HSMs, or report that the lab is stopped."""
        if is_lab_stopped(self.connection):
            self._set_fleet(self.fleet)
        else:
            await super().check(cluster, options, is_requested=is_requested)

    def _set_fleet(self, fleet: FleetState) -> None:
        """Publish a snapshot.

        While the lab is stopped, the facts read so far are dropped and the snapshot shows only that error. In the first
        snapshot after a restart, the error is removed and all data are marked as outdated.
        """
        if is_lab_stopped(self.connection):
            self._facts.forget()
            self.fleet = with_lab_stopped(fleet)
            self._publish(self.fleet)
        elif fleet.status_error is LAB_STOPPED:
            self.invalidate()
            super()._set_fleet(fleet._replace(status_error=None))
        else:
            super()._set_fleet(fleet)
