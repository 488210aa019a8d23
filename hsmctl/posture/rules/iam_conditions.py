"""Evaluates the conditions and variables of IAM policies (IAM user guide, condition operators and policy variables).

The posture check uses this to find out what stolen credentials could do. A request is described by a `Context`, which
holds the values of its condition keys. Where a value or an operator is not known, the result is unknown, and is never
guessed.
"""

import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum
from fnmatch import fnmatchcase
from ipaddress import ip_address, ip_network
from typing import Any

from hsmctl.posture.rules.identity import IamCondition


class CallerValue(Enum):
    """Stands for the value of a condition key that the caller can choose, so that a condition on it stops nobody."""

    FREELY = "freely"


type Context = Mapping[str, str | CallerValue | None]
"""The values of a request's condition keys, by the key in lower case; None if the request lacks the key. An entry
`PREFIX/` or `PREFIX:` applies to all other keys that begin with it. The value of any other key is unknown."""

_VARIABLE = re.compile(r"\$\{([^},]+?)(?:\s*,\s*'([^']*)')?\}")
_RESOURCE_TAG = re.compile(r"^[\w-]+:resourcetag/")
_COMPARISONS = {
    "Equals": operator.eq,
    "LessThan": operator.lt,
    "LessThanEquals": operator.le,
    "GreaterThan": operator.gt,
    "GreaterThanEquals": operator.ge,
}
_ARN_PARTS = 6
_OUTSIDE_ADDRESSES = ("45.67.89.10", "2a0f:4567::10")
"""An IPv4 and an IPv6 address that stand for an attacker's network."""
_WIDE_PREFIX_LENGTHS = {4: 8, 6: 16}
"""By IP version, the prefix length up to which a public range is too large to be one company's network."""


def matches_wildcards(text: str, pattern: str) -> bool:
    """Return whether the text matches a pattern with IAM's wildcards, `*` and `?`."""
    if "*" not in pattern and "?" not in pattern:
        return text == pattern
    return pattern == "*" or fnmatchcase(text, pattern.replace("[", "[[]"))


def _arn_matches(arn: str, pattern: str) -> bool:
    """Return whether each of the six parts of an ARN matches that part of the pattern.

    Raises ValueError if the pattern leaves out parts after a wildcard, because AWS does not document what that matches.
    """
    if pattern == "*":
        return True
    parts = arn.split(":", _ARN_PARTS - 1)
    wanted_parts = pattern.split(":", _ARN_PARTS - 1)
    if not all(map(matches_wildcards, parts, wanted_parts, strict=False)):
        return False
    if len(wanted_parts) < len(parts) and pattern.endswith("*"):
        raise ValueError(pattern)
    return len(wanted_parts) == len(parts)


def _parse_time(text: str) -> datetime:
    """Parse a date of a policy: seconds since 1970, or ISO 8601, which is UTC if it has no time zone."""
    if text.isdigit():
        return datetime.fromtimestamp(int(text), UTC)
    time = datetime.fromisoformat(text)
    if time.tzinfo:
        return time
    return time.replace(tzinfo=UTC)


def _make_test(parse: Callable[[str], Any], compare: Callable[[Any, Any], bool]) -> Callable[[str, str], bool]:
    """Return a test that converts the request's value and the policy's value with `parse`, and compares them."""
    return lambda value, wanted: compare(parse(value), parse(wanted))


_TESTS: Mapping[str, Callable[[str, str], bool]] = {
    "StringEquals": operator.eq,
    "StringEqualsIgnoreCase": _make_test(str.lower, operator.eq),
    "StringLike": matches_wildcards,
    "ArnEquals": _arn_matches,
    "ArnLike": _arn_matches,
    "Bool": _make_test(str.lower, operator.eq),
    "IpAddress": lambda value, wanted: ip_address(value) in ip_network(wanted, strict=False),
    **{f"Numeric{name}": _make_test(float, order) for name, order in _COMPARISONS.items()},
    **{f"Date{name}": _make_test(_parse_time, order) for name, order in _COMPARISONS.items()},
}
"""The test for each condition operator, which gets the request's value and one value of the policy."""


