"""The rules for keys, judged by `hsmctl key lint`, as rules of the posture check."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.findings import Severity
from hsmctl.base.text_format import counted
from hsmctl.key.rules.lint import LintResult
from hsmctl.key.rules.lint_rules import RULES, Violation
from hsmctl.posture.rules.facts import ClusterFacts
from hsmctl.posture.rules.observation import Observation, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.rule import PostureRule
from hsmctl.token.rules.key import text

_NAMED = 5
KEY_RULES: Mapping[str, PostureRule] = {
    rule.rule_id: PostureRule(
        rule_id=rule.rule_id,
        severity=Severity(rule.severity),
        says=rule.says,
        why=rule.why,
        fix=Command("key lint", cluster=SAME_CLUSTER, options={"--rule": rule.rule_id}),
        basis=rule.basis,
    )
    for rule in RULES.values()
}


def of_keys(rule_id: str, found: LintResult, _: ClusterFacts) -> Iterator[Observation]:
    """What `key lint` found about one rule, one observation for each kind of violation."""
    result = next(each for each in found.rules if each.rule.rule_id == rule_id)
    if result.beyond:
        yield not_applicable(result.beyond)
        return
    scope = found.scope
    has_several_users = scope is not None and len(scope.listed_by) > 1
    alike: dict[tuple[str, str], list[Violation]] = defaultdict(list)
    for violation in found.findings:
        if violation.rule.rule_id == rule_id:
            alike[violation.saw, violation.key.owner if has_several_users else ""].append(violation)
    for (saw, owner), violations in alike.items():
        labels = sorted(text(each.key.identity.label) or each.key.identity.key_id.hex() for each in violations)
        names = ", ".join(labels[:_NAMED])
        if len(labels) > _NAMED:
            names += f" and {len(labels) - _NAMED} more"
        if owner:
            names += f" of {owner}"
        yield broken(f"{names}: {saw}", about=labels[0] if len(labels) == 1 else "")
    for each in found.unjudged:
        if each.rule.rule_id == rule_id:
            yield unknown(f"{len(each.keys)} keys could not be checked: {each.doubt.why}", fix=each.doubt.fix)
    if found.gap:
        unlisted_users = scope.unlisted_users if scope else ()
        yield unknown(found.gap.why, about=unlisted_users[0] if len(unlisted_users) == 1 else "", fix=found.gap.fix)
    elif not alike and not result.unjudged:
        says = f"it applies to {counted(result.keys, 'key')}"
        yield kept(f"{says}. {scope.line}".removesuffix(".") if scope else says)
