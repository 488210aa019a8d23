"""Collects the posture rules, and judges a cluster or the account by them.

`posture.py` asks `needed_facts` what to read, and passes the facts to `judge_cluster` and `judge_account`. Each rule's
function yields findings. This module applies the waivers and sorts the results. A fact that could not be read makes its
rules unknown, and never passed.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from hsmctl.base.command import SAME_CLUSTER, Command, for_cluster
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.waiver import Waiver, unknown_rule_warnings
from hsmctl.key.rules.key_age import UNKNOWN_AGE
from hsmctl.posture.rules import (
    alarm_rules,
    backup_rules,
    cluster_rules,
    iam_rules,
    log_rules,
    network_rules,
    trail_rules,
    user_rules,
)
from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts
from hsmctl.posture.rules.key_rules import KEY_RULES
from hsmctl.posture.rules.observation import (
    OPEN_OUTCOMES,
    PostureFinding,
    PostureOutcome,
    not_applicable,
    unknown,
    with_waiver,
)
from hsmctl.posture.rules.rule import PostureRule, RuleGroup
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport

_RULE_MODULES = (alarm_rules, backup_rules, cluster_rules, iam_rules, log_rules, network_rules, trail_rules, user_rules)
_READ_FROM_HSMS = ("policies", "network", "keys")
"""The facts that a parked cluster does not have, because its HSMs were removed on purpose."""


def declared_rules() -> list[PostureRule]:
    """Return every rule in the order in which rules are listed: by chapter and id, and the rules about keys last."""
    rules = [value for module in _RULE_MODULES for value in vars(module).values() if isinstance(value, PostureRule)]
    groups = list(RuleGroup)
    rules.sort(key=lambda rule: (groups.index(rule.group), rule.listed_after or rule.rule_id, rule.rule_id))
    return [*rules, *KEY_RULES.values()]


EVERY_RULE: Mapping[str, PostureRule] = {rule.rule_id: rule for rule in declared_rules()}


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureResult:
    """The result of one rule for a cluster or the account."""

    rule: PostureRule
    scope: str
    """The cluster's or the account's id."""
    observations: tuple[PostureFinding, ...]
    """The rule's findings, the most urgent first. There is at least one."""

    @property
    def outcome(self) -> PostureOutcome:
        """Return the most urgent outcome among the findings."""
        return self.observations[0].outcome

    @property
    def is_unchecked(self) -> bool:
        """Return whether the rule does not apply only because the operator has left out what it is about."""
        return self.observations[0].is_unchecked

    @property
    def severity(self) -> RuleSeverity:
        """Return the rule's severity, but at most medium if all findings that decide the outcome are mild."""
        is_mild = all(finding.mild for finding in self.observations if finding.outcome is self.outcome)
        if is_mild and self.rule.severity is not RuleSeverity.LOW:
            return RuleSeverity.MEDIUM
        return self.rule.severity


def judge_cluster(
    facts: ClusterFacts, waivers: Sequence[Waiver] = (), only: Sequence[str] = ()
) -> tuple[PostureResult, ...]:
    """Return the results of the rules about a cluster, worst first; `only` has the ids to judge, by default all."""
    rules = (rule for rule in _selected_rules(only) if not rule.is_about_account)
    return worst_first(_judge_rule(rule, facts, facts.cluster.cluster_id, waivers) for rule in rules)


def judge_account(
    facts: AccountFacts, waivers: Sequence[Waiver] = (), only: Sequence[str] = ()
) -> tuple[PostureResult, ...]:
    """Return the results of the rules about the account, worst first; `only` has the ids to judge, by default all."""
    rules = (rule for rule in _selected_rules(only) if rule.is_about_account)
    return worst_first(_judge_rule(rule, facts, facts.account, waivers) for rule in rules)


