"""Sets and releases holds, for `sync hold` and `sync repair`.

Holds are kept on this machine, or shared with a team in S3.
"""

from getpass import getuser

from hsmctl.base.command import Command
from hsmctl.base.errors import AlreadyExists, HsmctlError, NotFound, Partial, UsageError
from hsmctl.change.storage import HOLD_SET, Hold, HoldsUnread
from hsmctl.connection import Service
from hsmctl.state.recall import do_keys_differ


class ClusterHolds(Service):
    """The holds on clusters; the journal records each change with its reason."""

    def all(self) -> tuple[Hold, ...]:
        """All holds, sorted by cluster.

        Raises:
            Conflict: a hold cannot be read.
            HoldsUnread: the team's holds cannot be read.
        """
        return self.connection.holds.all()

    def needs_hold(self, cluster_id: str) -> bool:
        """Return whether the cluster has no hold yet.

        hsmctl works offline if the operator has allowed changes without the team's bucket. If the team's holds then
        cannot be read, return True: a colleague's hold cannot be relied on. Otherwise `HoldsUnread` is passed on.
        """
        try:
            return self.connection.holds.of(cluster_id) is None
        except HoldsUnread as error:
            if not error.offline:
                raise
            return True

    def put(self, cluster_id: str, reason: str) -> Hold:
        """Put a cluster on hold.

        The check for an existing hold goes through `needs_hold`, so that a hold can also be set while hsmctl works
        offline.

        Raises UsageError if the reason is empty.

        Raises Conflict if the cluster is already on hold; the new reason would replace the old one.
        """
        check_reason(reason)
        if not self.needs_hold(cluster_id):
            existing = self.connection.holds.of(cluster_id)
            if existing:
                why = f"by {existing.set_by}: {existing.reason}"
                raise AlreadyExists(f"{cluster_id} is already on hold", why, Command("sync hold list", cluster=None))
        hold = self.new_hold(cluster_id, reason)
        self.store(hold)
        return hold

    def new_hold(self, cluster_id: str, reason: str) -> Hold:
        """Return a hold of this user that begins now, without storing it."""
        return Hold(cluster_id=cluster_id, reason=reason, set_at=self.clock.now(), set_by=getuser())

    def store(self, hold: Hold) -> None:
        """Set and record the hold of a cluster that has none.

        The release of a hold `for_keys` is suggested only after a check has passed.
        """
        for_keys = do_keys_differ(self.connection.history, hold.cluster_id, self.clock.now())
        self.connection.holds.put(hold)  # first, so that the journal never tells of a hold that does not exist
        try:
            self.journal.append(HOLD_SET, {"cluster": hold.cluster_id, "reason": hold.reason, "for_keys": for_keys})
        except HsmctlError as error:
            what = f"{hold.cluster_id} is on hold, but the journal does not record that"
            raise Partial(what, str(error), error.hint) from error

    def release(self, cluster_id: str, reason: str) -> Hold:
        """Release the hold on a cluster and return it.

        Raises:
            UsageError: the reason is empty.
            Conflict: the cluster is not on hold.
        """
        check_reason(reason)
        hold = self.connection.holds.of(cluster_id)
        if hold is None:
            raise NotFound(
                f"{cluster_id} is not on hold", "there is no hold to release", Command("sync hold list", cluster=None)
            )
        self.journal.append("hold-released", {"cluster": cluster_id, "reason": reason, "held_for": hold.reason})
        self.connection.holds.release(cluster_id)
        return hold


def check_reason(reason: str) -> None:
    """Refuse an empty reason."""
    if not reason.strip():
        raise UsageError("--reason", "the reason is empty", "add --reason TEXT; it is recorded in the journal")
