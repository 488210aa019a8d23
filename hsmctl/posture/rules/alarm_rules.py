"""Checks of the rules about alarms. One counts only if it can fire and reaches somebody."""

from __future__ import annotations

import operator
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.text_format import some
from hsmctl.posture.rules.aws_commands import arn, aws, json_word, policy_word
from hsmctl.posture.rules.event_pattern import DELETIONS
from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts
from hsmctl.posture.rules.observation import Observation, PostureOutcome, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.records import EventWatch, MetricAlarm, Recipient, Trail
from hsmctl.posture.rules.trail_rules import records
from hsmctl.token.rules.hsm_limits import SESSIONS, limits

_COMPARISONS = {
    "GreaterThanOrEqualToThreshold": operator.ge,
    "GreaterThanThreshold": operator.gt,
    "LessThanThreshold": operator.lt,
    "LessThanOrEqualToThreshold": operator.le,
}
_BEST_FIRST = (PostureOutcome.KEPT, PostureOutcome.NOT_APPLICABLE, PostureOutcome.UNKNOWN, PostureOutcome.BROKEN)


@dataclass(frozen=True, slots=True)
class _Metric:
    """A metric of CloudHSM, with a value at which an alarm must be quiet and one at which it must fire."""

    name: str
    good: int
    bad: int
    threshold: int
    """That of a new alarm."""
    replicated: bool = False
    """Whether all HSMs have the same value."""


