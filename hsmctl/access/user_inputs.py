"""The inputs of the plan steps that change HSM users.

A plan is stored in the journal with each step's inputs as strings. These classes convert them with `stored` and `of`,
for `user.py`, `password_change.py` and `user_signing_keys.py`. That is why a flag is a string here: "set" means not
empty. No class holds a password, only the place where it is stored.
"""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.change.rules.inputs import Inputs
from hsmctl.host.rules.user import Role


@dataclass(frozen=True, kw_only=True)
class UserInputs(Inputs):
    """The user whom a step is about."""

    name: str


@dataclass(frozen=True, kw_only=True)
class RoleInputs(UserInputs):
    """A user whose password or MFA changes."""

    role: Role
    sink: str = ""
    """Where the password to set is kept; empty if it is typed."""
    rotate: str | None = None
    """Set if `sink` still holds the old password, and the new one is saved in a pending place beside it."""


@dataclass(frozen=True, kw_only=True)
class CreationInputs(RoleInputs):
    """A user to create."""

    current: str | None = None
    """Set if other HSMs have the user, whose current password is needed."""


@dataclass(frozen=True, kw_only=True)
class MfaInputs(RoleInputs):
    """A user and the key for MFA and approvals."""

    key: str
    """The path of the private key, or its PKCS#11 URI."""
    after_setting: str | None = None
    """Set if an earlier step sets the user's password; `sink` and `rotate` are then those of that step."""
    replaces: str | None = None
    """Set if the user has MFA already, with a key that may be another."""


@dataclass(frozen=True, kw_only=True)
class DeletionInputs(UserInputs):
    """A user to delete, with the role that cloudhsm-cli lists."""

    role: str


@dataclass(frozen=True, kw_only=True)
class CoverageInputs(UserInputs):
    """The inputs of the final check, which tests whether every HSM has the user."""

    gone: str = ""
    """Set if no HSM is to have the user."""
    had_mfa: str | None = None
    """Set if the user is to have MFA afterwards, as before."""
    was_approver: str | None = None
    """Set if the user is to be registered as an approver afterwards, as before."""
