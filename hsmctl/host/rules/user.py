"""The users of a cluster as `cloudhsm-cli user list` reports them, and the rules for names and logins.

CloudHSM does not replicate users, so they can differ between HSMs; cloudhsm-cli then prints `inconsistent`. Every value
covers only the HSMs that one client host is connected to: `full` means on all of those. A user's "troubles" are the
ways in which it is locked or inconsistent (`UserDefect`). New values from a later cloudhsm-cli are kept unchanged, and
every value that is not known to be good counts as a problem. A member that is left out is `unknown`: it proves nothing,
and is no reason for a repair.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from hsmctl.base.command import ADMIN_VERBS, SAME_CLUSTER, Blank, Command, change_commands, commands_in
from hsmctl.base.errors import Conflict, Denied, NotFound, UsageError
from hsmctl.base.marks import Mark

FULL = "full"
INCONSISTENT = "inconsistent"
UNKNOWN = "unknown"
"""The value if an answer lacks the member."""
ENABLED = "enabled"
UNREPORTED_FIX = Command("doctor", cluster=SAME_CLUSTER)
"""The next step if cloudhsm-cli leaves out a member: it names what this release answers differently."""

ADMIN_NAME = "admin"
"""The only user who can enforce mTLS (user guide, cluster mtls set-enforcement)."""
NO_ADMIN = "this needs an admin, and no admin can log in"
APPLIANCE = "app_user"
"""The user of the CloudHSM service itself; it cannot be changed (user guide, HSM users)."""
KMS_USER = "kmsuser"
"""The user of KMS while a custom key store is connected (KMS developer guide)."""


class Role(StrEnum):
    """The roles that a new user can have."""

    ADMIN = "admin"
    CRYPTO_USER = "crypto-user"


UNACTIVATED = "unactivated-admin"


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmUser:
    """One entry of `user list`."""

    name: str
    role: str
    """admin, crypto-user, unactivated-admin, internal(APPLIANCE_USER), inconsistent, or unknown."""
    locked: str
    """true, false, inconsistent, or unknown."""
    mfa: str = ""
    """The status of multi-factor authentication: enabled or inconsistent; empty if off."""
    quorum: str = ""
    """The status of the registration as an approver: enabled or inconsistent; empty if not registered."""
    coverage: str = UNKNOWN
    """Whether all connected HSMs have the user: `full`, `inconsistent` or `unknown`."""
    more: Mapping[str, object] = field(default_factory=dict)
    """Other members of the answer, unchanged."""
    is_retired: bool = False
    """Whether the settings say that it is meant to stay locked. Only checks and listings set it, never a change."""
    is_known_here: bool = False
    """Whether the settings name its password or key. It is set only where advice chooses an admin."""

    @property
    def healthy(self) -> bool:
        """Whether the user is the same on every connected HSM and not locked."""
        return not self.troubles

    @property
    def has_defect(self) -> bool:
        """Whether it is known to be locked or to differ between HSMs."""
        return any(trouble is not UserDefect.UNKNOWN for trouble in self.troubles)

    @property
    def troubles(self) -> tuple[UserDefect, ...]:
        """The problems of the user, in the order in which they are repaired (user guide, inconsistent values)."""
        return tuple(trouble for trouble in UserDefect if _DEFECT_TESTS[trouble](self))

    @property
    def mark(self) -> Mark:
        """The symbol for the user's state in tables and screens."""
        return troubles_mark(self.troubles)

    @property
    def problems(self) -> str:
        """The user's defects in words; empty if there are none."""
        return "; ".join(trouble.words for trouble in self.troubles)

    @property
    def may_own_keys(self) -> bool:
        """Whether it is a crypto user, or may be one on some HSM."""
        return self.role not in (Role.ADMIN, UNACTIVATED) and not self.role.startswith("internal")

    @property
    def takes_password(self) -> bool:
        """Whether a password is enough to log in as this user, or is meant to be: it has no MFA, and is not retired."""
        return not self.mfa and not (self.is_retired and self.locked == "true")

    @property
    def approves(self) -> bool:
        """Whether the user can approve: an admin whose registration is on every connected HSM."""
        return self.role == Role.ADMIN and self.quorum == ENABLED and self.coverage == FULL


