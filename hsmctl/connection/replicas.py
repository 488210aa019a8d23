"""Finds the replicas of a cluster, and the tokens of a context.

A cluster without an entry under `tokens` has an implied token: CloudHSM's PKCS#11 library on one of its client hosts.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, NotFound
from hsmctl.base.settings.clusters import (
    ID_PREFIX,
)
from hsmctl.base.settings.hints import FILE, set_token
from hsmctl.token.replicas import (
    cluster_tokens,
    lab_replicas,
    missing_setting,
    missing_token_entry,
    no_token_error,
    replicas_named,
    token_replicas,
)
from hsmctl.token.rules.replica import Replica

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster
    from hsmctl.connection import Connection


class ReplicaFinder:
    """The replicas that one connection can use."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def place(self, name: str) -> str:
        """Return the id of the lab cluster with this name; any other name is returned unchanged."""
        context = self._connection.context
        if not context.conveniences.hsms_are_tokens:
            return name
        is_id_or_address = name.startswith(("hsm-", "cluster-")) or "=" in name
        if is_id_or_address or any(token.name == name for token in context.tokens):
            return name
        cluster_ids = [cluster.cluster_id for cluster in self._connection.account.clusters() if cluster.name == name]
        if len(cluster_ids) == 1:
            return cluster_ids[0]
        return name

    def find(self, cluster_id: str | None, names: Sequence[str] = ()) -> tuple[Replica, ...]:
        """Return the replicas of the cluster, or the tokens of the context; with `names`, only those.

        A name is that of an HSM, a token or a cluster (in a lab all its HSMs), or `NAME=ADDRESS` for any other token.

        Raises:
            Conflict: there is no replica of this name.
        """
        connection = self._connection
        if not names and cluster_id is None and not connection.context.conveniences.hsms_are_tokens:
            return self.tokens()
        if not names:
            return self.of_cluster(connection.account.cluster_or_only(cluster_id))
        return self._find_by_names(cluster_id, names)

    def _find_by_names(self, cluster_id: str | None, names: Sequence[str]) -> tuple[Replica, ...]:
        """Return the replicas of these names, each once; AWS is asked only if a name can be an HSM or a cluster."""
        connection = self._connection
        plain_names = [self.place(name) for name in names if "=" not in name]
        replicas: list[Replica] = []
        if connection.context.tokens:
            replicas += self.tokens()
        missing_names = set(plain_names) - {replica.name for replica in replicas}
        if missing_names and connection.context.conveniences.hsms_are_tokens:
            if cluster_id:
                replicas += self.of_cluster(connection.account.cluster(cluster_id))
            else:
                for cluster in connection.account.clusters():
                    replicas += self.of_cluster(cluster)
        elif cluster_ids := {name for name in missing_names if name.startswith("cluster-")}:
            for name in sorted(cluster_ids - {replica.cluster_id for replica in replicas}):
                tokens = self.for_keys(connection.account.find_in_any_region(name))
                replicas += [token for token in tokens if token.cluster_id]
        elif plain_names and not replicas:
            raise NotFound(
                f"no token {plain_names[0]}",
                f"context {connection.context.name or 'without a name'} has no tokens",
                "add it, with its PKCS#11 library: " + set_token(plain_names[0], module=FILE),
            )
        # The id of a cluster stands for all its HSMs.
        named_cluster_ids = {replica.cluster_id for replica in replicas} & set(plain_names)
        replica_names = [name for name in plain_names if name not in named_cluster_ids]
        replica_names += [replica.name for replica in replicas if replica.cluster_id in named_cluster_ids]
        return (*replicas_named(replicas, replica_names), *(_unlisted_token(name) for name in names if "=" in name))

    def planned(self, name: str, cluster_id: str | None, user: str = "") -> Replica:
        """Find the replica that a plan names, among the context's tokens or in a cluster.

        The name is that of an entry under `tokens`, or the cluster's id for its implied token, or the id of a lab's
        HSM.

        Raises Conflict if the replica no longer exists, or now belongs to another cluster.

        Args:
            cluster_id: The cluster for which the plan was made; None for a token without a cluster.
            user: The crypto user to log in as; empty for the user that the settings name.
        """
        if cluster_id is None or any(entry.name == name for entry in self._connection.context.tokens):
            replicas = self.tokens()
        elif name == cluster_id:
            replicas = (self._implied_token(cluster_id, user),)
        else:
            replicas = self.of_cluster(self._connection.account.cluster(cluster_id))
        replica = next((replica for replica in replicas if replica.name == name), None)
        if replica is None:
            raise NotFound(
                f"no HSM or token {name}",
                "it existed when the plan was made",
                Command("key list", cluster=SAME_CLUSTER),
            )
        if replica.cluster_id != (cluster_id or ""):
            planned_cluster = cluster_id or "no cluster"
            current_cluster = replica.cluster_id or "no cluster"
            why = f"the plan was made for {planned_cluster}, but it is now {current_cluster}"
            raise Conflict(
                f"{name} now refers to a different cluster or token", why, Command("config show", cluster=None)
            )
        return replace(replica, user=user)

    def of_cluster(self, cluster: Cluster) -> tuple[Replica, ...]:
        """Return what a sync check reads of a cluster: its HSMs in the lab, elsewhere its entries among the tokens.

        Raises:
            UsageError: the context names no token; SDK 5 cannot address one HSM of a real cluster.
            Unreachable: none of its tokens is this cluster's.
        """
        if self._connection.context.conveniences.hsms_are_tokens:
            return lab_replicas(cluster)
        if entries := cluster_tokens(self._connection.context, cluster.cluster_id):
            return entries
        raise no_token_error(self._connection.context, cluster.cluster_id, missing_token_entry(cluster.cluster_id))

    def for_keys(self, cluster: Cluster, user: str = "") -> tuple[Replica, ...]:
        """Return the replicas that key commands use for a cluster.

        In the lab (`hsms_are_tokens`) these are the HSMs, unless the command is limited to one client host. Otherwise
        they are the cluster's entries under `tokens`, or else its implied token.

        An entry for CloudHSM's library that names no cluster is taken to be this cluster's. It is dropped if its
        library is configured for another cluster and the implied token can take its place, which needs a client host
        and a crypto user.

        Raises HsmctlError if the cluster has no entry, and no client host or no crypto user.

        Args:
            user: A crypto user that was chosen instead of the cluster's own. The caller must set it on the replicas.
        """
        named_host = self._connection.named_hosts.get(cluster.cluster_id)
        if self._connection.context.conveniences.hsms_are_tokens and not named_host:
            return self.of_cluster(cluster)
        entries = cluster_tokens(self._connection.context, cluster.cluster_id, named_host)
        if missing_setting(self._connection.context_of(cluster), user) is None:
            entries = tuple(
                entry for entry in entries if entry.cluster_id or self._connection.libraries.may_serve(entry)
            )
        return entries or (self._implied_token(cluster.cluster_id, user),)

    def _implied_token(self, cluster_id: str, user: str) -> Replica:
        """Return the cluster's implied token, or raise an error that names the missing setting."""
        if missing := missing_setting(self._connection.context_of(cluster_id), user):
            raise no_token_error(self._connection.context, cluster_id, missing)
        return Replica.implied(cluster_id)

    def tokens(self) -> tuple[Replica, ...]:
        """Return the context's PKCS#11 tokens.

        Raises:
            UsageError: the context names none.
        """
        return token_replicas(self._connection.context)

    def tokens_by_name(self) -> dict[str, Replica]:
        """Return the context's tokens by their names and labels; empty where it names none."""
        if not self._connection.context.tokens:
            return {}
        by_name = {replica.name: replica for replica in self.tokens()}
        by_label = {entry.label: by_name[entry.name] for entry in self._connection.context.tokens if entry.label}
        return by_name | by_label

    def token(self, name: str) -> Replica:
        """Return the context's token of this name, or the token of the cluster with this id."""
        if name.startswith(ID_PREFIX) and all(entry.name != name for entry in self._connection.context.tokens):
            for replica in self.for_keys(self._connection.account.find_in_any_region(name)):
                return replica
        for replica in self.tokens():
            if replica.name == name:
                return replica
        raise Conflict(
            f"no cluster or token {name}", "it existed when the plan was made", Command("config show", cluster=None)
        )


def _unlisted_token(name: str) -> Replica:
    """Return the token for `NAME=ADDRESS`, which the context does not list; the context's user logs in to it."""
    token_name, _, address = name.partition("=")
    return Replica(name=token_name or address, address=address)
