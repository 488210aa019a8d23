"""The tokens on which a command works with keys."""

from __future__ import annotations

from hsmctl.cli.session import Session
from hsmctl.token.replicas import missing_setting, no_token_error
from hsmctl.token.rules.replica import Replica


def key_replicas(session: Session, cluster_id: str | None, user: str = "") -> tuple[Replica, ...]:
    """Where key work is done: on the named cluster; else on the context's tokens, or without any on its cluster.

    `user` is a crypto user that was chosen instead of the cluster's; the caller gives it to the replicas.
    """
    context = session.connection.context
    if context.conveniences.hsms_are_tokens or (context.tokens and cluster_id is None):
        return session.replicas(cluster_id)
    if not (context.tokens or context.cluster) and (missing := missing_setting(context, user)):
        raise no_token_error(context, cluster_id, missing)
    account = session.account()
    if session.reads_once:
        account.described()  # the check of the library needs all clusters, and this answer has the named one too
    return session.connection.key_replicas(account.only(cluster_id), user)


def token_or_cluster(session: Session, name: str) -> str:
    """The id of the cluster with this name, unless a token has the name; any other name is returned unchanged."""
    context = session.connection.context
    is_token = "=" in name or any(entry.name == name for entry in context.tokens)
    has_cluster_user = context.user or context.cluster or context.passwords
    if is_token or name.startswith(("hsm-", "cluster-")) or not (context.clients and has_cluster_user):
        return name
    if any(cluster.name == name for cluster in session.account().clusters()):
        return session.cluster_id(name)
    return name
