"""Checks keys against the rules: violations, and keys that could not be checked, with the reason.

A rule that could not be checked never counts as kept.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from fnmatch import fnmatchcase

from hsmctl.base.findings import Severity
from hsmctl.key.rules.attribute_checks import RULE_CHECKS, RuleCheck, label_check
from hsmctl.key.rules.key_age import KeyOrigins, Period, age_check
from hsmctl.key.rules.lint_rules import RULES, Broken, Doubt, Rule, Violation
from hsmctl.key.rules.sharing import FEW, Reports, sharing_check, with_reported_attributes
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris

_LEAVING = ("KY-01", "KY-03")
_Seen = tuple[Rule, Key, Broken | Doubt]
_NOT_ASKED = Doubt("the rule was not selected", "hsmctl key lint")


@dataclass(frozen=True, slots=True, kw_only=True)
class LintOptions:
    """Which rules to check, and their settings."""

    rules: Sequence[str] = tuple(RULES)
    allow: Sequence[str] = ()
    """Labels of keys that may be extractable (KY-01, KY-03), with `*` and `?`."""
    few: int = FEW
    """Maximum number of other users a key may be shared with (KY-09)."""
    guarded: Sequence[str] = ()
    """Labels of keys that need approvals (KY-09), in addition to CA keys and trusted keys."""
    periods: Sequence[Period] = ()
    """Maximum ages (KY-07); the first match counts. Default: NIST's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyRecords:
    """Information about keys that a PKCS#11 listing does not contain."""

    now: datetime
    births: KeyOrigins | Doubt = _NOT_ASKED
    reports: Reports | Doubt = _NOT_ASKED
    beyond: Mapping[str, str] = field(default_factory=dict)
    """Rules that do not apply to this token, with the reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Unjudged:
    """Keys that could not be checked against a rule."""

    rule: Rule
    doubt: Doubt
    keys: tuple[Key, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleResult:
    """The result of one rule."""

    rule: Rule
    keys: int
    """Number of keys that the rule applies to."""
    broken: int
    unjudged: int
    beyond: str = ""
    """Why the rule does not apply here."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LintResult:
    """The result of all rules."""

    findings: tuple[Violation, ...]
    """The most severe first."""
    unjudged: tuple[Unjudged, ...]
    rules: tuple[RuleResult, ...]


def lint(keys: Sequence[Key]) -> tuple[Violation, ...]:
    """Violations that a listing alone shows, the most severe first."""
    return _violations(keys, list(_results(keys, {**RULE_CHECKS, "KY-08": label_check(keys)}, LintOptions())))


def judge(keys: Sequence[Key], wanted: LintOptions, beside: KeyRecords) -> LintResult:
    """Check the keys against the selected rules."""
    whole = (
        keys if isinstance(beside.reports, Doubt) else [with_reported_attributes(key, beside.reports) for key in keys]
    )
    looks = {rule: look for rule, look in _applicable_checks(whole, wanted, beside).items() if rule in wanted.rules}
    seen = list(_results(whole, looks, wanted))
    findings = _violations(whole, seen)
    unjudged = tuple(_unjudged(seen))
    classes = Counter(key.identity.object_class for key in whole)
    rules = (
        RuleResult(
            rule=RULES[rule],
            keys=sum(classes[each] for each in looks[rule].classes) if rule in looks else 0,
            broken=sum(finding.rule.rule_id == rule for finding in findings),
            unjudged=sum(len(each.keys) for each in unjudged if each.rule.rule_id == rule),
            beyond=beside.beyond.get(rule, ""),
        )
        for rule in RULES
        if rule in wanted.rules
    )
    return LintResult(findings=findings, unjudged=unjudged, rules=tuple(rules))


def _applicable_checks(keys: Sequence[Key], wanted: LintOptions, beside: KeyRecords) -> dict[str, RuleCheck]:
    """How to check each rule that applies here."""
    every = {
        **RULE_CHECKS,
        "KY-07": age_check(beside.births, keys, wanted.periods, beside.now),
        "KY-08": label_check(keys),
        "KY-09": sharing_check(beside.reports, wanted.few, wanted.guarded),
    }
    return {rule: look for rule, look in every.items() if rule not in beside.beyond}


def _results(keys: Sequence[Key], looks: Mapping[str, RuleCheck], wanted: LintOptions) -> Iterator[_Seen]:
    for key in keys:
        label = text(key.identity.label)
        exempt = any(fnmatchcase(label, pattern) for pattern in wanted.allow)
        for rule, look in looks.items():
            if key.identity.object_class not in look.classes or (exempt and rule in _LEAVING):
                continue
            seen = look.see(key)
            if seen is not None:
                yield RULES[rule], key, seen


def _violations(keys: Sequence[Key], seen: Sequence[_Seen]) -> tuple[Violation, ...]:
    """Violations, the most severe first. A public key is left out if its private key has the same violation.

    `keys` are all that were listed: they decide how exactly a key must be named.
    """
    broken = [(rule, key, each) for rule, key, each in seen if isinstance(each, Broken)]
    told = {(rule.rule_id, key.identity) for rule, key, _ in broken}
    marks = fingerprints_for_uris(keys)
    found = (
        Violation(
            rule=rule,
            key=key,
            saw=each.saw,
            step=each.step,
            fingerprint=marks.get((key.identity, key.material), ""),
        )
        for rule, key, each in broken
        if (rule.rule_id, _private(key)) not in told
    )
    order = {severity: index for index, severity in enumerate(Severity)}
    return tuple(sorted(found, key=lambda each: (order[each.rule.severity], each.rule.rule_id, each.key.identity)))


def _unjudged(seen: Sequence[_Seen]) -> Iterator[Unjudged]:
    """Keys that could not be checked, grouped by reason."""
    same: dict[tuple[str, Doubt], list[Key]] = defaultdict(list)
    for rule, key, doubt in seen:
        if isinstance(doubt, Doubt):
            same[rule.rule_id, doubt].append(key)
    for (rule_id, doubt), alike in sorted(same.items()):
        yield Unjudged(rule=RULES[rule_id], doubt=doubt, keys=tuple(sorted(alike, key=lambda key: key.identity.key_id)))


def _private(key: Key) -> Identity | None:
    """The identity of a public key's private key."""
    if key.identity.object_class is not ObjectClass.PUBLIC:
        return None
    return key.identity._replace(object_class=ObjectClass.PRIVATE)
