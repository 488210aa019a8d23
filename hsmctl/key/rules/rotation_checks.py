"""Decides which users and quorum the new key of `key rotate` gets, and checks that this is possible.

`KeyRotation` passes cloudhsm-cli's report of the old key, and puts the resulting preconditions into its plan. Just
before the old key is disabled, `still_same_users` confirms that all of its users have the new key. The `Inputs` classes
are the stored form of what those later checks need.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.text_format import pluralize, printable
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, is_uneven
from hsmctl.key.rules.key_access import KeyAccess

SAME_USERS = "rotated-key-users"
"""The identifier of the precondition that is checked again before the old key is disabled."""


@dataclass(frozen=True, kw_only=True)
class FreeLabelsInputs(Inputs):
    """The labels that the old key is to get, in hex; the first renaming step checks that they are free."""

    free_labels: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class SameUsersInputs(Inputs):
    """Identifies the old and the new key for the `SAME_USERS` check."""

    old_reference: str
    new_id: str
    """The new key's id, in hex."""


def access_like(old: ReportedKey, new_owner: str) -> KeyAccess:
    """Return the users and the quorum for the replacement of `old`.

    `new_owner` may be a user with whom the old key is only shared; the old owner then becomes a shared user.
    """
    users = tuple(sorted({*old.owners, *old.shared} - {new_owner}))
    # `approvals` turns the quorum values 0 and 1, which both mean no quorum, into 0.
    use_quorum = approvals(old.use_quorum or 0)
    manage_quorum = use_quorum if old.manage_quorum is None else approvals(old.manage_quorum)
    return KeyAccess(users=users, use_quorum=use_quorum, manage_quorum=manage_quorum)


def unread_quorum(name: str, why: str, fix: str) -> Precondition:
    """Return the refusal of a rotation that cannot tell which users and quorum the old key has."""
    what = f"the new key gets the sharing and quorum of {name}"
    fix = fix or "try again"
    return replace(Precondition.breaking(what=what, problem="", why=why, fix=fix, harmed=()), unknown=True)


def unmet_for_rotation(old: ReportedKey) -> Iterator[Precondition]:
    """Yield failed preconditions for whatever keeps a new key from getting the quorum and users of `old`.

    The quorum fails as unknown if `manage_quorum` is None, as it is when the HSMs disagree; `use_quorum` cannot show
    that, because some releases of cloudhsm-cli do not print it. The users fail if only some HSMs share the key with one
    of them.
    """
    name = printable(old.label) or old.reference
    if old.manage_quorum is None:
        compare = Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"})
        yield unread_quorum(name, "the HSMs disagree about its quorum values", compare)
    else:
        yield from _unmet_for_quorum(old, name)
    if partly_shared := sorted(user for user, coverage in old.shared.items() if is_uneven(coverage)):
        yield Precondition(
            what=f"every HSM shares {name} with the same users",
            problem=f"it is unclear who should get the key that replaces {name}",
            holds=False,
            why=f"only some HSMs share it with {', '.join(partly_shared)}",
            fix=Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}),
        )


def still_same_users(planned: Precondition, old: ReportedKey, new: ReportedKey) -> Precondition:
    """Check that every user of the old key has the new one; it may have been shared since the plan was made.

    A user has the new key if they own it, or if every HSM shares it with them.

    Args:
        planned: The `SAME_USERS` precondition of the plan, which is returned with the current result.
    """
    with_new_key = {*new.owners, *(user for user, coverage in new.shared.items() if coverage == FULL)}
    left_out = sorted({*old.owners, *old.shared} - with_new_key)
    if not left_out:
        return replace(planned, holds=True, unknown=False, why="")
    return replace(
        planned,
        holds=False,
        unknown=False,
        why=f"it is not shared with {', '.join(left_out)}",
        fix="abandon the operation, run "
        + Command("key share", new.reference, cluster=SAME_CLUSTER, options={"--with": tuple(left_out)})
        + ", then disable the old key",
    )


def _unmet_for_quorum(old: ReportedKey, name: str) -> Iterator[Precondition]:
    """Yield a failure unless the quorum suits a new key: both values or neither, and no more than it has users."""
    values = (approvals(old.use_quorum or 0), approvals(old.manage_quorum or 0))
    user_count = len({*old.owners, *old.shared})
    if any(values) and not (all(values) and max(values) <= user_count):
        yield Precondition(
            what=f"a new key can have the quorum of {name}",
            problem=f"a new key cannot have the quorum of {name}",
            holds=False,
            why=f"use {values[0]}, manage {values[1]}, {pluralize(user_count, 'user')}; each must be 2 to that number",
            fix="create the new key with "
            + Command("key generate", Blank("TYPE"), cluster=SAME_CLUSTER, options={"--label": Blank("LABEL")})
            + ", and add --share-with USER and --use-quorum N",
        )
