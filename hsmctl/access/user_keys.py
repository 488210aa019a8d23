"""Adds to the plan of `user delete` what the deletion of a crypto user means for keys.

CloudHSM refuses to delete a user who owns keys (user guide, cloudhsm_cli-user-delete). So owned keys become a failed
precondition, as do keys whose quorum needs the user. Other keys that are shared with the user become a warning. If the
user's keys could not be listed, the plan says so, and refuses if the user is an approver.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import ENABLED, HsmUser
from hsmctl.key.rules.share_checks import key_approvers, needs_user
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing


def add_key_checks(plan: Plan, user: str, listing: ClusterKeyListing, users: Sequence[HsmUser]) -> Plan:
    """Return the plan with what is known about the keys that the user owns, and those that are shared with it.

    A crypto user sees only its own and its shared keys, so `listing` joins the listings of several users. If this user
    was not listed and no owned key was seen, the plan only warns, unless it is an approver. Session keys, for which
    `key.token` is false, do not count as owned.
    """
    scope = listing.scope
    owned = _names([key for key in listing.keys if user in key.owners and key.token])
    shared = [key for key in listing.keys if user in key.shared]
    preconditions = plan.preconditions
    warnings = plan.warnings
    owns_none = Precondition(what=f"{user} owns no keys", holds=True, why=scope.line)
    unlisted = next((other for other in listing.unlisted if other.user == user), None)
    if owned:
        refusal = replace(
            owns_none,
            holds=False,
            problem=f"{user} owns keys, so CloudHSM would refuse the deletion",
            why=f"{pluralize(len(owned), 'key')}: {list_names(owned)}",
            fix="delete them first; see " + Command("key list", cluster=SAME_CLUSTER, options={"--crypto-user": user}),
        )
        preconditions += (refusal,)
    elif unlisted is None:
        preconditions += (owns_none,)
    else:
        counts = scope.line
        if scope.complete:
            counts = "CloudWatch counts no unlisted key, but its counts lack the keys of the last minutes."
        warnings += (f"CloudHSM refuses the deletion if {user} owns keys, which is unknown: {unlisted.why}. {counts}",)
        if any(other.name == user and other.quorum == ENABLED for other in users):
            preconditions += (_unlisted_approver(user, unlisted.why),)
    if shared:
        lost = f"{pluralize(len(shared), 'shared key')}: {list_names(_names(shared))}"
        warnings += (f"applications that log in as {user} lose {lost}",)
    if locked := [key for key in shared if key.token and needs_user(key, user, users)]:
        preconditions += (_lost_quorum(user, locked, users),)
    if unknown := [key for key in shared if None in (key.manage_quorum, key.use_quorum) and key not in locked]:
        warnings += (f"the quorum of {list_names(_names(unknown))} is unknown, and may need the approval of {user}",)
    return replace(plan, preconditions=preconditions, warnings=warnings)


def _unlisted_approver(user: str, why_unlisted: str) -> Precondition:
    """Return the refusal for an approver whose keys only that user's own listing would show."""
    return Precondition.breaking(
        what=f"the keys that {user} approves were listed",
        problem=f"{user} is an approver, and a key whose quorum needs {user} would be locked for good",
        why=f"the keys of {user} were not listed: {why_unlisted}",
        fix=f"run this at a terminal, and type the password of {user}; if that person has left, first set a new one: "
        + Command("user change-password", user, cluster=SAME_CLUSTER),
        harmed=(user,),
    )


def _lost_quorum(user: str, keys: Sequence[ReportedKey], users: Sequence[HsmUser]) -> Precondition:
    """Return the refusal for keys that could no longer be used or changed without the user."""
    left = [approver for approver in key_approvers(keys[0], users) if approver != user]
    needed = max(keys[0].manage_quorum or 0, keys[0].use_quorum or 0)
    names = _names(keys)
    return Precondition.breaking(
        what=f"every key keeps enough approvers without {user}",
        problem=f"without {user}, the quorum of {list_names(names)} could not be met",
        why=f"{names[0]} needs {needed} approvals, and {pluralize(len(left), 'approver')} would remain",
        fix="if the person leaves, keep the user for a successor: "
        + Command("user change-password", user, cluster=SAME_CLUSTER)
        + ", then "
        + Command("quorum register", user, cluster=SAME_CLUSTER, options={"--key": Blank("NEW_KEY")})
        + "; or first share the key with another registered approver",
        harmed=(key.reference for key in keys),
    )


def _names(keys: Sequence[ReportedKey]) -> list[str]:
    return [key.label or key.reference for key in keys]