class UserDefect(StrEnum):
    """The ways in which an HSM user can be locked or differ between HSMs; scripts read these words."""

    ROLE = "other role on some HSM"
    COVERAGE = "missing on some HSM"
    LOCKED = "locked"
    LOCKED_SOMEWHERE = "locked on some HSM"
    MFA = "second factor differs"
    QUORUM = "quorum registration differs"
    UNKNOWN = "not told"

    @property
    def words(self) -> str:
        """The wording for people, which can differ from the value that scripts read."""
        return _WORDS.get(self, self.value)

    def repair(self, name: str) -> Command:
        """Return the command that repairs this defect for the named user. Approvers must register themselves."""
        if self is UserDefect.QUORUM:
            return Command("quorum register", name, cluster=SAME_CLUSTER, options={"--key": Blank("FILE")})
        if self in (UserDefect.LOCKED, UserDefect.LOCKED_SOMEWHERE):
            return Command("user unlock", name, cluster=SAME_CLUSTER)
        if self is UserDefect.UNKNOWN:
            return UNREPORTED_FIX
        return Command("user repair", name, cluster=SAME_CLUSTER)


def troubles_mark(troubles: Sequence[str]) -> Mark:
    """Return the status symbol for a user with these `UserDefect` values.

    It is a check mark (REPORTED) without defects, a question mark (UNREADABLE) if the only defect is a state that was
    not reported, and otherwise a cross.
    """
    if not troubles:
        return Mark.REPORTED
    if set(troubles) == {UserDefect.UNKNOWN}:
        return Mark.UNREADABLE
    return Mark.BAD


_WORDS: Mapping[UserDefect, str] = {
    UserDefect.ROLE: "role differs between HSMs",
    UserDefect.COVERAGE: "missing on at least one HSM",
    UserDefect.LOCKED_SOMEWHERE: "locked on at least one HSM",
    UserDefect.MFA: "MFA differs between HSMs",
    UserDefect.UNKNOWN: "state not reported",
}
_DEFECT_TESTS: Mapping[UserDefect, Callable[[HsmUser], bool]] = {
    UserDefect.ROLE: lambda user: user.role == INCONSISTENT,
    UserDefect.COVERAGE: lambda user: is_uneven(user.coverage),
    UserDefect.LOCKED: lambda user: user.locked == "true" and not user.is_retired,
    UserDefect.LOCKED_SOMEWHERE: lambda user: user.locked not in ("true", "false", UNKNOWN),
    UserDefect.MFA: lambda user: user.mfa not in ("", ENABLED, UNKNOWN),
    UserDefect.QUORUM: lambda user: user.quorum not in ("", ENABLED, UNKNOWN),
    UserDefect.UNKNOWN: lambda user: UNKNOWN in (user.role, user.locked, user.coverage, user.mfa, user.quorum),
}


def is_uneven(coverage: str) -> bool:
    """Return whether a coverage says that some HSM lacks the item. One that is left out does not."""
    return coverage not in (FULL, UNKNOWN)


def not_reported(what: str, member: str = "whether every HSM has it") -> Conflict:
    """Return the refusal of a change that depends on a member which cloudhsm-cli has left out."""
    return Conflict(what, f"cloudhsm-cli does not report {member}", UNREPORTED_FIX)


def with_retired(users: Iterable[HsmUser], retired_names: Iterable[str]) -> tuple[HsmUser, ...]:
    """Mark the users with these names as retired, so that being locked on every HSM is no defect for them."""
    names = {name.lower() for name in retired_names}
    return tuple(replace(user, is_retired=user.name.lower() in names) for user in users)


def with_known(users: Iterable[HsmUser], known_names: Iterable[str]) -> tuple[HsmUser, ...]:
    """Mark the users whose passwords or keys the settings name, so that advice prefers such an admin."""
    names = {name.lower() for name in known_names}
    return tuple(replace(user, is_known_here=user.name.lower() in names) for user in users)


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmInfo:
    """One entry of `cluster hsm-info`: an HSM that the client host is connected to. The answer has no HSM ids."""

    serial: str
    vendor: str = ""
    model: str = ""
    firmware: str = ""
    fips: str = ""
    more: Mapping[str, object] = field(default_factory=dict)


def find(users: Sequence[HsmUser], name: str) -> HsmUser:
    """Return the user with this name, ignoring case. Raises Conflict if there is none."""
    for user in users:
        if user.name == name.lower():
            return user
    raise NotFound(
        f"no user {name}", f"the cluster has: {', '.join(user.name for user in users) or 'none'}", _USER_LIST_COMMAND
    )


def check_name(name: str) -> str:
    """Validate a user name, and return it in lower case, as CloudHSM stores it.

    Raises UsageError if CloudHSM does not accept it (user guide, user create).
    """
    if not re.fullmatch(r"[A-Za-z0-9_]{1,31}", name):
        raise UsageError(
            f"user name {name}", "a user name has 1 to 31 letters, digits and underscores", "choose another name"
        )
    return name.lower()


