"""The posture rules about keys (KY), which are the rules of `hsmctl key lint`.

These rules are declared in `key/rules/lint_rules.py`.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.key.rules.lint import LintResult
from hsmctl.key.rules.lint_rules import RULES, Violation
from hsmctl.key.rules.lint_waivers import key_name
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import PostureFinding, PostureOutcome, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.rule import PostureRule
from hsmctl.token.rules.key_name import name_with_reference

_MAX_NAMED_KEYS = 5
"""The most keys that one finding names."""


def _key_findings(rule_id: str, lint: LintResult, _: ClusterFacts) -> Iterator[PostureFinding]:
    """Yield what `key lint` found about one rule. Keys with the same violation and owner share one finding.

    A finding's `about` is the name that a waiver can match, so it is set only if the finding concerns one key or one
    user.
    """
    result = next(rule_result for rule_result in lint.rules if rule_result.rule.rule_id == rule_id)
    if result.beyond:
        yield replace(not_applicable(result.beyond), is_unchecked=result.is_unchecked)
        return
    scope = lint.scope
    has_several_users = scope is not None and len(scope.listed_by) > 1
    violations_by_kind: dict[tuple[str, str], list[Violation]] = defaultdict(list)
    for violation in lint.findings:
        if violation.rule.rule_id == rule_id:
            violations_by_kind[violation.saw, violation.key.owner if has_several_users else ""].append(violation)
    for (saw, owner), violations in violations_by_kind.items():
        labels = sorted(name_with_reference(key_name(violation.key), violation.reference) for violation in violations)
        names = join_first_names(labels, _MAX_NAMED_KEYS)
        if owner:
            names += f" of {owner}"
        yield broken(f"{names}: {saw}", about=key_name(violations[0].key) if len(labels) == 1 else "")
    for group in lint.unjudged:
        if group.rule.rule_id == rule_id:
            yield unknown(
                f"{pluralize(len(group.keys), 'key')} could not be checked: {group.doubt.why}", fix=group.doubt.fix
            )
    waived = [keys for keys in lint.waived if keys.rule_id == rule_id]
    for keys in waived:
        about = keys.names[0] if len(keys.names) == 1 else ""
        yield PostureFinding(outcome=PostureOutcome.WAIVED, says=str(keys), about=about, waiver=keys.waiver.terms)
    if result.gap:
        yield unknown(result.gap.why, about=scope.only_missing_user if scope else "", fix=result.gap.fix)
    elif not (violations_by_kind or result.unjudged or waived):
        says = f"it applies to {pluralize(result.keys, 'key')}"
        if result.note:
            says = f"{pluralize(result.keys, 'key')} checked; {result.note}"
        yield kept(f"{says}. {scope.line}".removesuffix(".") if scope else says)


KEY_RULES: Mapping[str, PostureRule] = {
    rule.rule_id: PostureRule(
        rule_id=rule.rule_id,
        severity=RuleSeverity(rule.severity),
        says=rule.says,
        why=rule.why,
        fix=Command("key lint", cluster=SAME_CLUSTER, options={"--rule": rule.rule_id}),
        basis=rule.basis,
        needs="keys",
        judge=partial(_key_findings, rule.rule_id),
    )
    for rule in RULES.values()
}
