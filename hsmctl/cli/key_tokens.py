"""Chooses the PKCS#11 tokens that a key command works on, from its options and the context.

A real cluster is one token, reached through CloudHSM's library on a client host.
"""

from collections.abc import Sequence

from hsmctl.base.command import Command
from hsmctl.base.errors import NotFound, UsageError
from hsmctl.base.settings.clients import client_host_names
from hsmctl.cli.session import Session
from hsmctl.token.replicas import missing_setting, no_token_error
from hsmctl.token.rules.replica import Replica


def key_replicas(session: Session, cluster_id: str | None, user: str = "") -> tuple[Replica, ...]:
    """Return the replicas of the named cluster; without one, the context's tokens or its only cluster's.

    In the lab (`hsms_are_tokens`) they are the cluster's HSMs. Elsewhere, a context with token entries gives those if
    no cluster is named. In all other cases the cluster is looked up in AWS, and its replicas are its token entries or,
    if it has none, CloudHSM's library on one of its client hosts.

    That last way needs a client host and a crypto user. If one of them is missing, and the context has no entries or
    sections that could make up for it, the error is raised before AWS is asked.

    Args:
        user: A crypto user that was chosen instead of the cluster's own. The caller must set it on the replicas.
    """
    context = session.connection.context
    if context.conveniences.hsms_are_tokens or (context.tokens and cluster_id is None):
        return session.connection.replicas.find(cluster_id)
    if not (context.tokens or context.cluster) and (missing := missing_setting(context, user)):
        raise no_token_error(context, cluster_id, missing)
    account = session.account()
    if session.reads_once:
        account.describe_clusters()  # cached for the lookup below and the later check of the library's addresses
    return session.connection.replicas.for_keys(account.cluster_or_only(cluster_id), user)


def use_only_host(session: Session, host: str, replicas: Sequence[Replica], user: str) -> tuple[Replica, ...]:
    """Restrict this command to one client host (--client), and return the replicas to use there.

    These are the tokens whose library is on that host, and the clusters that are reached through cloudhsm-cli alone
    (`is_cli_only`). If there are none, the replicas' cluster is reached through CloudHSM's library on that host.

    Raises Conflict if the context has no such host.

    Raises UsageError if no replica is on the host, and the replicas do not belong to exactly one cluster.
    """
    connection = session.connection
    hosts = client_host_names(connection.context)
    if host not in hosts:
        raise NotFound(
            f"no client host {host}",
            f"the context has: {', '.join(hosts) or 'none'}",
            Command("client list", cluster=None),
        )
    entry_names = {entry.name for entry in connection.context.tokens if entry.is_on(host)}
    usable_replicas = tuple(replica for replica in replicas if replica.name in entry_names or replica.is_cli_only)
    # `known_cluster_id` is the cluster that a replica belongs to or is expected to; it is empty for other tokens.
    cluster_ids = {replica.known_cluster_id for replica in usable_replicas or replicas} - {""}
    # From now on, the connection reaches these clusters only through this host.
    connection.named_hosts.update(dict.fromkeys(cluster_ids, host))
    if usable_replicas:
        return usable_replicas
    if len(cluster_ids) != 1:
        raise UsageError(
            f"cannot use --client {host}", "the token is not on that host", "name a cluster with --cluster"
        )
    return connection.replicas.for_keys(connection.account.find_in_any_region(cluster_ids.pop()), user)


def token_or_cluster(session: Session, name: str) -> str:
    """Return the id of the cluster with this name, unless a token has the name; any other name stays as it is.

    `NAME=ADDRESS` is a token that the context does not list. AWS is asked only if the context could reach a cluster's
    keys, which needs a client host and settings that can name a crypto user.
    """
    context = session.connection.context
    is_token = "=" in name or any(entry.name == name for entry in context.tokens)
    has_cluster_user = context.user or context.cluster or context.passwords
    if is_token or name.startswith(("hsm-", "cluster-")) or not (context.clients and has_cluster_user):
        return name
    if any(cluster.name == name for cluster in session.account().clusters()):
        return session.cluster_id(name)
    return name
