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


def listing_command(connection: Connection, cluster_id: str, owners: Collection[str]) -> str:
    """Return the check that asks for these users' passwords; if none would, their `password_command`."""
    store_passwords = password_command(connection, cluster_id, owners)
    if store_passwords and _are_asked_for(connection, cluster_id, owners):
        return _asking_check(cluster_id)
    return store_passwords


def asks_only_for_repair(connection: Connection, cluster_id: str, owners: Collection[str]) -> bool:
    """Return whether all these users have a password's place, but a `prompt` that keeps checks from asking for it."""
    have_places = all(connection.logins.find(cluster_id, owner).source for owner in owners)
    return have_places and not _are_asked_for(connection, cluster_id, owners)


def typing_hint(connection: Connection, cluster_id: str, owners: Collection[str]) -> str:
    """Return how the operator can type the passwords of these users instead of storing them."""
    if owners and _are_asked_for(connection, cluster_id, owners):
        return "or type it, which a scheduled check cannot: " + _asking_check(cluster_id)
    return "or give prompt as the place, and type it with --via login; a scheduled check cannot"


def _are_asked_for(connection: Connection, cluster_id: str, owners: Collection[str]) -> bool:
    with asking(Asking.KEYS):
        return all(connection.logins.can_get_password(cluster_id, owner) for owner in owners)


def _asking_check(cluster_id: str) -> Command:
    return Command("sync check", cluster=cluster_id, options={"--via": "login"})
