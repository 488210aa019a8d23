"""Which other clusters may need a stored password."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.cluster_section import own_section
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.settings import Context
from hsmctl.base.settings.clusters import for_cluster
from hsmctl.base.settings.hints import PASSWORD_SOURCE, password_key
from hsmctl.base.settings.loader import config_path, read
from hsmctl.base.text_format import some
from hsmctl.change.rules.plan import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role
from hsmctl.password.passwords import FROM_CONTEXT, Passwords

_WITHOUT_USERS = (
    ClusterState.CREATE_IN_PROGRESS,
    ClusterState.UNINITIALIZED,
    ClusterState.INITIALIZE_IN_PROGRESS,
    ClusterState.INITIALIZED,
)
_DELETED = (ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED)


class PasswordPlaces(Service):
    """Finds the clusters whose password is, or may be, in the same place."""

    def sole_use(self, cluster: Cluster, user: str, place: str) -> Precondition:
        """The precondition for replacing a password: no other cluster is logged in to with it."""
        where = self.use(Passwords).says(place, user)
        readers = [other for other in self._readers(cluster, user, place) if self._may_have_user(other, user)]
        why = ""
        fix = ""
        if readers:
            why = some([reader.cluster_id for reader in readers])
            key = password_key(self.connection.context_of(readers[0]).user, user)
            section = own_section(self.context, readers[0], self.account.described)
            fix = "copy the password to a place of its own, and name that: " + section.command({key: PASSWORD_SOURCE})
        return Precondition(
            what=f"no other cluster reads the password of {user} from {where}",
            problem=f"another cluster reads the password of {user} from {where}",
            holds=not readers,
            why=why,
            fix=fix,
        )

    def check_sink(self, cluster: Cluster, user: str, sink: str) -> None:
        """Refuse a typed place from which the context reads the password of another user, for any of its clusters.

        Raises:
            Conflict: it does, and the place is not this user's too.
        """
        if not sink:
            return
        passwords = self.use(Passwords)
        place = passwords.place(user, sink, cluster)
        own_context = self.connection.context_of(cluster)
        if _real(place) in map(_real, self._places(own_context, user)):
            return
        for context in (own_context, *map(self.connection.context_of, self._other_clusters(cluster))):
            names = {*context.passwords, context.user, *(token.user for token in context.tokens)}
            for other in sorted({name.lower() for name in names} - {user}):
                if _real(place) in map(_real, self._places(context, other)):
                    why = f"the context reads the password of {other or 'a token'} from there"
                    raise Conflict(
                        f"{passwords.says(place, user)} cannot hold the password of {user}",
                        why,
                        "give --sink another place",
                    )

    def needs_copy(self, cluster: Cluster, user: str, role: Role, place: str) -> bool:
        """Whether a stored value may be needed elsewhere, even if it is of no use for this cluster.

        Backups need an admin's. Any cluster can be a clone, also one in another region or outside the context.
        """
        if role is Role.ADMIN or cluster.source_backup_id or self._other_clusters(cluster):
            return True
        return any(place in self._places(context, user) for context in self._other_contexts())

    def reuse_warnings(self, cluster: Cluster, user: str, place: str) -> Iterator[str]:
        """A warning if the password in a place, which a user of this cluster is to get, is another cluster's."""
        if not place or not self.use(Passwords).has(place, user, cluster):
            return
        owners = {reader.cluster_id for reader in self._readers(cluster, user, place)}
        for operation in self.use(Passwords).operations_that_set(place):
            owners.add(operation.found.get("cluster_id", ""))
        owners -= {cluster.cluster_id, ""}
        if owners:
            yield (
                f"{user} gets the same password as on {some(sorted(owners))}, from "
                f"{self.use(Passwords).says(place, user)}; to give each cluster its own, put {{cluster}} in that name"
            )

    def _readers(self, cluster: Cluster, user: str, place: str) -> list[Cluster]:
        """The other clusters for which this context, or one that lists them, reads the user's password there."""
        readers: list[Cluster] = []
        if place == FROM_CONTEXT:  # a command can answer differently for each cluster
            return readers
        for other in self._other_clusters(cluster):
            contexts = [context for context in self._other_contexts() if other.cluster_id in context.clusters]
            if not self.context.clusters or other.cluster_id in self.context.clusters:
                contexts.append(self.context)
            settings = (for_cluster(context, other.cluster_id, other.name) for context in contexts)
            if any(place in self._places(context, user, other.cluster_id) for context in settings):
                readers.append(other)
        return readers

    def _other_clusters(self, cluster: Cluster) -> list[Cluster]:
        """The other clusters of the region that have users."""
        clusters = self.account.described()
        return [other for other in clusters if other.cluster_id != cluster.cluster_id and _has_users(other)]

    def _other_contexts(self) -> list[Context]:
        if self.context.conveniences.own_secrets:
            return []
        return [context for name, context in read(config_path()).items() if name != self.context.name]

    def _places(self, context: Context, user: str, cluster_id: str = "") -> set[str]:
        """Where a context reads the password of a user; of its tokens only those of the cluster, if one is given."""
        sources = [context.passwords.get(user)]
        if context.user.lower() == user:
            sources.append(context.password)
        tokens = (token for token in context.tokens if cluster_id in ("", token.cluster))
        sources += [token.password for token in tokens if token.user.lower() == user]
        return {self.use(Passwords).place_of(source, user) for source in sources}

    def _may_have_user(self, cluster: Cluster, user: str) -> bool:
        """Whether a cluster has the user, or cannot be asked."""
        with suppress(HsmctlError), self.connection.console.open(cluster.cluster_id) as console:
            return any(listed_user.name == user for listed_user in console.users())
        return True


def _real(place: str) -> str:
    """The place, with the links of a file resolved."""
    if place.startswith("file:"):
        return "file:" + os.path.realpath(place.removeprefix("file:"))
    return place


def _has_users(cluster: Cluster) -> bool:
    if cluster.state in _DELETED:
        return False
    if cluster.source_backup_id:  # a restored cluster has them before its first HSM
        return True
    return cluster.state not in _WITHOUT_USERS
