"""Judges every rule by the facts; a fact that could not be read makes its rules unknown, never passed."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from hsmctl.base.command import for_cluster
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import Severity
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
from hsmctl.posture.rules.access_catalogue import ACCESS_RULES
from hsmctl.posture.rules.account_catalogue import ACCOUNT_RULES
from hsmctl.posture.rules.cluster_catalogue import CLUSTER_RULES
from hsmctl.posture.rules.facts import KEY_COVERAGE, AccountFacts, ClusterFacts
from hsmctl.posture.rules.iam_catalogue import IAM_RULES
from hsmctl.posture.rules.key_rules import KEY_RULES, key_observations
from hsmctl.posture.rules.observation import (
    OPEN_OUTCOMES,
    Observation,
    PostureOutcome,
    kept,
    not_applicable,
    unknown,
    with_waiver,
)
from hsmctl.posture.rules.rule import PostureRule
from hsmctl.status.rules.problem import StatusTopic

EVERY_RULE: Mapping[str, PostureRule] = {
    **{rule.rule_id: rule for rule in (*CLUSTER_RULES, *ACCESS_RULES, *IAM_RULES, *ACCOUNT_RULES)},
    **KEY_RULES,
}
_READ_FROM_HSMS = ("policies", "network", "keys")
"""The facts that a cluster without HSMs does not have."""


@dataclass(frozen=True, slots=True)
class _Check:
    """The fact that a rule needs, and the function that judges it."""

    fact: str
    judge: Callable[[Any, Any], Iterator[Observation]]
    also: tuple[str, ...] = ()
    """Other facts that the function looks at."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureResult:
    """The result of one rule for a cluster or the account."""

    rule: PostureRule
    scope: str
    """The cluster's or the account's id."""
    observations: tuple[Observation, ...]
    """The ones that need attention first."""

    @property
    def outcome(self) -> PostureOutcome:
        """Return the outcome that needs attention first."""
        return self.observations[0].outcome

    @property
    def severity(self) -> Severity:
        """Return the rule's severity, or medium if everything that was found is mild."""
        found = [each for each in self.observations if each.outcome is self.outcome]
        mild = all(each.mild for each in found) and self.rule.severity is not Severity.LOW
        return Severity.MEDIUM if mild else self.rule.severity


def _status(*topics: StatusTopic, quiet: Observation) -> _Check:
    return _Check("status", cluster_rules.from_status(*topics, quiet=quiet))