def waiver_warnings(
    waivers: Sequence[Waiver],
    results: Sequence[PostureResult],
    cluster_names: Mapping[str, str],
    *,
    has_all_clusters: bool,
) -> tuple[str, ...]:
    """Return a warning for each waiver that names no rule, or that matches no finding.

    A waiver names a rule and, in `about`, what it accepts: a pattern for the subject of a finding, or a cluster or
    account by id. Except for the rules about keys, a cluster's name works too. `UNKNOWN_AGE`, the word that accepts
    keys of unknown age, always counts as a match, and so does a finding that carries the waiver's reason and date
    (`terms`).

    Args:
        cluster_names: The name of each checked cluster, by its id.
        has_all_clusters: Whether all clusters were checked. If not, the waiver of a rule that passes may be meant for
            another cluster, and gets no warning.
    """
    warnings = unknown_rule_warnings(waivers, EVERY_RULE)
    for waiver in waivers:
        own_results = [result for result in results if waiver.is_for(result.rule.rule_id)]
        findings = [finding for result in own_results for finding in result.observations]
        names = [UNKNOWN_AGE, *(finding.about for finding in findings)]
        scope_names = [result.scope for result in own_results]
        if not waiver.is_for_keys:
            scope_names += [cluster_names.get(result.scope, "") for result in own_results]
        if waiver.covers(names, scope_names) or any(finding.waiver == waiver.terms for finding in findings):
            continue
        if any(has_all_clusters or result.outcome in OPEN_OUTCOMES for result in own_results):
            warnings.append(waiver.unmatched_warning)
    return tuple(warnings)


def needed_facts(only: Sequence[str]) -> frozenset[str]:
    """Return the names of the facts that the rules with these ids need; without ids, those that any rule needs."""
    return frozenset(fact for rule in _selected_rules(only) for fact in (rule.needs, *rule.also_needs))


def worst_first(results: Iterable[PostureResult]) -> tuple[PostureResult, ...]:
    """Sort results by the urgency of their outcome, then by severity, and then in the order of the rules."""
    outcomes = list(PostureOutcome)
    severities = list(RuleSeverity)
    rule_ids = list(EVERY_RULE)

    def rank(result: PostureResult) -> tuple[int, int, int, str]:
        rule_index = rule_ids.index(result.rule.rule_id)
        return outcomes.index(result.outcome), severities.index(result.severity), rule_index, result.scope

    return tuple(sorted(results, key=rank))


def _selected_rules(only: Sequence[str]) -> list[PostureRule]:
    return [rule for rule in EVERY_RULE.values() if not only or rule.rule_id in only]


def _judge_rule(
    rule: PostureRule, facts: ClusterFacts | AccountFacts, scope: str, waivers: Sequence[Waiver]
) -> PostureResult:
    """Return the result of one rule, with waivers and fixes applied; `scope` is the cluster's or the account's id."""
    cluster_id = scope if isinstance(facts, ClusterFacts) else None
    findings = list(_run_rule(rule, facts))
    # The lint has already applied waivers by name to listed keys; only it knows every label.
    if isinstance(facts, ClusterFacts) and not (rule.rule_id in KEY_RULES and isinstance(facts.keys, Ok)):
        names = [finding.about for finding in findings]
        # A waiver that gives the cluster's name gets its id instead, which `with_waiver` matches.
        waivers = [waiver.for_cluster(scope, facts.cluster.name, names) for waiver in waivers]
    findings = [with_waiver(finding, rule.rule_id, [scope], waivers, facts.at) for finding in findings]
    findings = [_with_fix(finding, rule, cluster_id) for finding in findings]
    outcomes = list(PostureOutcome)
    findings.sort(key=lambda finding: outcomes.index(finding.outcome))
    return PostureResult(rule=rule, scope=scope, observations=tuple(findings))


def _run_rule(rule: PostureRule, facts: ClusterFacts | AccountFacts) -> Iterator[PostureFinding]:
    """Yield the findings of the rule's function, or one that says why the function could not judge anything."""
    fact: Outcome[Any] | Any = getattr(facts, rule.needs)
    if rule.needs in _READ_FROM_HSMS and isinstance(facts, ClusterFacts) and facts.is_parked:
        yield not_applicable("the cluster is parked")
    elif isinstance(fact, Failed):
        yield unknown(str(fact.error), fix=fact.error.hint)
    else:
        value = fact.value if isinstance(fact, Ok) else fact
        findings = tuple(rule.judge(value, facts))
        passes = {finding.outcome for finding in findings} == {PostureOutcome.KEPT}
        if passes and isinstance(value, CoverageReport) and not value.evidence.reaches_all:
            says = f"{value.evidence.host} was not seen to be connected to every HSM"
            findings = (unknown(says, fix=Command("sync check", cluster=SAME_CLUSTER)),)
        yield from findings or (not_applicable("the cluster has no active HSMs"),)


def _with_fix(finding: PostureFinding, rule: PostureRule, cluster_id: str | None) -> PostureFinding:
    """Give a failed finding the rule's fix if it has none, and put the cluster's id into the fix's commands."""
    fix = finding.fix
    if not fix and finding.outcome is PostureOutcome.BROKEN:
        fix = rule.fix
    return replace(finding, fix=for_cluster(fix, cluster_id))
