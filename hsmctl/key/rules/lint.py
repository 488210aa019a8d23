"""Runs the rules of `key lint` on a list of keys, and collects the results.

A key is *unjudged* if data for a rule is missing. A *gap* means that some keys could not be listed at all. A rule with
unjudged keys or a gap never counts as passed. Nor does one that had no key to examine while others were unseen.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from fnmatch import fnmatchcase
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import list_names
from hsmctl.base.waiver import Waiver
from hsmctl.key.rules.attribute_checks import RULE_CHECKS, SECRET_CLASSES, RuleCheck, ca_origin_check, label_check
from hsmctl.key.rules.ca_keys import find_ca_keys
from hsmctl.key.rules.key_age import KeyOrigins, Period, age_check
from hsmctl.key.rules.lint_rules import RULES, Broken, Doubt, Rule, Violation
from hsmctl.key.rules.sharing import FEW, Reports, sharing_check, users_of, with_reported_attributes
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.key import Identity, Key, ObjectClass, text
from hsmctl.token.rules.key_name import ambiguous_labels
from hsmctl.token.rules.pkcs11_uri import fingerprints_for_uris

_EXTRACTION_RULES = ("KY-01", "KY-03")
type _Outcome = tuple[Rule, Key, Broken | Doubt]
_NOT_SELECTED_DOUBT = Doubt("the rule was not selected", Command("key lint", cluster=SAME_CLUSTER))


@dataclass(frozen=True, slots=True, kw_only=True)
class LintOptions:
    """Which rules to check, and their settings."""

    rules: Sequence[str] = tuple(RULES)
    allow: Sequence[str] = ()
    """Labels of keys that may be extractable (KY-01, KY-03), with `*` and `?`."""
    few: int = FEW
    """Maximum number of other users a key may be shared with (KY-09)."""
    guarded: Sequence[str] = ()
    """Labels of keys that need approvals (KY-09), in addition to CA keys."""
    periods: Sequence[Period] = ()
    """Maximum ages (KY-07); the first match counts. Default: NIST's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyRecords:
    """Information about keys that a PKCS#11 listing does not contain."""

    now: datetime
    births: KeyOrigins | Doubt = _NOT_SELECTED_DOUBT
    """When the keys were created or first seen, or why that is unknown."""
    cluster_created: datetime | None = None
    """When the cluster was created, if it began without keys."""
    reports: Reports | Doubt = _NOT_SELECTED_DOUBT
    """What cloudhsm-cli reports about the keys, or why it could not be asked."""
    beyond: Mapping[str, str] = field(default_factory=dict)
    """Rules that do not apply to this token, with the reason."""
    user: str = ""
    """The crypto user who sees the keys whose owner is unknown."""
    gap: Doubt | None = None
    """Which keys were not listed."""
    lacks_certificates: bool = False
    """Whether only cloudhsm-cli listed the keys, which shows no certificates."""
    scope: KeyScope | None = None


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
    broken: int = 0
    """The number of violations."""
    unjudged: int = 0
    gap: Doubt | None = None
    """Which keys were not listed; if set, the rule cannot pass."""
    beyond: str = ""
    """Why the rule does not apply here."""
    is_unchecked: bool = False
    """Whether that is because only keys that the operator has left out could concern it."""
    note: str = ""
    """What the rule is about, but did not find or could not look for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WaivedKeys:
    """A violation, or a reason why keys could not be checked, that a waiver accepts."""

    rule_id: str
    says: str
    names: tuple[str, ...]
    """The keys, or the user whose keys were not listed."""
    waiver: Waiver

    def __str__(self) -> str:
        return f"{list_names(self.names)}: {self.says}" if self.names else self.says


@dataclass(frozen=True, slots=True, kw_only=True)
class LintResult:
    """The result of all rules."""

    findings: tuple[Violation, ...]
    """The most severe first."""
    unjudged: tuple[Unjudged, ...]
    rules: tuple[RuleResult, ...]
    waived: tuple[WaivedKeys, ...] = ()
    waiver_warnings: tuple[str, ...] = ()
    """Which waivers have expired or match nothing."""
    scope: KeyScope | None = None
    """Whose keys were listed; None for a token that is no cluster."""


def judge(keys: Sequence[Key], options: LintOptions, records: KeyRecords) -> LintResult:
    """Check the keys against the selected rules.

    Every rule that applies gets `records.gap`, since keys that were not listed could violate any rule.
    """
    if not isinstance(records.reports, Doubt):
        keys = [with_reported_attributes(key, records.reports) for key in keys]
    has_secret_keys = any(key.identity.object_class in SECRET_CLASSES for key in keys)
    scope = records.scope
    if scope and not (scope.is_enough or has_secret_keys or records.gap):  # the operator chose a user without keys
        why = f"The chosen user has no private or secret key. {scope.uncovered_sentence()}"
        records = replace(records, gap=Doubt(why, Command("key lint", cluster=SAME_CLUSTER)))
    ca_keys = find_ca_keys(keys)
    checks = {
        rule: check
        for rule, check in _applicable_checks(keys, ca_keys, options, records).items()
        if rule in options.rules
    }
    outcomes = list(_run_checks(keys, checks, options))
    findings = _violations(keys, outcomes)
    unjudged = tuple(_unjudged_keys(outcomes))
    class_counts = Counter(key.identity.object_class for key in keys)
    key_counts = {
        rule: sum(class_counts[object_class] for object_class in check.classes) for rule, check in checks.items()
    }
    key_counts["KY-02"] = len(ca_keys)
    notes = _nothing_to_judge(keys, ca_keys, records)
    beyond = dict(records.beyond)
    if not (ca_keys or records.gap):
        beyond["KY-02"] = notes["KY-02"]
    unchecked = set()
    if scope and not (scope.complete or records.gap):
        unchecked = {rule for rule in checks if not key_counts[rule] and not (rule == "KY-02" and has_secret_keys)}
        owners = list_names(scope.unlisted_users) or "other crypto users"
        beyond |= dict.fromkeys(unchecked, f"no key to check was seen, and the keys of {owners} were not listed")
    rules = (
        RuleResult(
            rule=RULES[rule],
            keys=key_counts.get(rule, 0),
            gap=None if rule in records.beyond else records.gap,
            beyond=beyond.get(rule, ""),
            is_unchecked=rule in unchecked,
            note="" if rule in beyond else notes.get(rule, ""),
        )
        for rule in RULES
        if rule in options.rules
    )
    counted_rules = tuple(with_counts(result, findings, unjudged) for result in rules)
    return LintResult(findings=findings, unjudged=unjudged, rules=counted_rules, scope=records.scope)


def _nothing_to_judge(keys: Sequence[Key], ca_keys: frozenset[Key], records: KeyRecords) -> dict[str, str]:
    """Return a sentence for each rule that is about a kind of key of which none was recognized."""
    notes = {}
    if records.lacks_certificates:
        notes["KY-02"] = "stored certificates were not read, so CA keys were recognized only by their labels"
    elif not ca_keys:
        notes["KY-02"] = "no CA key was recognized by its label or a stored CA certificate"
    if notes:
        notes["KY-09"] = notes["KY-02"]
    for rule, attribute in (("KY-03", "extractable"), ("KY-04", "trusted")):
        judged = (key for key in keys if key.identity.object_class in RULE_CHECKS[rule].classes)
        if not any(attribute in key.attributes or attribute in key.unknown for key in judged):
            is_whole = records.scope is None or records.scope.complete
            notes[rule] = f"no key is {attribute}" if is_whole else f"no listed key is {attribute}"
    return notes


def with_counts(result: RuleResult, findings: Sequence[Violation], unjudged: Sequence[Unjudged]) -> RuleResult:
    """Return the result of a rule with its number of violations and of keys that could not be checked."""
    return replace(
        result,
        broken=sum(finding.rule is result.rule for finding in findings),
        unjudged=sum(len(group.keys) for group in unjudged if group.rule is result.rule),
    )


def _applicable_checks(
    keys: Sequence[Key], ca_keys: frozenset[Key], options: LintOptions, records: KeyRecords
) -> dict[str, RuleCheck]:
    """Return the check of each rule that applies to this token, by rule id."""
    checks = {
        **RULE_CHECKS,
        "KY-02": ca_origin_check(ca_keys),
        "KY-07": age_check(records.births, keys, options.periods, records.now, records.cluster_created),
        "KY-08": label_check(keys, partial(users_of, reports=records.reports, user=records.user)),
        "KY-09": sharing_check(records.reports, options.few, options.guarded, ca_keys),
    }
    return {rule: check for rule, check in checks.items() if rule not in records.beyond}


def _run_checks(keys: Sequence[Key], checks: Mapping[str, RuleCheck], options: LintOptions) -> Iterator[_Outcome]:
    """Yield each violation and doubt with its rule and key. Keys named by --allow skip the extraction rules."""
    for key in keys:
        label = text(key.identity.label)
        exempt = any(fnmatchcase(label, pattern) for pattern in options.allow)
        for rule, check in checks.items():
            if key.identity.object_class not in check.classes or (exempt and rule in _EXTRACTION_RULES):
                continue
            outcome = check.result_of(key)
            if outcome is not None:
                yield RULES[rule], key, outcome


def _violations(keys: Sequence[Key], outcomes: Sequence[_Outcome]) -> tuple[Violation, ...]:
    """Return the violations, worst first. If both halves of a pair violate a rule, only the private key is reported.

    The halves of a pair have the same id, label and owner.

    Args:
        keys: All listed keys; they decide whether a key's URI needs a fingerprint.
    """
    broken = [(rule, key, outcome) for rule, key, outcome in outcomes if isinstance(outcome, Broken)]
    violated = {(rule.rule_id, key.identity, key.owner) for rule, key, _ in broken}
    fingerprints = fingerprints_for_uris(keys)
    ambiguous = ambiguous_labels(keys)
    violations = (
        Violation(
            rule=rule,
            key=key,
            saw=outcome.saw,
            step=outcome.step,
            stops=outcome.stops or rule.stops,
            surplus_use=outcome.surplus_use,
            is_overshared=outcome.is_overshared,
            shares_id=outcome.shares_id,
            fingerprint=fingerprints.get((key.identity, key.material), ""),
            reference=key.reference if key.identity.label in ambiguous else "",
        )
        for rule, key, outcome in broken
        if (rule.rule_id, _private_identity(key), key.owner) not in violated
    )
    return tuple(sorted(violations, key=_most_severe_first))


def _most_severe_first(violation: Violation) -> tuple[int, str, Identity]:
    rule = violation.rule
    return rule.severity.rank, rule.rule_id, violation.key.identity


def _unjudged_keys(outcomes: Sequence[_Outcome]) -> Iterator[Unjudged]:
    """Yield the keys that could not be checked, grouped by reason."""
    keys_by_reason: dict[tuple[str, Doubt], list[Key]] = defaultdict(list)
    for rule, key, doubt in outcomes:
        if isinstance(doubt, Doubt):
            keys_by_reason[rule.rule_id, doubt].append(key)
    for (rule_id, doubt), keys in sorted(keys_by_reason.items()):
        yield Unjudged(rule=RULES[rule_id], doubt=doubt, keys=tuple(sorted(keys, key=lambda key: key.identity.key_id)))


def _private_identity(key: Key) -> Identity | None:
    """Return the identity that a public key's private key would have; None for any other object."""
    if key.identity.object_class is not ObjectClass.PUBLIC:
        return None
    return key.identity._replace(object_class=ObjectClass.PRIVATE)
