"""Adds to the plan of `user delete` what the deletion of a crypto user means for keys.

CloudHSM refuses to delete a user who owns keys (user guide, cloudhsm_cli-user-delete). So owned keys become a failed
precondition, and keys that are shared with the user become a warning. If the user's keys could not be listed, the plan
says so.
"""

from __future__ import annotations

from dataclasses import replace

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing


def add_key_checks(plan: Plan, user: str, listing: ClusterKeyListing) -> Plan:
    """Return the plan with what is known about the keys that the user owns, and those that are shared with it.

    A crypto user sees only its own and its shared keys, so `listing` joins the listings of several users. If this user
    was not listed and no owned key was seen, the plan only warns. Session keys, for which `key.token` is false, do not
    count as owned.
    """
    scope = listing.scope
    owned = [key.label or key.reference for key in listing.keys if user in key.owners and key.token]
    shared = [key.label or key.reference for key in listing.keys if user in key.shared]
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
    if shared:
        warnings += (
            f"applications that log in as {user} lose {pluralize(len(shared), 'shared key')}: {list_names(shared)}",
        )
    return replace(plan, preconditions=preconditions, warnings=warnings)
