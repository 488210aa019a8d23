"""Finds crypto users that the settings name but a cluster does not have, and warns about them.

A sync check logs in as the context's `user`, and the setting `crypto_users` lists further users whose keys it must see.
`cluster up` does not create them, so without this warning the later sync checks of a new cluster would be incomplete
for no evident reason.
"""

from collections.abc import Collection, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.cluster_section import new_section
from hsmctl.base.command import Command, join_text
from hsmctl.base.settings import Context


def further_users(context: Context) -> list[str]:
    """Return the names in `crypto_users` as CloudHSM stores them, without the context's own user."""
    names = dict.fromkeys(user.lower() for user in context.crypto_users)
    return [name for name in names if name != context.user.lower()]


def absent_users(context: Context, cluster_users: Collection[str]) -> list[str]:
    """Return the users in `crypto_users`, other than the context's own, that the cluster does not have."""
    return [name for name in further_users(context) if name not in cluster_users]


def absent_users_warning(context: Context, cluster: Cluster, absent: Sequence[str]) -> str:
    """Return a warning about the absent users, with two fixes: change the setting, or create them.

    The first fix sets `crypto_users` for this cluster alone, in a section of the settings that applies only to it.
    """
    cluster_id_or_name = cluster.cluster_id or cluster.name
    remaining = [name for name in further_users(context) if name not in absent]
    commands = [
        Command("user create", name, cluster=cluster_id_or_name, options={"--role": "crypto-user"}) for name in absent
    ]
    return (
        f"crypto_users names {', '.join(absent)}, which cluster up does not create, so later sync "
        f"checks of this cluster will be incomplete. Run "
        + new_section(context, cluster).command({"crypto_users": ",".join(remaining)})
        + ", or run afterwards: "
        + join_text("; ", commands)
    )
