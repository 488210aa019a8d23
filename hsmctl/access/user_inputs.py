"""The inputs of the steps that change users."""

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
    """Set if the place has the old password, and the new one is pending beside it."""


@dataclass(frozen=True, kw_only=True)
class CreationInputs(RoleInputs):
    """A user to create."""

    current: str | None = None
    """Set if other HSMs have the user, whose current password is needed."""


@dataclass(frozen=True, kw_only=True)
class MfaInputs(RoleInputs):
    """A user and the key for MFA and approvals."""

    key: str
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
    """A user whose coverage is checked."""

    gone: str = ""
    """Set if no HSM is to have the user."""
    had_mfa: str | None = None
    """Set if the user is to have MFA afterwards, as before."""
    was_approver: str | None = None