def is_condition_met(condition: IamCondition, context: Context, *, wanted: bool) -> bool | None:
    """Return whether the request meets the condition; None if that is unknown.

    An operator has the form `[ForAllValues:|ForAnyValue:]NAME[IfExists]`, and `Not` in its name negates the test. The
    condition is met if the request's value passes the test with any of the policy's values, or for a negated operator
    with none.

    If the request lacks the key, `IfExists` and `ForAllValues` are met, `ForAnyValue` is not, and otherwise only a
    negated operator is met.

    Args:
        wanted: The result if the caller can choose the key's value: True in an Allow statement, False in a Deny.
    """
    quantifier, _, name = condition.operator.rpartition(":")
    test = _TESTS.get(name.removesuffix("IfExists").replace("Not", ""))
    try:
        value = _look_up_key(condition.key, context)
        if isinstance(value, CallerValue):
            return wanted
        if name == "Null":
            return str(value is None).lower() in map(str.lower, condition.values)
        if test is None:
            return None
        if value is None:
            if name.endswith("IfExists"):
                return True
            if quantifier:
                return quantifier == "ForAllValues"
            return "Not" in name
        return any(test(value, policy_value) for policy_value in fill_variables(condition.values, context)) != (
            "Not" in name
        )
    except KeyError, ValueError, OverflowError:
        return None


def fill_variables(patterns: Iterable[str], context: Context) -> Iterator[str]:
    """Yield the patterns with their policy variables replaced by the request's values.

    A pattern is left out if the request lacks one of its variables, and that variable has no default. Raises KeyError
    if the value of a variable is unknown.
    """
    for pattern in patterns:
        text = pattern
        for variable in _VARIABLE.finditer(pattern):
            value = _look_up_key(variable[1], context)
            if isinstance(value, CallerValue):
                raise KeyError(variable[1])
            if value is None and variable[2] is None:
                break
            text = text.replace(variable[0], variable[2] if value is None else value)
        else:
            yield text


def _look_up_key(name: str, context: Context) -> str | CallerValue | None:
    """Return the request's value for a condition key. Raises KeyError if the value is unknown."""
    key = _RESOURCE_TAG.sub("aws:resourcetag/", name.lower())
    for entry in (key, key.partition("/")[0] + "/", key.rpartition(":")[0] + ":"):
        if entry in context:
            return context[entry]
    raise KeyError(name)


def stolen_requests(conditions: Iterable[IamCondition]) -> Iterator[Context]:
    """Yield each kind of request without MFA and from an outside network that these conditions can tell apart.

    A request with an access key lacks the MFA keys, and a request through a VPC endpoint lacks the source address. If a
    condition names a very wide public range, an address inside it is tried too.
    """
    ranges = [
        value for condition in conditions if condition.key.lower() == "aws:sourceip" for value in condition.values
    ]
    addresses = list(_OUTSIDE_ADDRESSES if ranges else _OUTSIDE_ADDRESSES[:1])
    for text in ranges:
        with suppress(ValueError):
            network = ip_network(text, strict=False)
            inside = network[network.num_addresses // 3]
            if network.prefixlen <= _WIDE_PREFIX_LENGTHS[network.version] and inside.is_global:
                addresses.append(str(inside))
    no_vpc = dict.fromkeys(("aws:sourcevpc", "aws:sourcevpce", "aws:vpcsourceip"))
    origins: list[Context] = [{"aws:sourceip": address, **no_vpc} for address in addresses]
    origins.append({"aws:sourceip": None, "aws:sourcevpc": "vpc-foreign", "aws:sourcevpce": "vpce-foreign"})
    for origin in origins:
        for present in (None, "false"):
            yield {**origin, "aws:multifactorauthpresent": present, "aws:multifactorauthage": None}
