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
    """A user and the new MFA key."""

    key: str


@dataclass(frozen=True, kw_only=True)
class DeletionInputs(UserInputs):
    """A user to delete, with the role that cloudhsm-cli lists."""

    role: str


@dataclass(frozen=True, kw_only=True)
class CoverageInputs(UserInputs):
    """A user whose coverage is checked."""

    gone: str = ""
    """Set if no HSM is to have the user."""