def check_password(password: str) -> None:
    """Refuse a password that CloudHSM does not accept. The message never contains it.

    Raises:
        UsageError: it is not 8 to 32 characters without a colon (user guide, quotas and user create).
    """
    if not 8 <= len(password) <= 32 or ":" in password or not password.isprintable():
        raise UsageError(
            "the new password", "a password has 8 to 32 printable characters and no colon", "choose another password"
        )


def check_may_touch(name: str, *, key_store: str | None, fix: str = Command("kms store list", cluster=None)) -> None:
    """Refuse changes of users that AWS manages.

    A disconnected KMS key store does not use the cluster, so kmsuser may then be changed and repaired (KMS developer
    guide, fix-keystore).

    Raises Denied if the user belongs to CloudHSM, or to KMS while a key store is or may be connected.

    Args:
        key_store: The name of the key store that uses the cluster. None means that there is none, and an empty text
            that this is unknown.
        fix: The hint in the error for kmsuser.
    """
    if name == APPLIANCE:
        raise Denied(f"user {name}", "it belongs to the CloudHSM service", "do not change it")
    if name == KMS_USER and key_store is not None:
        if key_store:
            why = f"KMS uses it for the key store {key_store}"
        else:
            why = "KMS may be using it (could not list the key stores)"
        raise Denied(f"user {name}", why, fix)


def acting_admin(users: Sequence[HsmUser]) -> str | None:
    """Return the admin for a suggested command, by preference the default one; None if none can log in on every HSM."""
    admins = [user for user in users if user.role == Role.ADMIN]
    if not admins:  # the cluster is not activated, or the roles were not read
        return ADMIN_NAME
    usable = [admin for admin in admins if admin.locked in ("false", UNKNOWN) and admin.coverage in (FULL, UNKNOWN)]
    best = min(
        usable,
        key=lambda admin: (not admin.healthy, admin.name != ADMIN_NAME, not admin.is_known_here, bool(admin.mfa)),
        default=None,
    )
    return best.name if best else None


def as_admin(advice: str, admin: str | None) -> str:
    """Let the `acting_admin` run each change in the advice that needs an admin. If there is none, say that instead."""
    if admin == ADMIN_NAME:
        return advice
    if admin is None:
        verbs = {command.verb for command in commands_in(advice)}
        if verbs.isdisjoint({*ADMIN_VERBS, "mtls enforce", "mtls release"}):
            return advice
        return f"{NO_ADMIN}; see what remains: " + _USER_LIST_COMMAND

    def name_admin(command: Command) -> Command:
        return command.with_changes(options={"--admin": admin}) if command.verb in ADMIN_VERBS else command

    return change_commands(advice, name_admin)


def check_may_log_in(user: HsmUser, role: Role, users: Sequence[HsmUser] = ()) -> None:
    """Refuse a login that would fail and count as a failed attempt. The hint names an admin among `users`.

    A crypto user logs in even if its lock or coverage is not reported, as applications do. An admin does not, because
    its changes could not be read back.

    Raises:
        Denied: the user is locked, is not the same on every HSM, or too little is reported about it.
        Conflict: the user has another role.
    """
    if user.locked not in ("false", UNKNOWN):
        word = "locked" if user.locked == "true" else f"locked: {user.locked}"
        unlock = Command("user unlock", user.name, cluster=SAME_CLUSTER)
        raise Denied(f"user {user.name}", f"{word}; attempts left: unknown", as_admin(unlock, acting_admin(users)))
    if is_uneven(user.coverage) or user.role == INCONSISTENT:
        why = "it is inconsistent across HSMs, so a login may fail on some; attempts left: unknown"
        raise Denied(f"user {user.name}", why, as_admin(UserDefect.COVERAGE.repair(user.name), acting_admin(users)))
    if user.role == UNKNOWN or (user.role == role == Role.ADMIN and UNKNOWN in (user.locked, user.coverage)):
        why = "cloudhsm-cli does not report its role, lock or coverage, so hsmctl does not try a login"
        raise Denied(f"user {user.name}", why, UNREPORTED_FIX)
    if user.role != role:
        raise Conflict(f"user {user.name}", f"its role is {user.role}, not {role}", _USER_LIST_COMMAND)


_USER_LIST_COMMAND = Command("user list", cluster=SAME_CLUSTER)
