"""Suggests the command that tells hsmctl where the passwords of further crypto users are stored.

hsmctl can list a crypto user's keys only with that user's password. The next steps of a sync check, and the refusal to
remove an HSM, show this command if the keys of some users could not be listed.
"""

from __future__ import annotations

from collections.abc import Collection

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
