"""Data classes for the users, groups and roles of an AWS account, and for the statements of their IAM policies.

`io/iam.py` fills them from IAM's answers, and the posture rules about the account (IA) evaluate them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any


@dataclass(frozen=True, slots=True, kw_only=True)
class RootUser:
    """The account's root user (IAM GetAccountSummary)."""

    has_mfa: bool
    has_access_keys: bool
    has_password: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class IamUser:
    """A user in the credential report."""

    name: str
    has_password: bool
    has_mfa: bool
    keys_since: tuple[datetime | None, ...]
    """When each active access key was created; None if the report does not say."""
    reported: datetime | None = None
    """When IAM wrote the credential report; None if that was just now."""

    @property
    def is_program(self) -> bool:
        """Whether the user has only access keys, and so cannot authenticate with MFA."""
        return bool(self.keys_since) and not self.has_password and not self.has_mfa


@dataclass(frozen=True, slots=True)
class IamCondition:
    """One test in the Condition of a statement."""

    operator: str
    key: str
    values: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class PolicyStatement:
    """One statement of an IAM policy."""

    allows: bool
    """True for the effect Allow, False for Deny."""
    actions: tuple[str, ...]
    not_actions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ("*",)
    not_resources: tuple[str, ...] = ()
    conditions: tuple[IamCondition, ...] = ()
    trusted: tuple[tuple[str, str], ...] = ()
    """In a trust policy, the kind (AWS, Service or Federated) and the name of each principal."""
    policy: str = ""
    """The name of the statement's policy; empty in a trust policy."""
    source: str = ""
    """The ARN of the managed policy, or of the user, group or role that has the statement in an inline policy."""
    doubt: str = ""
    """Why the statement cannot be evaluated with certainty; empty if it can."""

    @cached_property
    def by_service(self) -> Mapping[str, Sequence[str]]:
        """The patterns of Action or NotAction in lower case, by service.

        `*` has those with a wildcard in the service.
        """
        patterns: dict[str, list[str]] = {}
        for pattern in self.not_actions or self.actions:
            service = pattern.lower().partition(":")[0]
            patterns.setdefault("*" if "*" in service or "?" in service else service, []).append(pattern.lower())
        return patterns


@dataclass(frozen=True, kw_only=True)
class Principal:
    """An IAM user, group or role, with the statements of all its policies."""

    name: str
    """user/NAME, group/NAME or role/NAME."""
    statements: tuple[PolicyStatement, ...]
    """The statements of the identity policies. Those of a user include those of its groups."""
    arn: str = ""
    boundary: tuple[PolicyStatement, ...] | None = None
    """The permissions boundary; None if there is none."""
    groups: tuple[str, ...] = ()
    """The ARNs of a user's groups."""
    attached: Mapping[str, str] = field(default_factory=dict)
    """For the ARN of each managed policy, the ARN that it is attached to: the principal's own or a group's."""
    tags: Mapping[str, str] = field(default_factory=dict)
    trust_policy: Mapping[str, Any] = field(default_factory=dict)
    profiles: tuple[str, ...] = ()
    """The ARNs of a role's instance profiles."""

    @property
    def kind(self) -> str:
        """The word `user`, `group` or `role`."""
        return self.name.partition("/")[0]

    @property
    def own_name(self) -> str:
        """The name in IAM, without the kind."""
        return self.name.partition("/")[2]

    @property
    def is_identity_center_role(self) -> bool:
        """Whether this is the role of a permission set of IAM Identity Center, which only AWS can change."""
        return ":role/aws-reserved/sso.amazonaws.com/" in self.arn

    @cached_property
    def trust(self) -> tuple[PolicyStatement, ...]:
        """The statements of a role's trust policy."""
        return statements_of(self.trust_policy)

    def statements_for_service(self, service: str) -> Sequence[PolicyStatement]:
        """Return the statements that may apply to an action of this service, such as `iam`."""
        if service not in self._statements_by_service:
            self._statements_by_service[service] = [
                statement
                for statement in self.statements
                if statement.not_actions or {service, "*"} & statement.by_service.keys()
            ]
        return self._statements_by_service[service]

    @cached_property
    def _statements_by_service(self) -> dict[str, Sequence[PolicyStatement]]:
        """The cache of `statements_for_service`, because an account may have thousands of roles."""
        return {}


def statements_of(document: Mapping[str, Any], policy: str = "", source: str = "") -> tuple[PolicyStatement, ...]:
    """Parse the statements of a policy document (IAM user guide, policy grammar).

    Args:
        policy: The policy's name.
        source: The ARN of the managed policy, or of the user, group or role that has the policy inline.
    """
    return tuple(
        PolicyStatement(
            allows=raw.get("Effect") == "Allow",
            actions=_as_strings(raw.get("Action", ())),
            not_actions=_as_strings(raw.get("NotAction", ())),
            resources=_as_strings(raw.get("Resource", "*")),
            not_resources=_as_strings(raw.get("NotResource", ())),
            conditions=tuple(
                IamCondition(operator, key, _as_strings(values))
                for operator, keys in raw.get("Condition", {}).items()
                for key, values in keys.items()
            ),
            trusted=_parse_principals(raw.get("Principal", "*" if "NotPrincipal" in raw else {})),
            policy=policy,
            source=source,
            doubt="NotPrincipal is not evaluated" if "NotPrincipal" in raw else "",
        )
        for raw in as_list(document.get("Statement", ()))
    )


def as_list(value: Any) -> Sequence[Any]:  # noqa: ANN401 - JSON
    """Return a value of a policy as a list; IAM takes a single value wherever it takes a list."""
    if isinstance(value, list | tuple):
        return value
    return [value]


def _as_strings(value: object) -> tuple[str, ...]:
    """Return one value or a list of values as strings, with Booleans as `true` and `false`."""
    return tuple(str(item).lower() if isinstance(item, bool) else str(item) for item in as_list(value))


def _parse_principals(principal: str | Mapping[str, object]) -> tuple[tuple[str, str], ...]:
    """Return the kind and name of each principal in the element Principal of a trust policy."""
    kinds = {"AWS": principal} if isinstance(principal, str) else principal
    return tuple((kind, name) for kind, names in kinds.items() for name in _as_strings(names))
