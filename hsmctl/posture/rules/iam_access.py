"""What IAM policies allow a user or role: an action, never, only under a condition, or without one.

It follows the order of IAM's evaluation (IAM user guide, policy evaluation logic) for identity policies and permissions
boundaries. Service control policies and session policies can only take away more; they are not visible here. A denial
that covers only some resources is ignored, because the action stays allowed for the others.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import IntEnum
from fnmatch import fnmatchcase

from hsmctl.posture.rules.identity import PolicyStatement, Principal

_EVERY_NAME = re.compile(r"([\w*]+[:/])?\*")
"""The end of an ARN that covers all resources of a kind, such as secret:*."""


class Access(IntEnum):
    """Whether an action is allowed."""

    NO = 0
    CONDITIONAL = 1
    """Only under a condition about the caller, such as MFA or a source address."""
    YES = 2


def access(principal: Principal, action: str, *, to_all: bool = False) -> Access:
    """Whether the principal may do the action to a resource of the service; `to_all`: to every one of them."""
    granted = _granted(principal.statements, action, to_all)
    return granted if principal.boundary is None else min(granted, _granted(principal.boundary, action, to_all))


def _granted(statements: Sequence[PolicyStatement], action: str, to_all: bool) -> Access:  # noqa: FBT001 - see above
    covering = [each for each in statements if _covers(each, action)]
    denials = [each for each in covering if not each.allows and "*" in each.resources]
    grants = [each for each in covering if each.allows and _names_service(each, action, to_all)]
    if not grants or any(not each.has_condition for each in denials):
        return Access.NO
    guarded = any(each.guarded for each in denials) or all(each.guarded for each in grants)
    return Access.CONDITIONAL if guarded else Access.YES


def _covers(statement: PolicyStatement, action: str) -> bool:
    """Whether the statement is about the action; IAM ignores case here."""
    name = action.lower()
    if statement.not_actions:
        return not any(fnmatchcase(name, pattern.lower()) for pattern in statement.not_actions)
    return any(fnmatchcase(name, pattern.lower()) for pattern in statement.actions)


def _names_service(statement: PolicyStatement, action: str, to_all: bool) -> bool:  # noqa: FBT001 - see above
    """Whether the resources include those of the action's service."""
    service = action.partition(":")[0]
    for pattern in statement.resources or ("*",):
        parts = [*pattern.split(":", 5), *"*****"]  # IAM completes a short ARN with wildcards
        if fnmatchcase(service, parts[2]) and (not to_all or _EVERY_NAME.fullmatch(parts[5])):
            return True
    return False
