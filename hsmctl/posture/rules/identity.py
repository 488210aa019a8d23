"""The identities of an AWS account and their policies, as IAM describes them."""

from __future__ import annotations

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
    """When IAM wrote the report, if that was not just now."""

    @property
    def is_program(self) -> bool:
        """Whether it has only access keys, and so no way to show MFA."""
        return bool(self.keys_since) and not self.has_password and not self.has_mfa


@dataclass(frozen=True, slots=True)
class Condition:
    """One test in the Condition of a statement."""

    operator: str
    key: str
    values: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class PolicyStatement:
    """One statement of an IAM policy."""

    allows: bool
    actions: tuple[str, ...]
    not_actions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ("*",)
    not_resources: tuple[str, ...] = ()
    conditions: tuple[Condition, ...] = ()
    trusted: tuple[tuple[str, str], ...] = ()
    """In a trust policy: kind (AWS, Service, Federated) and name of each principal."""
    policy: str = ""
    """The name of its policy."""
    source: str = ""
    """The ARN of its managed policy, or of the user, group or role that has it inline."""
    doubt: str = ""
    """Why it is unknown what it covers."""

    @cached_property
    def by_service(self) -> Mapping[str, Sequence[str]]:
        """Its Action or NotAction in lower case, by service; under `*` those that may be of any."""
        found: dict[str, list[str]] = {}
        for pattern in self.not_actions or self.actions:
            service = pattern.lower().partition(":")[0]
            found.setdefault("*" if "*" in service or "?" in service else service, []).append(pattern.lower())
        return found


@dataclass(frozen=True, kw_only=True)
class Principal:
    """A user, group or role with everything that its policies say."""

    name: str
    """user/NAME, group/NAME or role/NAME."""
    statements: tuple[PolicyStatement, ...]
    """A user's include those of its groups."""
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
        """user, group or role."""
        return self.name.partition("/")[0]

    @property
    def own_name(self) -> str:
        """Its name in IAM."""
        return self.name.partition("/")[2]

    @property
    def of_identity_center(self) -> bool:
        """Whether it is the role of a permission set, which only AWS can change."""
        return ":role/aws-reserved/sso.amazonaws.com/" in self.arn

    @cached_property
    def trust(self) -> tuple[PolicyStatement, ...]:
        """The statements of a role's trust policy."""
        return statements_of(self.trust_policy)

    def about(self, service: str) -> Sequence[PolicyStatement]:
        """The statements that may be about an action of the service."""
        if service not in self._about:
            self._about[service] = [
                each for each in self.statements if each.not_actions or {service, "*"} & each.by_service.keys()
            ]
        return self._about[service]

    @cached_property
    def _about(self) -> dict[str, Sequence[PolicyStatement]]:
        return {}


def statements_of(document: Mapping[str, Any], policy: str = "", source: str = "") -> tuple[PolicyStatement, ...]:
    """The statements of a policy document (IAM user guide, policy grammar)."""
    return tuple(
        PolicyStatement(
            allows=raw.get("Effect") == "Allow",
            actions=_texts(raw.get("Action", ())),
            not_actions=_texts(raw.get("NotAction", ())),
            resources=_texts(raw.get("Resource", "*")),
            not_resources=_texts(raw.get("NotResource", ())),
            conditions=tuple(
                Condition(operator, key, _texts(values))
                for operator, keys in raw.get("Condition", {}).items()
                for key, values in keys.items()
            ),
            trusted=_trusted(raw.get("Principal", "*" if "NotPrincipal" in raw else {})),
            policy=policy,
            source=source,
            doubt="NotPrincipal is not evaluated" if "NotPrincipal" in raw else "",
        )
        for raw in listed(document.get("Statement", ()))
    )


def listed(value: Any) -> Sequence[Any]:  # noqa: ANN401 - JSON
    """The values where IAM takes one or a list."""
    if isinstance(value, list | tuple):
        return value
    return [value]


def _texts(value: object) -> tuple[str, ...]:
    return tuple(str(each).lower() if isinstance(each, bool) else str(each) for each in listed(value))


def _trusted(principal: str | Mapping[str, object]) -> tuple[tuple[str, str], ...]:
    kinds = {"AWS": principal} if isinstance(principal, str) else principal
    return tuple((kind, name) for kind, names in kinds.items() for name in _texts(names))
