"""The target of a check as it was typed, and its progress on the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster
from hsmctl.cli.key_tokens import key_replicas
from hsmctl.cli.session import Session
from hsmctl.sync.checks import Progress
from hsmctl.sync.commands.replica_report import progress
from hsmctl.token.rules.replica import Reading, Replica


@dataclass(frozen=True, slots=True)
class TypedTarget:
    """The named cluster, or what the context has. Each lookup first checks the account."""

    session: Session
    cluster_id: str | None

    def cluster(self) -> Cluster:
        """The named cluster, that of the context's only token, or the only cluster."""
        context = self.session.connection.context
        cluster_id = self.cluster_id
        if cluster_id is None and len(context.tokens) == 1 and len(context.clusters) != 1:
            cluster_id = context.tokens[0].cluster or None
        self.session.check_account(cluster_id)
        return self.session.connection.account.only(cluster_id)

    def clusters(self) -> Sequence[Cluster]:
        """The named cluster, those of the context, or those that its tokens name."""
        self.session.check_account(self.cluster_id)
        context = self.session.connection.context
        account = self.session.connection.account
        if self.cluster_id:
            return (account.cluster(self.cluster_id),)
        if context.clusters:
            return account.clusters()
        return account.clusters(list(dict.fromkeys(token.cluster for token in context.tokens if token.cluster)))

    def replicas(self, names: Sequence[str], *, all_tokens: bool) -> tuple[Replica, ...]:
        """The HSMs or tokens with these names; else all tokens of the context, or those of the cluster."""
        self.session.check_account(self.cluster_id)
        if all_tokens:
            return self.session.connection.token_replicas()
        if names:
            return self.session.replicas(self.cluster_id, names)
        return key_replicas(self.session, self.cluster_id)

    def show_progress(self, news: Progress) -> None:
        """Print the first result of each replica on a terminal."""
        if isinstance(news, Reading) and self.session.out.interactive:
            self.session.out.say(progress(news))
