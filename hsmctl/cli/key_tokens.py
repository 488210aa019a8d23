"""The tokens on which a command works with keys."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.settings.clients import client_host_names
from hsmctl.cli.session import Session
from hsmctl.token.replicas import missing_setting, no_token_error
from hsmctl.token.rules.replica import Replica


def key_replicas(session: Session, cluster_id: str | None, user: str = "") -> tuple[Replica, ...]:
    """Return where key work is done: on the named cluster; else on the context's tokens, or without any on its cluster.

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


def use_only_host(session: Session, host: str, replicas: Sequence[Replica], user: str) -> tuple[Replica, ...]:
    """Send all work of this command on the replicas' cluster through one client host; returns the tokens there.

    Raises:
        Conflict: the context has no such host.
        UsageError: no replica is on the host, and they do not belong to one cluster.
    """
    connection = session.connection
    hosts = client_host_names(connection.context)
    if host not in hosts:
        raise Conflict(
            f"no client host {host}",
            f"the context has: {', '.join(hosts) or 'none'}",
            Command("client list", cluster=None),
        )
    entry_names = {entry.name for entry in connection.context.tokens if entry.is_on(host)}
    usable = tuple(replica for replica in replicas if replica.name in entry_names or replica.is_cli_only)
    cluster_ids = {replica.known_cluster_id for replica in usable or replicas} - {""}
    connection.named_hosts.update(dict.fromkeys(cluster_ids, host))
    if usable:
        return usable
    if len(cluster_ids) != 1:
        raise UsageError(
            f"cannot use --client {host}", "the token is not on that host", "name a cluster with --cluster"
        )
    return connection.key_replicas(connection.account.anywhere(cluster_ids.pop()), user)


def token_or_cluster(session: Session, name: str) -> str:
    """Return the id of the cluster with this name, unless a token has the name; any other name stays as it is."""
    context = session.connection.context
    is_token = "=" in name or any(entry.name == name for entry in context.tokens)
    has_cluster_user = context.user or context.cluster or context.passwords
    if is_token or name.startswith(("hsm-", "cluster-")) or not (context.clients and has_cluster_user):
        return name
    if any(cluster.name == name for cluster in session.account().clusters()):
        return session.cluster_id(name)
    return name