_CLUSTER: Mapping[str, _Check] = {
    "AV-01": _status(StatusTopic.STATE, StatusTopic.HSM, quiet=kept("the cluster is in a normal state")),
    "AV-02": _Check("status", cluster_rules.zones),
    "AV-03": _Check("policies", cluster_rules.drift, also=(KEY_COVERAGE,)),
    "AV-04": _Check("status", cluster_rules.capacity),
    "AV-05": _status(StatusTopic.KMS, quiet=not_applicable("no KMS key store uses the cluster")),
    "AV-06": _status(StatusTopic.REACH, quiet=not_applicable("no client of the context has a source in AWS")),
    "AV-07": _status(StatusTopic.OPERATION, StatusTopic.HOLD, quiet=kept("no open operations or holds")),
    "AV-08": _Check("cluster", cluster_rules.zone_loss),
    "AV-09": _Check("clients", cluster_rules.client_hosts),
    "AV-10": _Check("cluster", cluster_rules.initialized),
    "AV-11": _Check("cluster", cluster_rules.tags),
    "BK-01": _status(
        StatusTopic.BACKUP, quiet=not_applicable("AWS takes no backups while the cluster is in this state")
    ),
    "BK-02": _Check("cluster", backup_rules.retention),
    "BK-03": _Check("copies", backup_rules.copies, also=("backups",)),
    "BK-04": _Check("sharing", backup_rules.sharing),
    "BK-05": _Check("backups", backup_rules.deleted_early),
    "BK-06": _Check("backups", backup_rules.retained),
    "BK-07": _Check("copies", backup_rules.old_copies),
    "NW-01": _Check("network", network_rules.exposure),
    "NW-02": _Check("network", network_rules.internet_routes, also=("subnets",)),
    "NW-03": _Check("network", network_rules.own_rules),
    "NW-04": _Check("network", network_rules.other_rules),
    "NW-05": _Check("flow_logs", network_rules.flow_logs, also=("subnets",)),
    "NW-06": _Check("api_endpoints", network_rules.api_endpoint, also=("subnets",)),
    "NW-07": _Check("subnets", network_rules.subnets),
    "CR-01": _Check("status", cluster_rules.certificates, also=("weak_hash",)),
    "CR-02": _status(StatusTopic.TYPE, quiet=kept("AWS supports this type, and no migration is pending")),
    "CR-03": _Check("cluster", cluster_rules.fips),
    "CR-04": _Check("cluster", cluster_rules.customer_ca, also=("customer_ca",)),
    "CR-05": _Check("policies", user_rules.client_certificates),
    "US-01": _Check("policies", user_rules.admins),
    "US-02": _Check("policies", user_rules.quorum),
    "US-03": _Check("policies", user_rules.spare_approver),
    "US-04": _Check("policies", user_rules.second_factor),
    "US-05": _Check("policies", user_rules.locked),
    "US-06": _Check("policies", user_rules.crypto_users),
    **{rule_id: _Check("keys", partial(key_observations, rule_id)) for rule_id in KEY_RULES},
    "LG-04": _Check("audit_log", log_rules.audit_streams),
    "LG-05": _Check("audit_log", log_rules.audit_kept),
    "LG-06": _Check("alarms", alarm_rules.health_alarm),
    "LG-07": _Check("alarms", alarm_rules.capacity_alarms),
    "LG-09": _Check("audit_entries", log_rules.audit_events),
}
_ACCOUNT: Mapping[str, _Check] = {
    "IA-01": _Check("root", iam_rules.root_user),
    "IA-02": _Check("users", iam_rules.console_mfa, also=("principals",)),
    "IA-03": _Check("users", iam_rules.key_age),
    "IA-04": _Check("principals", iam_rules.destroying, also=("users",)),
    "IA-05": _Check("principals", iam_rules.opening, also=("users",)),
    "IA-06": _Check("principals", iam_rules.reading_secrets, also=("users",)),
    "IA-07": _Check("host_roles", iam_rules.host_roles, also=("principals",)),
    "IA-08": _Check("principals", iam_rules.changing, also=("users",)),
    "IA-09": _Check("principals", iam_rules.separate_duties, also=("users",)),
    "IA-10": _Check("users", iam_rules.roles_instead_of_keys, also=("principals",)),
    "LG-01": _Check("trails", trail_rules.recording),
    "LG-02": _Check("trails", trail_rules.validated),
    "LG-03": _Check("trails", trail_rules.trail_kept),
    "LG-08": _Check("watches", alarm_rules.deletions_watched, also=("trails",)),
    "LG-10": _Check("trails", trail_rules.encrypted),
}


def judge_cluster(
    facts: ClusterFacts, waivers: Sequence[Waiver] = (), only: Sequence[str] = ()
) -> tuple[PostureResult, ...]:
    """Return the results of the rules about a cluster, worst first; `only` names the rules wanted, by default all."""
    return _judge_rules(_CLUSTER, facts, facts.cluster.cluster_id, waivers, only)


def judge_account(
    facts: AccountFacts, waivers: Sequence[Waiver] = (), only: Sequence[str] = ()
) -> tuple[PostureResult, ...]:
    """Return the results of the rules about the account, worst first."""
    return _judge_rules(_ACCOUNT, facts, facts.account, waivers, only)


