"""The preconditions for sharing and unsharing a key of a cluster, and for other changes that need its owner.

See the user guide, cloudhsm_cli-key-share and key-quorum-auth-chsm-cli.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import SAME_CLUSTER, Blank, Command, OptionAdvice
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import pluralize, printable
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import (
    ENABLED,
    FULL,
    UNKNOWN,
    UNREPORTED_FIX,
    HsmUser,
    Role,
    acting_admin,
    as_admin,
    is_uneven,
    not_reported,
)
from hsmctl.token.rules.key import Identity, ObjectClass

MOST_USERS = 7
"""How many users a key can be shared with, beside its owner."""
NEEDS_APPROVALS = "changes need approvals"
"""The group of the precondition that a bundle file is given."""
_REGISTER_COMMAND = Command("quorum register", Blank("USER"), cluster=SAME_CLUSTER, options={"--key": Blank("FILE")})


@dataclass(frozen=True, kw_only=True)
class ShareInputs(Inputs):
    """The inputs of a step that shares or unshares a key, beside its token."""

    reference: str = ""
    """The key-reference of cloudhsm-cli. Empty for a key that an earlier step creates; `new_key` then names it."""
    new_key: str | None = None
    """A key that an earlier step creates, as `class:id:label` with id and label in hex."""
    with_user: str
    bundle: str = ""
    """The bundle file for approvals, if they are needed."""

    @classmethod
    def for_new_key(cls, identity: Identity, user: str) -> ShareInputs:
        """Return the inputs for a key that does not exist yet and so has no key reference."""
        return cls(new_key=f"{identity.object_class}:{identity.key_id.hex()}:{identity.label.hex()}", with_user=user)

    @property
    def new_identity(self) -> Identity | None:
        """The key that `new_key` names."""
        if self.new_key is None:
            return None
        object_class, key_id, label = self.new_key.split(":")
        return Identity(ObjectClass(object_class), bytes.fromhex(key_id), bytes.fromhex(label))


@dataclass(frozen=True, slots=True, kw_only=True)
class SharingWanted:
    """The requested change: share keys with `users` if `shared` is true, otherwise unshare them."""

    users: tuple[str, ...]
    shared: bool
    bundle: str = ""

    @property
    def verb(self) -> str:
        """The name of the command."""
        return "share" if self.shared else "unshare"


def is_as_wanted(key: ReportedKey, user: str, *, shared: bool) -> bool:
    """Return whether the key is shared with `user` on every connected HSM, or if `shared` is false on none.

    A public key always counts as shared, because every user can use it.
    """
    if shared:
        return key.object_class == ObjectClass.PUBLIC or key.shared.get(user) == FULL
    return user not in key.shared


def key_approvers(key: ReportedKey, users: Sequence[HsmUser]) -> tuple[str, ...]:
    """Return who can approve for a key: its owner and shared users, if registered for quorum on every HSM."""
    return tuple(user.name for user in users if user.quorum == ENABLED and user.name in {*key.owners, *key.shared})


def needs_user(key: ReportedKey, user: str, users: Sequence[HsmUser]) -> bool:
    """Return whether a quorum of the key that its users can reach has too few approvers without this user.

    A user who is not registered for quorum can still register, so losing that user is final too.
    """
    remaining = {*key_approvers(key, users)} - {user}
    quorums = (approvals(quorum or 0) for quorum in (key.manage_quorum, key.use_quorum))
    return any(len(remaining) < quorum <= len({*key.owners, *key.shared}) for quorum in quorums)


def user_check(user: HsmUser, owner: str, users: Sequence[HsmUser] = (), *, shared: bool) -> Precondition:
    """Return the precondition that `user` is a crypto user other than `owner` and, to share, is on every HSM."""
    what = f"{user.name} is another crypto user"
    problem = f"cannot change sharing with {user.name}"
    if user.role != Role.CRYPTO_USER or user.name == owner:
        if user.name == owner:
            why = "it is the user of this context"
        else:
            why = f"its role is {user.role}"
        return _failed_precondition(what, problem, why, Command("user list", cluster=SAME_CLUSTER))
    if shared and user.coverage == UNKNOWN:
        return _failed_precondition(what, problem, not_reported(user.name).why, UNREPORTED_FIX)
    if shared and user.coverage != FULL:
        repair = as_admin(Command("user repair", user.name, cluster=SAME_CLUSTER), acting_admin(users))
        return _failed_precondition(what, problem, "it is missing on at least one HSM", repair)
    return Precondition(what=what, holds=True, grade=Grade.REPORTED)


def too_many_users(name: str, users: Collection[str]) -> Iterator[Precondition]:
    """Yield a failure if the key `name` would be shared with more users than CloudHSM allows."""
    if len(users) > MOST_USERS:
        yield _failed_precondition(
            f"{name} is shared with at most {MOST_USERS} users",
            f"{name} would be shared with {len(users)} users",
            f"CloudHSM shares a key with at most {MOST_USERS} users beside its owner",
            "name fewer users",
            f"would be shared with more than {MOST_USERS} users",
        )


def not_owned(key: ReportedKey, user: str) -> Precondition:
    """Return the failed precondition for a user who sees a key but does not own it."""
    name = printable(key.label) or key.reference
    owner = printable(key.owner)
    failure = _failed_precondition(
        f"{user} owns {name}",
        f"{user} does not own {name}",
        f"it belongs to {owner or 'another user'}, and only the owner can change or delete a key",
        f"to act as its owner, add --crypto-user {owner or 'USER'}",
        f"not owned by {user}",
    )
    return replace(failure, key_label=name)


def owner_checks(keys: Iterable[ReportedKey | None], user: str) -> tuple[Precondition, ...]:
    """Return a failure for each key that is reported to belong to another user; one for both halves of a pair."""
    failures = (not_owned(key, user) for key in keys if key and key.owners and user not in key.owners)
    return tuple({(failure.key_label, failure.why): failure for failure in failures}.values())


def key_checks(key: ReportedKey, owner: str, wanted: SharingWanted, users: Sequence[HsmUser]) -> list[Precondition]:
    """Return the preconditions for changing who shares a key.

    The key's manage quorum is None if the HSMs disagree. Approvals are required only if something is left to change.

    Args:
        owner: The user who logs in.
        users: All users of the cluster, among whom the approvers are found.
    """
    name = printable(key.label) or key.reference
    return [replace(check, key_label=name) for check in _key_checks(key, name, owner, wanted, users)]


def _key_checks(
    key: ReportedKey, name: str, owner: str, wanted: SharingWanted, users: Sequence[HsmUser]
) -> Iterator[Precondition]:
    if wanted.shared:
        yield from too_many_users(name, {*key.shared, *wanted.users})
    if owner not in key.owners:
        yield not_owned(key, owner)
    if key.coverage != FULL:
        yield _failed_precondition(
            f"every HSM has {name}",
            f"{name} is not on every HSM" if is_uneven(key.coverage) else f"{name} may not be on every HSM",
            f"its coverage is {key.coverage}",
            Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}),
            "not on every HSM",
        )
    if key.manage_quorum is None:
        yield _failed_precondition(
            f"the quorum of {name} is known",
            f"the quorum of {name} is unknown",
            "the HSMs disagree",
            Command("sync check", cluster=SAME_CLUSTER, options={"--via": "login"}),
            "the HSMs disagree about the quorum",
        )
    elif not all(is_as_wanted(key, user, shared=wanted.shared) for user in wanted.users):
        yield from _quorum_checks(key, name, wanted, users)


def _quorum_checks(
    key: ReportedKey, name: str, wanted: SharingWanted, users: Sequence[HsmUser]
) -> Iterator[Precondition]:
    """Yield the preconditions that a key's quorum adds to a change of its sharing.

    Unsharing must leave enough approvers for the higher of the key's two quorum values, or the key could no longer be
    used or changed. That failure is left out if there are too few approvers already, which `approval_checks` reports.
    """
    needed = approvals(key.manage_quorum or 0)
    approvers = key_approvers(key, users)
    highest_quorum = max(needed, approvals(key.use_quorum or 0))
    remaining = [approver for approver in approvers if approver not in wanted.users]
    if len(approvers) >= needed and not wanted.shared and len(remaining) < highest_quorum:
        why = f"it needs {highest_quorum} approvals, and {pluralize(len(remaining), 'approver')} would remain"
        yield _failed_precondition(
            f"{name} keeps enough approvers",
            f"{name} would have too few approvers",
            why,
            "first share it with another approver: " + _REGISTER_COMMAND,
            "too few approvers would remain",
        )
    yield from approval_checks(key, users, wanted.bundle)


def approval_checks(key: ReportedKey, users: Sequence[HsmUser], bundle: str) -> Iterator[Precondition]:
    """Yield the preconditions for collecting the approvals of a change; none if the key needs no approval."""
    needed = approvals(key.manage_quorum or 0)
    if not needed:
        return
    name = printable(key.label) or key.reference
    approvers = key_approvers(key, users)
    if len(approvers) < needed:
        why = f"{name} needs approvals ({needed}); its registered approvers: {', '.join(approvers) or 'none'}"
        too_few = _failed_precondition(
            f"{name} has enough approvers", "too few approvers", why, _REGISTER_COMMAND, "too few approvers"
        )
        yield replace(too_few, key_label=name)
    yield Precondition(
        what=f"a bundle file for the {needed} approvals of {name} is given",
        problem=f"{name} needs {needed} approvals, but no bundle file was given",
        holds=bool(bundle),
        inputs=CheckMarks(only_for_hsmctl=True).stored(),
        why=bundle or f"its manage quorum is {needed}",
        fix=OptionAdvice("add --bundle FILE", in_window="name an approval file in the form")
        + "; approvers sign with: "
        + Command(
            "quorum sign", Blank("FILE"), cluster=None, options={"--user": Blank("USER"), "--key": Blank("PRIVATE_KEY")}
        ),
        group=NEEDS_APPROVALS,
        key_label=name,
    )


def _failed_precondition(what: str, problem: str, why: str, fix: str, group: str = "") -> Precondition:
    """Return a precondition that does not hold according to what the HSMs report.

    Args:
        group: The problem without the key's name. A long plan shows it once for all keys that have it.
    """
    return Precondition(what=what, problem=problem, holds=False, grade=Grade.REPORTED, why=why, fix=fix, group=group)
