"""Suggests how hsmctl can get the passwords of further crypto users: from a place in the settings, or by typing.

hsmctl can list a crypto user's keys only with that user's password. The next steps of a sync check, and the refusal to
remove an HSM, show this command if the keys of some users could not be listed.
"""

from collections.abc import Collection

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import Command
from hsmctl.base.secret import SourceKind
from hsmctl.base.settings.hints import config_set_in
from hsmctl.connection import Connection
from hsmctl.host.rules.user import KMS_USER
from hsmctl.password.places import PasswordPlaces
from hsmctl.sync.rules.checking.required_keys import RequiredUsers, lacking_users, required_scope
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, NextStep, StepAction
from hsmctl.sync.rules.listing.key_scope import UnlistedReason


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


def typing_step(connection: Connection, evidence: ClusterEvidence, required: RequiredUsers) -> NextStep | None:
    """Return how the operator can type the passwords that a check has lacked; None if no password would help."""
    cluster_id = evidence.cluster_id
    owners = [
        other.user
        for other in lacking_users(required_scope(evidence), required)
        if other.reason is UnlistedReason.NO_PASSWORD and other.user not in evidence.barred_owners
    ]
    if not owners:
        return None
    title = "Or type the password, in checks that you start yourself"
    unasked_owners = [owner for owner in owners if not _are_asked_for(connection, cluster_id, [owner])]
    if not unasked_owners:
        return NextStep(StepAction.CHECK, title, "", _asking_check(cluster_id), due=True)
    places = connection.use(PasswordPlaces)
    settings: dict[str, str] = {}
    for owner in unasked_owners:
        settings |= places.settings(cluster_id, required.section, owner, SourceKind.PROMPT)
    command = config_set_in(required.section, settings)
    return NextStep(StepAction.REPAIR, title, "Give prompt as the place, then add --via login.", command, due=True)


def _are_asked_for(connection: Connection, cluster_id: str, owners: Collection[str]) -> bool:
    with asking(Asking.KEYS):
        return all(connection.logins.can_get_password(cluster_id, owner) for owner in owners)


def _asking_check(cluster_id: str) -> Command:
    return Command("sync check", cluster=cluster_id, options={"--via": "login"})
