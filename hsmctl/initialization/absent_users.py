"""Crypto users that a context names for sync checks and that a cluster does not have."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import new_section
from hsmctl.base.command import Command, joined
from hsmctl.base.settings import Context


def further_users(context: Context) -> list[str]:
    """Return the names in `crypto_users` as CloudHSM stores them, without the context's own user."""
    names = dict.fromkeys(user.lower() for user in context.crypto_users)
    return [name for name in names if name != context.user.lower()]


def absent_users(context: Context, cluster_users: Collection[str]) -> list[str]:
    """Return the further users of the context that the cluster does not have."""
    return [name for name in further_users(context) if name not in cluster_users]


def absent_users_warning(context: Context, cluster: Cluster, absent: Sequence[str]) -> str:
    """Return what that means, and both ways to a sync check that passes."""
    cluster_word = cluster.cluster_id or cluster.name
    remaining = [name for name in further_users(context) if name not in absent]
    commands = [
        Command("user create", name, cluster=cluster_word, options={"--role": "crypto-user"}) for name in absent
    ]
    return (
        f"crypto_users names {', '.join(absent)}, which cluster up does not create, so later sync "
        f"checks of this cluster will be incomplete. Run "
        + new_section(context, cluster).command({"crypto_users": ",".join(remaining)})
        + ", or run afterwards: "
        + joined("; ", commands)
    )
