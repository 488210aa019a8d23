"""Suggests how hsmctl can get the passwords of further crypto users: from a place in the settings, or by typing.

hsmctl can list a crypto user's keys only with that user's password. The next steps of a sync check, and the refusal to
remove an HSM, show this command if the keys of some users could not be listed.
"""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Command
from hsmctl.connection import Connection
from hsmctl.host.rules.user import KMS_USER
from hsmctl.password.places import PasswordPlaces


def password_command(connection: Connection, cluster_id: str, owners: Collection[str]) -> str:
    """Return the command that adds to the settings where the passwords of these users are stored.

    It is empty if that would not help: for `kmsuser`, whose password KMS manages; for passwords that are at
    hand; and while the cluster's settings lack `user`, the first crypto user that checks log in as.

    Args:
        owners: The crypto users whose keys could not be listed.
    """
    users = [user for user in sorted({*owners} - {KMS_USER}) if not connection.logins.has_password(cluster_id, user)]
    if not users or not connection.context_of(cluster_id).user:
        return ""
    return connection.use(PasswordPlaces).missing_place_command(cluster_id, *users)


def typing_hint(connection: Connection, cluster_id: str, owners: Collection[str]) -> str:
    """Return how the operator can type the passwords of these users instead of storing them."""
    with asking(Asking.KEYS):
        is_asked_for = all(connection.logins.can_get_password(cluster_id, owner) for owner in owners)
    if owners and is_asked_for:
        check = Command("sync check", cluster=cluster_id, options={"--via": "login"})
        return "or type it, which a scheduled check cannot: " + check
    return "or give prompt as the place, and type it with --via login; a scheduled check cannot"
