"""Decides whether a sync check can log in without asking the operator anything.

The UI starts a check by itself only if no password prompt or keyring dialog can appear.
"""

from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import HsmctlError, NothingTyped
from hsmctl.base.settings.clients import has_client_host
from hsmctl.connection import Connection
from hsmctl.screens.state.background.asking import NotAsked
from hsmctl.screens.state.background.background_threads import call

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster


def may_check_unasked(connection: Connection, cluster: Cluster) -> bool:
    """Return whether the UI may start a cluster's first sync check without the user's request.

    It may not if a password comes from a keyring or a command, which can open a dialog of its own, or if the context
    has `protect` and so logs in only on request. It also needs a client host on which to run cloudhsm-cli, and an
    active HSM. The temporary cluster of a restore test is never checked unasked.
    """
    context = connection.context_of(cluster)
    if context.protect or not has_client_host(context):
        return False
    if cluster.is_temporary or not cluster.active_hsms:
        return False
    return not (connection.logins.store_may_ask(cluster) or connection.logins.check_needs_typing(cluster))


def why_not_repeated(connection: Connection, cluster: Cluster, *, needs_operator: bool) -> str:
    """Return why the UI may not repeat a check, which reads its stored passwords anew; empty if it may.

    After a refusal (`needs_operator`) it may if no password is typed: the refused value is not sent again, and the
    check passes once the store has the current one.
    """
    if needs_operator and connection.logins.check_needs_typing(cluster):
        return "a password must be typed"
    if connection.logins.asking_clusters & {cluster.cluster_id, ""}:
        return "a password store may prompt"
    return ""


class PasswordAnswers(Enum):
    """What became of the questions for a check's passwords."""

    ANSWERED = auto()
    DECLINED = auto()
    """The operator has cancelled at least one."""
    NOT_ASKED = auto()
    """The running work may not ask."""


def collect_typed_passwords(connection: Connection, cluster_id: str) -> PasswordAnswers:
    """Ask for the typed passwords of a check that are not at hand."""
    outcome = PasswordAnswers.ANSWERED
    logins = connection.logins
    logins.forget_refused()
    for user in logins.named_users(cluster_id):
        try:
            if not logins.has_password(cluster_id, user):
                logins.get(cluster_id, user)
        except NotAsked:
            return PasswordAnswers.NOT_ASKED
        except NothingTyped:
            outcome = PasswordAnswers.DECLINED
        except HsmctlError:  # the check reports it, and lists the keys of the other users
            continue
    return outcome


async def ask_for_keys(connection: Connection, cluster: Cluster) -> None:
    """Ask for the passwords that only a request for keys adds to a check, as `sync check --via login` does."""
    if not (cluster.active_hsms and has_client_host(connection.context_of(cluster))):
        return
    logins = connection.logins
    with asking(Asking.KEYS):
        if logins.users_to_ask(cluster.cluster_id) != logins.named_users(cluster.cluster_id):
            from hsmctl.sync.listing.key_listing import KeyListings

            logins.forget_refused()
            await call(partial(connection.use(KeyListings).ask_passwords, cluster.cluster_id))