def waiver_warnings(
    waivers: Sequence[Waiver],
    results: Sequence[PostureResult],
    cluster_names: Mapping[str, str],
    *,
    has_all_clusters: bool,
) -> tuple[str, ...]:
    """Name the waivers that match nothing; `cluster_names` are by id.

    If only some clusters were checked, the waiver of a rule that passes may be meant for another.
    """
    warnings = unknown_rule_warnings(waivers, EVERY_RULE)
    for waiver in waivers:
        own_results = [result for result in results if waiver.is_for(result.rule.rule_id)]
        observations = [observation for result in own_results for observation in result.observations]
        names = [UNKNOWN_AGE, *(observation.about for observation in observations)]
        places = [result.scope for result in own_results]
        if not waiver.is_for_keys:
            places += [cluster_names.get(result.scope, "") for result in own_results]
        if waiver.covers(names, places) or any(observation.waiver == waiver.terms for observation in observations):
            continue
        if any(has_all_clusters or result.outcome in OPEN_OUTCOMES for result in own_results):
            warnings.append(waiver.unmatched_warning)
    return tuple(warnings)


def needed_facts(only: Sequence[str]) -> frozenset[str]:
    """Return the facts that these rules need; all if none is named."""
    checks = {**_CLUSTER, **_ACCOUNT}
    return frozenset(fact for rule_id in only or checks for fact in (checks[rule_id].fact, *checks[rule_id].also))


def worst_first(results: Iterable[PostureResult]) -> tuple[PostureResult, ...]:
    """Sort results: broken rules before unknown ones, and the most severe first."""
    outcomes, severities = list(PostureOutcome), list(Severity)
    order = list(EVERY_RULE)
    return tuple(
        sorted(
            results,
            key=lambda each: (
                outcomes.index(each.outcome),
                severities.index(each.severity),
                order.index(each.rule.rule_id),
                each.scope,
            ),
        )
    )


def _judge_rules(
    checks: Mapping[str, _Check],
    facts: ClusterFacts | AccountFacts,
    scope: str,
    waivers: Sequence[Waiver],
    only: Sequence[str],
) -> tuple[PostureResult, ...]:
    cluster_id = scope if isinstance(facts, ClusterFacts) else None
    results = []
    for rule_id, check in checks.items():
        if only and rule_id not in only:
            continue
        rule = EVERY_RULE[rule_id]
        observations = tuple(_run_check(check, facts))
        own_waivers = waivers
        # The lint has already applied waivers by name to listed keys; only it knows every label.
        if isinstance(facts, ClusterFacts) and not (rule_id in KEY_RULES and isinstance(facts.keys, Ok)):
            subjects = [observation.about for observation in observations]
            own_waivers = [waiver.for_cluster(scope, facts.cluster.name, subjects) for waiver in waivers]
        seen = tuple(
            _with_fix(with_waiver(observation, rule_id, [scope], own_waivers, facts.at), rule, cluster_id)
            for observation in observations
        )
        order = list(PostureOutcome)
        ranked = tuple(sorted(seen, key=lambda observation: order.index(observation.outcome)))
        results.append(PostureResult(rule=rule, scope=scope, observations=ranked))
    return worst_first(results)


def _run_check(check: _Check, facts: ClusterFacts | AccountFacts) -> Iterator[Observation]:
    """Run a rule's check; a fact that could not be read gives an unknown observation with the reason."""
    fact: Outcome[Any] | Any = getattr(facts, check.fact)
    if check.fact in _READ_FROM_HSMS and isinstance(facts, ClusterFacts) and facts.is_parked:
        yield not_applicable("the cluster is parked")
    elif isinstance(fact, Failed):
        yield unknown(str(fact.error), fix=fact.error.hint)
    else:
        seen = tuple(check.judge(fact.value if isinstance(fact, Ok) else fact, facts))
        yield from seen or (not_applicable("the cluster has no active HSMs"),)


def _with_fix(observation: Observation, rule: PostureRule, cluster_id: str | None) -> Observation:
    """Give a broken observation the rule's own fix if it has none, so that there is always a next command."""
    fix = observation.fix
    if not fix and observation.outcome is PostureOutcome.BROKEN:
        fix = rule.fix
    return replace(observation, fix=for_cluster(fix, cluster_id))
