"""Parses and evaluates the conditions of a key filter, such as `extractable:true`, `owner:app` or `age:>90d`.

`KeyFilter` and the terminal UI parse each term once, and test it against the `KeyFacts` of every key. A condition is
True, False, or None for unknown. A key for which it is unknown is not selected, even if the term is negated. `owner`,
`shared` and `quorum` need the key's *report* from cloudhsm-cli.
"""

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from fnmatch import fnmatchcase
from functools import partial
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError
from hsmctl.base.row_filter import FilterTerm
from hsmctl.host.rules.quorum import approvals
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_pairs import group_pairs
from hsmctl.token.rules.key_purpose import POSSIBLE_USES

_COMMON_ATTRIBUTES = ("token", "private", "modifiable", "destroyable", "copyable")
_SECRET_KEY_ATTRIBUTES = (
    "sensitive",
    "always_sensitive",
    "extractable",
    "never_extractable",
    "wrap_with_trusted",
    "local",
)
_ATTRIBUTES_BY_CLASS = {
    ObjectClass.SECRET: {*_COMMON_ATTRIBUTES, *_SECRET_KEY_ATTRIBUTES, *POSSIBLE_USES[ObjectClass.SECRET], "trusted"},
    ObjectClass.PRIVATE: {
        *_COMMON_ATTRIBUTES,
        *_SECRET_KEY_ATTRIBUTES,
        *POSSIBLE_USES[ObjectClass.PRIVATE],
        "always_authenticate",
    },
    ObjectClass.PUBLIC: {*_COMMON_ATTRIBUTES, *POSSIBLE_USES[ObjectClass.PUBLIC], "derive", "local", "trusted"},
    ObjectClass.CERTIFICATE: {*_COMMON_ATTRIBUTES, "trusted"},
}
_ATTRIBUTES = sorted(set().union(*_ATTRIBUTES_BY_CLASS.values()))
REPORTED = ("owner", "shared", "quorum")
"""The properties that only cloudhsm-cli knows."""
AGE = "age"
PROPERTIES = frozenset({*REPORTED, AGE, *_ATTRIBUTES, *(name.replace("_", "-") for name in _ATTRIBUTES)})
"""The names of conditions."""
_BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_AGE = re.compile(r"(?P<comparison>[<>])(?P<number>[0-9]{1,5})(?P<unit>[hdwy])")
_UNITS = {"h": timedelta(hours=1), "d": timedelta(days=1), "w": timedelta(weeks=1), "y": timedelta(days=365)}


class KeyAge(NamedTuple):
    """The age of a key; unless it is `exact`, the key may be older."""

    at_least: timedelta
    exact: bool


class KeyFacts(NamedTuple):
    """What is known about a key."""

    halves: Sequence[Key]
    """The key alone, or for a pair that is shown as one row its private key and then its public keys."""
    report: ReportedKey | None = None
    age: KeyAge | None = None


@dataclass(frozen=True, slots=True)
class KeyCondition:
    """One parsed condition."""

    name: str
    wanted: bool
    """False if the term is negated with `!`."""
    test: Callable[[KeyFacts], bool | None]

    def holds(self, facts: KeyFacts) -> bool | None:
        """Return whether the condition holds for a key; None if that is unknown.

        An object that cannot have the attribute matches neither of its values.
        """
        if self.name in _ATTRIBUTES and _half_with_attribute(self.name, facts) is None:
            return False
        result = self.test(facts)
        if result is None:
            return None
        return result is self.wanted


def parse_condition(condition: FilterTerm) -> KeyCondition:
    """Convert a term of the filter to a condition that can be tested.

    Raises UsageError if the value does not fit the property.
    """
    name = condition.name.replace("-", "_")
    return KeyCondition(name, condition.wanted, _build_test(name, condition.value))


def unknown_conditions(conditions: Iterable[KeyCondition], facts: KeyFacts) -> list[str] | None:
    """Return the names of the conditions that are unknown for a key.

    An empty list means that all conditions hold. None means that at least one is false.
    """
    names = []
    for condition in conditions:
        holds = condition.holds(facts)
        if holds is False:
            return None
        if holds is None:
            names.append(condition.name)
    return names