def health_alarm(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[Observation]:
    """LG-06."""
    yield _watched(_Metric("HsmUnhealthy", 0, 1, 1), alarms, facts)


def capacity_alarms(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[Observation]:
    """LG-07: the alarms must fire before a limit is reached."""
    most = limits(facts.cluster.hsm_type)
    metrics = (
        _Metric("HsmKeysTokenOccupied", 0, most.keys - 1, most.keys * 4 // 5, replicated=True),
        _Metric("HsmSessionCount", 0, SESSIONS - 1, SESSIONS * 4 // 5),
        _Metric("HsmUsersAvailable", most.users, 0, most.users // 10, replicated=True),
    )
    return (replace(_watched(each, alarms, facts), about=each.name) for each in metrics)


def _watched(metric: _Metric, alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Observation:
    """An alarm for the whole cluster, or one for every HSM."""
    cluster = facts.cluster
    judged = [
        (each.dimensions.get("HsmId", ""), _of_alarm(each, metric, cluster))
        for each in alarms
        if each.metric == metric.name and each.dimensions.get("ClusterId", cluster.cluster_id) == cluster.cluster_id
    ]
    by_hsm = [
        _best(
            (seen for watched, seen in judged if watched in ("", hsm)),
            broken(f"no alarm watches the metric {metric.name}{f' of {hsm}' if judged and hsm else ''}"),
        )
        for hsm in [hsm.hsm_id for hsm in cluster.active_hsms] or [""]
    ]
    found = (min if metric.replicated else max)(by_hsm, key=_rank)
    if found.outcome is PostureOutcome.KEPT:
        names = dict.fromkeys(each.about for each in by_hsm if each.outcome is PostureOutcome.KEPT)
        return kept(f"{some(list(names))} reports {metric.name}")
    if found.outcome is PostureOutcome.BROKEN:
        return replace(found, fix=_new_alarm(metric, alarms, facts))
    return found


def _of_alarm(alarm: MetricAlarm, metric: _Metric, cluster: Cluster) -> Observation:
    name = f"alarm {alarm.name}"
    names = set(alarm.dimensions)
    told = replace(_told(name, alarm.recipients), about=alarm.name)
    if not alarm.statistic or alarm.operator not in _COMPARISONS:
        review = unknown(f"{name} uses an expression or a percentile: review whether it can fire", alarm.name)
        return told if told.outcome is PostureOutcome.BROKEN else review
    if names not in ({"ClusterId"}, {"ClusterId", "HsmId"}) and alarm.dimensions != {"Region": cluster.region}:
        given = ", ".join(f"{key}={value}" for key, value in alarm.dimensions.items()) or "no dimension"
        return broken(f"{name} can never fire: CloudHSM publishes no {metric.name} with {given}", alarm.name)
    if alarm.unit not in ("", "None", "Count"):
        return broken(f"{name} can never fire: {metric.name} has no data in {alarm.unit}", alarm.name)
    hsms = 1 if "HsmId" in names else len(cluster.active_hsms) or 1
    bad = [metric.bad, *[metric.bad if metric.replicated else metric.good] * (hsms - 1)]
    minutes = max(1, alarm.period // 60)
    if not fires(alarm, bad * minutes):
        return broken(f"{name} does not fire when {metric.name} of an HSM is {metric.bad:,}", alarm.name)
    if fires(alarm, [metric.good] * hsms * minutes):
        return broken(f"{name} also fires when {metric.name} is {metric.good:,}", alarm.name)
    return told


def fires(alarm: MetricAlarm, values: Sequence[float]) -> bool:
    """Whether these values of one period breach the alarm's threshold."""
    total = sum(values)
    count = len(values)
    known = {"Maximum": max(values), "Minimum": min(values), "Sum": total, "Average": total / count}
    value = {**known, "SampleCount": count}.get(alarm.statistic)
    compare = _COMPARISONS.get(alarm.operator)
    return value is not None and compare is not None and compare(value, alarm.threshold)


def _told(name: str, recipients: Sequence[Recipient]) -> Observation:
    def judged(to: Recipient) -> Observation:
        if to.problem:
            return broken(f"{name} notifies nobody: {to.arn} {to.problem}")
        if to.owner:
            return not_applicable(f"{name} notifies {to.arn}, whose subscribers are visible only to account {to.owner}")
        if to.unread:
            return unknown(f"{name} notifies {to.arn}: {to.unread}", fix=Command("iam policy", "auditor", cluster=None))
        return kept(f"{name} notifies {to.arn}")

    return _best(map(judged, recipients), broken(f"{name} notifies nobody"))


def _rank(seen: Observation) -> int:
    return _BEST_FIRST.index(seen.outcome)


def _best(found: Iterable[Observation], otherwise: Observation) -> Observation:
    return min(found, key=_rank, default=otherwise)


def _new_alarm(metric: _Metric, alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> str:
    """The commands for an alarm that notifies the topic of another alarm, or a new one."""
    cluster = facts.cluster
    working = (to.arn for each in alarms for to in each.recipients if to == Recipient(arn=to.arn) and ":sns:" in to.arn)
    topic = next(working, "")
    first = list[str]()
    if not topic:
        topic, first = _new_topic("cloudhsm-alarms", cluster.region, facts.account)
    statistic, side = ("Maximum", "Greater") if metric.bad > metric.good else ("Minimum", "Less")
    return aws(
        cluster.region,
        *first,
        f"cloudwatch put-metric-alarm --alarm-name {cluster.cluster_id}-{metric.name} --namespace AWS/CloudHSM "
        f"--metric-name {metric.name} --dimensions Name=ClusterId,Value={cluster.cluster_id} --statistic {statistic} "
        f"--period 300 --evaluation-periods 1 --threshold {metric.threshold} "
        f"--comparison-operator {side}ThanOrEqualToThreshold --alarm-actions {topic}",
    )


def _new_topic(name: str, region: str, account: str) -> tuple[str, list[str]]:
    topic = arn("sns", region, account, name)
    subscribe = f"sns subscribe --topic-arn {topic} --protocol email --notification-endpoint EMAIL"
    return topic, [f"sns create-topic --name {name}", subscribe]


def deletions_watched(watches: Sequence[EventWatch], facts: AccountFacts) -> Iterator[Observation]:
    """LG-08: both EventBridge and metric filters get their events from a trail."""
    if isinstance(facts.trails, Failed) and watches:
        yield unknown(str(facts.trails.error), fix=facts.trails.error.hint)
        return
    trails = facts.trails.value if isinstance(facts.trails, Ok) else ()
    judged = [(each.operations, _of_watch(each, trails, facts)) for each in watches]
    by_result: dict[Observation, list[str]] = {}
    for name in sorted(DELETIONS):
        none = broken("no EventBridge rule or metric filter of this account matches")
        by_result.setdefault(_best((seen for names, seen in judged if name in names), none), []).append(name)
    for seen, names in by_result.items():
        fix = seen.fix or (_new_rule(facts) if seen.outcome is PostureOutcome.BROKEN else "")
        yield replace(seen, says=f"{', '.join(names)}: {seen.says}", fix=fix)


def _of_watch(watch: EventWatch, trails: Sequence[Trail], facts: AccountFacts) -> Observation:
    name = f"{'metric filter' if watch.log_group else 'rule'} {watch.name}"
    if watch.log_group:
        group = arn("logs", facts.region, facts.account, f"log-group:{watch.log_group}")
        trails = [each for each in trails if each.log_group.removesuffix(":*") == group]
        if not trails:
            return broken(f"{name} is on log group {watch.log_group}, to which no trail delivers")
        if not watch.recipients:
            return broken(f"{name} has no alarm that fires on a single deletion and sends a notification")
    told = _told(name, watch.recipients)
    if told.outcome is PostureOutcome.BROKEN or any(map(records, trails)):
        return told
    if unread := next((each for each in trails if each.unread), None):
        says = f"{name} needs trail {unread.name} of account {unread.owner}, whose status could not be read"
        if unread.owner == facts.account:
            return unknown(says)
        return not_applicable(says)
    return broken(
        f"{name} gets no events: no trail records {facts.region}",
        fix=Command("posture check", cluster=SAME_CLUSTER, options={"--rule": "LG-01"}),
    )


def _new_rule(facts: AccountFacts) -> str:
    name = "cloudhsm-deletions"
    topic, first = _new_topic(name, facts.region, facts.account)
    policy = policy_word({"Principal": {"Service": "events.amazonaws.com"}, "Action": "sns:Publish", "Resource": topic})
    pattern = json_word({"source": ["aws.cloudhsm"], "detail": {"eventName": sorted(DELETIONS)}})
    return aws(
        facts.region,
        *first,
        f"sns set-topic-attributes --topic-arn {topic} --attribute-name Policy --attribute-value {policy}",
        f"events put-rule --name {name} --event-pattern {pattern} --state ENABLED",
        f"events put-targets --rule {name} --targets Id={name},Arn={topic}",
    )
