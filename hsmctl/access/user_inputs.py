"""The inputs of the plan steps that change HSM users.

A field that is None is not stored.

That is why a flag is a string here: "set" means not empty. No class holds a password, only the place where it is
stored.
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
    """Set if `sink` still holds the old password. The new one is then saved beside it as pending, until the HSMs have
    it."""


@dataclass(frozen=True, kw_only=True)
class CreationInputs(RoleInputs):
    """A user to create."""

    current: str | None = None
    """Set if other HSMs already have the user. It is then created with its current password, not with a new one."""


@dataclass(frozen=True, kw_only=True)
class MfaInputs(RoleInputs):
    """A user and the key for MFA and approvals."""

    key: str
    """The path of the private key, or its PKCS#11 URI."""
    after_setting: str | None = None
    """Set if an earlier step sets the user's password, so that this step must use the new one. `sink` and `rotate` are
    then those of that step."""
    replaces: str | None = None
    """Set if the user has MFA already, perhaps with another key. That MFA is enabled then does not show that the step
    is done, and an approver is registered again with `key`."""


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
