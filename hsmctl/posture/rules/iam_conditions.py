"""Whether a request meets a condition of an IAM policy (IAM user guide, condition operators and policy variables)."""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum
from fnmatch import fnmatchcase
from ipaddress import ip_address, ip_network
from typing import Any

from hsmctl.posture.rules.identity import Condition


class Chosen(Enum):
    """The value of a key that the caller chooses, so that a condition on it stops nobody."""

    FREELY = "freely"


Context = Mapping[str, str | Chosen | None]
"""The keys of a request in lower case; None if it lacks the key. `PREFIX/` and `PREFIX:` stand for all further keys
that begin so. The value of any other key is unknown."""

_VARIABLE = re.compile(r"\$\{([^},]+?)(?:\s*,\s*'([^']*)')?\}")
_RESOURCE_TAG = re.compile(r"^[\w-]+:resourcetag/")
_ORDERS = {
    "Equals": operator.eq,
    "LessThan": operator.lt,
    "LessThanEquals": operator.le,
    "GreaterThan": operator.gt,
    "GreaterThanEquals": operator.ge,
}
_ARN_PARTS = 6
_FOREIGN = ("45.67.89.10", "2a0f:4567::10")
"""Stand for the addresses of strangers."""
_WIDE = {4: 8, 6: 16}
"""A public range with a prefix this short is not one company's network."""


def like(text: str, pattern: str) -> bool:
    """Whether the text matches a pattern with IAM's wildcards, `*` and `?`."""
    if "*" not in pattern and "?" not in pattern:
        return text == pattern
    return pattern == "*" or fnmatchcase(text, pattern.replace("[", "[[]"))


def _arn_like(arn: str, pattern: str) -> bool:
    """Whether each of the six parts of an ARN matches that of the pattern.

    Raises:
        ValueError: the pattern leaves out parts after a wildcard; AWS does not document what that matches.
    """
    if pattern == "*":
        return True
    parts = arn.split(":", _ARN_PARTS - 1)
    wanted_parts = pattern.split(":", _ARN_PARTS - 1)
    if not all(map(like, parts, wanted_parts)):
        return False
    if len(wanted_parts) < len(parts) and pattern.endswith("*"):
        raise ValueError(pattern)
    return len(wanted_parts) == len(parts)


def _time(text: str) -> datetime:
    if text.isdigit():
        return datetime.fromtimestamp(int(text), UTC)
    found = datetime.fromisoformat(text)
    if found.tzinfo:
        return found
    return found.replace(tzinfo=UTC)


def _ordered(read: Callable[[str], Any], order: Callable[[Any, Any], bool]) -> Callable[[str, str], bool]:
    return lambda value, wanted: order(read(value), read(wanted))


_TESTS: Mapping[str, Callable[[str, str], bool]] = {
    "StringEquals": operator.eq,
    "StringEqualsIgnoreCase": _ordered(str.lower, operator.eq),
    "StringLike": like,
    "ArnEquals": _arn_like,
    "ArnLike": _arn_like,
    "Bool": _ordered(str.lower, operator.eq),
    "IpAddress": lambda value, wanted: ip_address(value) in ip_network(wanted, strict=False),
    **{f"Numeric{name}": _ordered(float, order) for name, order in _ORDERS.items()},
    **{f"Date{name}": _ordered(_time, order) for name, order in _ORDERS.items()},
}


def met(condition: Condition, context: Context, *, wanted: bool) -> bool | None:
    """Whether the request meets the condition; None if that is unknown. `wanted` is what suits the caller."""
    quantifier, _, name = condition.operator.rpartition(":")
    test = _TESTS.get(name.removesuffix("IfExists").replace("Not", ""))
    try:
        value = _value(condition.key, context)
        if isinstance(value, Chosen):
            return wanted
        if name == "Null":
            return str(value is None).lower() in map(str.lower, condition.values)
        if test is None:
            return None
        if value is None:
            return name.endswith("IfExists") or (quantifier == "ForAllValues" if quantifier else "Not" in name)
        return any(test(value, each) for each in filled(condition.values, context)) != ("Not" in name)
    except (KeyError, ValueError, OverflowError):
        return None


def filled(patterns: Iterable[str], context: Context) -> Iterator[str]:
    """The patterns with the values of their variables, without those whose variable the request lacks.

    Raises:
        KeyError: the value of a variable is unknown.
    """
    for pattern in patterns:
        text = pattern
        for found in _VARIABLE.finditer(pattern):
            value = _value(found[1], context)
            if isinstance(value, Chosen):
                raise KeyError(found[1])
            if value is None and found[2] is None:
                break
            text = text.replace(found[0], found[2] if value is None else value)
        else:
            yield text


def _value(name: str, context: Context) -> str | Chosen | None:
    key = _RESOURCE_TAG.sub("aws:resourcetag/", name.lower())
    for each in (key, key.partition("/")[0] + "/", key.rpartition(":")[0] + ":"):
        if each in context:
            return context[each]
    raise KeyError(name)


def stolen_requests(conditions: Iterable[Condition]) -> Iterator[Context]:
    """Every kind of request without MFA and from a foreign network that these conditions can tell apart.

    A request with an access key lacks the MFA keys; one through a VPC endpoint lacks the source address.
    """
    ranges = [value for each in conditions if each.key.lower() == "aws:sourceip" for value in each.values]
    addresses = list(_FOREIGN if ranges else _FOREIGN[:1])
    for text in ranges:
        with suppress(ValueError):
            network = ip_network(text, strict=False)
            inside = network[network.num_addresses // 3]
            if network.prefixlen <= _WIDE[network.version] and inside.is_global:
                addresses.append(str(inside))
    no_vpc = dict.fromkeys(("aws:sourcevpc", "aws:sourcevpce", "aws:vpcsourceip"))
    origins: list[Context] = [{"aws:sourceip": each, **no_vpc} for each in addresses]
    origins.append({"aws:sourceip": None, "aws:sourcevpc": "vpc-foreign", "aws:sourcevpce": "vpce-foreign"})
    for origin in origins:
        for present in (None, "false"):
            yield {**origin, "aws:multifactorauthpresent": present, "aws:multifactorauthage": None}
