"""Resolves what the operator typed on the command line into the cluster or tokens to check.

The `sync` commands pass a `TypedTarget` to `SyncChecks`, which calls its methods within the time limit. It implements
the protocol `Target`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.cli.key_tokens import key_replicas
from hsmctl.cli.session import Session
from hsmctl.sync.checking.checks import Progress
from hsmctl.sync.commands.replica_report import progress_line
from hsmctl.token.rules.replica import Reading, Replica


@dataclass(frozen=True, slots=True)
class TypedTarget:
    """The cluster that the operator named; if `cluster_id` is None, whatever the context has.

    Each lookup first checks that the credentials are for the expected AWS account.
    """

    session: Session
    cluster_id: str | None

    def cluster(self) -> Cluster:
        """Return the one cluster to check.

        That is the named cluster, or else the one to which the context is limited. Failing both, it is the cluster of
        the context's only token, and last the only cluster that the context can see.

        Raises Conflict if that leaves no cluster, or several.
        """
        context = self.session.connection.context
        cluster_id = self.cluster_id
        if cluster_id is None and len(context.tokens) == 1 and len(context.clusters) != 1:
            cluster_id = context.tokens[0].cluster or None
        self.session.check_account(cluster_id)
        return self.session.connection.account.cluster_or_only(cluster_id)

    def clusters(self) -> Sequence[Cluster]:
        """Return the named cluster; else the context's clusters; else the clusters of its tokens."""
        self.session.check_account(self.cluster_id)
        context = self.session.connection.context
        account = self.session.connection.account
        if self.cluster_id:
            return (account.cluster(self.cluster_id),)
        if context.clusters:
            return account.clusters()
        return account.clusters(list(dict.fromkeys(token.cluster for token in context.tokens if token.cluster)))

    def replicas(self, names: Sequence[str], *, all_tokens: bool) -> tuple[Replica, ...]:
        """Return the HSMs or tokens whose keys are to be compared.

        Without `all_tokens` and `names`, they are those of the named cluster; if none was named, the context's tokens
        or those of its only cluster.

        Args:
            names: The names that the operator typed; empty if there are none.
            all_tokens: Whether to return every token of the context, whatever `names` says.
        """
        self.session.check_account(self.cluster_id)
        if all_tokens:
            return self.session.connection.replicas.tokens()
        if names:
            return self.session.connection.replicas.find(self.cluster_id, names)
        return key_replicas(self.session, self.cluster_id)

    def show_progress(self, event: Progress) -> None:
        """On a terminal, print a line when a replica has been read for the first time."""
        if isinstance(event, Reading) and self.session.out.interactive:
            self.session.out.say(progress_line(event))
