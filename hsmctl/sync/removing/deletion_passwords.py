"""Gets the passwords with which the keys are listed before an HSM is deleted.

They are asked for while the plan is made or reviewed, because nobody may be there when a deletion is due. `Logins`
holds each answer until the change ends.
"""

from collections.abc import Collection, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, is_asking
from hsmctl.cluster.host_views import HostViews
from hsmctl.connection import Service
from hsmctl.host.rules.user import KMS_USER, HsmUser, UserDefect
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.unlisted_owners import hsms_that_missed_keys


class DeletionPasswords(Service):
    """Chooses whose passwords a deletion needs."""

    def ask_before_listing(self, cluster: Cluster, leaving: Collection[str]) -> None:
        """Ask for the users in the settings, or for every owner if an earlier check has seen an HSM miss a key."""
        if not is_asking(Asking.DELETION | Asking.MISSED_KEY) or not self.connection.host_names(cluster):
            return
        problems = self.use(EvidenceChecks).stored_situation(cluster).problems
        if not hsms_that_missed_keys(problems).isdisjoint(leaving):
            self.ask_every_owner(cluster, None)
        elif is_asking(Asking.DELETION):
            self._ask_configured_users(cluster)

    def ask_every_owner(self, cluster: Cluster, users: Sequence[HsmUser] | None) -> None:
        """Get the passwords for an HSM in doubt. Work that may not ask takes those that are at hand.

        Args:
            users: The cluster's users; None if they have not been read.
        """
        may_ask = is_asking(Asking.MISSED_KEY)
        if users is None and may_ask:
            users = self.use(KeyListings).users(cluster.cluster_id)
        owners = [user.name for user in users or () if user.may_own_keys and UserDefect.LOCKED not in user.troubles]
        self._hold(cluster, [*self._configured_users(cluster), *owners], users or (), may_ask=may_ask)

    def ask_for_proof(self, cluster: Cluster) -> None:
        """Ask every owner if that can give proof, although no search has talked to a client host yet."""
        if not is_asking(Asking.MISSED_KEY) or not self.connection.host_names(cluster):
            return
        view = self.use(HostViews).shared(cluster, cluster.member_count)
        if view and view.connected >= cluster.member_count:
            users = self.use(KeyListings).users(cluster.cluster_id)
            if all(user.takes_password and user.name != KMS_USER for user in users if user.may_own_keys):
                self.ask_every_owner(cluster, users)

    def can_list(self, cluster: Cluster) -> bool:
        """Return whether there is a client host, and the password of a user whose keys the deletion is to list."""
        logins = self.connection.logins
        names = (*self._configured_users(cluster), *logins.deletion_users(cluster.cluster_id))
        has_password = any(logins.has_password(cluster.cluster_id, name) for name in names)
        return has_password and bool(self.connection.host_names(cluster))

    def _ask_configured_users(self, cluster: Cluster) -> None:
        logins = self.connection.logins
        names = self._configured_users(cluster)
        answered_names = logins.deletion_users(cluster.cluster_id)
        will_ask = any(
            name not in answered_names and not logins.has_password(cluster.cluster_id, name) for name in names
        )
        users = self.use(KeyListings).users(cluster.cluster_id) if will_ask else ()
        self._hold(cluster, names, users, may_ask=True)

    def _hold(self, cluster: Cluster, names: Sequence[str], users: Sequence[HsmUser], *, may_ask: bool) -> None:
        """Hold the passwords of these users, except those who cannot log in with a password that a person knows."""
        excluded_names = {KMS_USER, *(user.name for user in users if not user.takes_password)}
        logins = self.connection.logins
        for name in names:
            if name not in excluded_names and (may_ask or logins.has_password(cluster.cluster_id, name)):
                logins.hold_for_deletion(cluster.cluster_id, name)

    def _configured_users(self, cluster: Cluster) -> list[str]:
        context = self.connection.context_of(cluster)
        return [name.lower() for name in (context.user, *context.crypto_users) if name]
