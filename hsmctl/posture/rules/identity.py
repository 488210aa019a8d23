"""The identities of an AWS account and their policies, as IAM describes them."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class RootUser:
    """The account's root user (IAM GetAccountSummary)."""

    has_mfa: bool
    has_access_keys: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class IamUser:
    """A user in the credential report."""

    name: str
    has_password: bool
    has_mfa: bool
    keys_since: tuple[datetime, ...]
    """When each active access key was created."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicyStatement:
    """One statement of an IAM policy."""

    allows: bool
    actions: tuple[str, ...]
    not_actions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ("*",)
    """Empty if the statement names the resources that it does not cover."""
    has_condition: bool = False
    guarded: bool = False
    """Whether its condition is about the caller, such as MFA; one about the region or TLS stops no stolen session."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Principal:
    """A user or role with everything that its policies say."""

    name: str
    """user/NAME or role/NAME."""
    statements: tuple[PolicyStatement, ...]
    boundary: tuple[PolicyStatement, ...] | None = None
    """The permissions boundary; None if there is none."""