def with_sharing_of_pairs(keys: Sequence[Key], reports: Sequence[ReportedKey | None]) -> list[ReportedKey | None]:
    """Return the reports of `keys`, with each public key counted as shared like its private key.

    CloudHSM never shares a public key itself.
    """
    reports_by_key = dict(zip(keys, reports, strict=True))
    private_reports = {public: reports_by_key[group.key] for group in group_pairs(keys) for public in group.public}
    completed = []
    for key, report in zip(keys, reports, strict=True):
        private_report = private_reports.get(key)
        if report is not None and private_report is not None:
            report = replace(report, shared=private_report.shared)
        completed.append(report)
    return completed


def unreported_attributes(key: Key) -> frozenset[str]:
    """Return the attributes that a key of this class has, but that its token does not report."""
    return key.unknown.intersection(_ATTRIBUTES_BY_CLASS.get(key.identity.object_class, _COMMON_ATTRIBUTES))


def _build_test(name: str, value: str) -> Callable[[KeyFacts], bool | None]:
    term = f"invalid filter {name}:{value}"
    if name == AGE:
        age = _AGE.fullmatch(value)
        if age is None:
            raise UsageError(term, "an age is > or <, a number, and h, d, w or y", "such as: --filter 'age:>90d'")
        return partial(_has_age, int(age["number"]) * _UNITS[age["unit"]], older=age["comparison"] == ">")
    if name == "owner" and value:
        return partial(_is_owned_by, value)
    if name == "shared" and value and value not in _BOOLEANS:
        return partial(_is_shared_with, value)
    if name in ("owner", "shared") and not value:
        raise UsageError(term, "it names no user", Command("user list", cluster=SAME_CLUSTER))
    if value not in _BOOLEANS:
        raise UsageError(term, "the value must be true or false", f"such as: --filter {name}:true")
    flags: dict[str, Callable[[KeyFacts], bool | None]] = {
        "shared": partial(_is_shared_with, "*"),
        "quorum": _has_quorum,
    }
    return partial(_has_value, flags.get(name, partial(_attribute_value, name)), value=_BOOLEANS[value])


def _has_value(flag: Callable[[KeyFacts], bool | None], facts: KeyFacts, *, value: bool) -> bool | None:
    actual = flag(facts)
    if actual is None:
        return None
    return actual is value


def _half_with_attribute(attribute: str, facts: KeyFacts) -> Key | None:
    for half in facts.halves:
        if attribute in _ATTRIBUTES_BY_CLASS.get(half.identity.object_class, _COMMON_ATTRIBUTES):
            return half
    return None


def _attribute_value(name: str, facts: KeyFacts) -> bool | None:
    half = _half_with_attribute(name, facts)
    if half is None or name in half.unknown:
        return None
    if facts.report and name.replace("_", "-") in facts.report.differing:
        return None
    return name in half.attributes


def _matching_users(pattern: str, users: Collection[str]) -> list[str]:
    return [user for user in users if fnmatchcase(user.lower(), pattern)]


def _is_owned_by(pattern: str, facts: KeyFacts) -> bool | None:
    if facts.report is None or not facts.report.owners:
        return None
    return bool(_matching_users(pattern, facts.report.owners))


def _is_shared_with(pattern: str, facts: KeyFacts) -> bool | None:
    """Return whether a matching user shares the key on every HSM.

    The result is None if the HSMs disagree, or if the report has no owner and therefore no sharing either.
    """
    report = facts.report
    if report is None or not report.owners:
        return None
    users = _matching_users(pattern, report.shared)
    if any(report.shared[user] == FULL for user in users):
        return True
    if users:
        return None
    return False


def _has_quorum(facts: KeyFacts) -> bool | None:
    if facts.report is None:
        return None
    values = (facts.report.use_quorum, facts.report.manage_quorum)
    # A quorum value of 0 or 1 needs no approval; None means that the value is unknown.
    if any(approvals(value or 0) for value in values):
        return True
    if None in values:
        return None
    return False


def _has_age(limit: timedelta, facts: KeyFacts, *, older: bool) -> bool | None:
    """Return whether the key is older than `limit` or, if `older` is false, not older; None if unknown.

    A minimum age decides the question only if it is above the limit.
    """
    if facts.age is None:
        return None
    if facts.age.at_least > limit:
        return older
    if facts.age.exact:
        return not older
    return None
