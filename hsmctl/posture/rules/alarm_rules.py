"""The posture rules about CloudWatch alarms and notifications of deletions (LG-06, LG-07 and LG-08).

An alarm counts only if it can fire and its notification reaches somebody.
"""

import operator
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from string.templatelib import Template

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.text_format import list_names
from hsmctl.posture.rules.aws_commands import arn, aws, json_argument, policy_argument
from hsmctl.posture.rules.event_pattern import DELETIONS
from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts
from hsmctl.posture.rules.observation import PostureFinding, PostureOutcome, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.records import EventWatch, MetricAlarm, Recipient, Trail
from hsmctl.posture.rules.rule import account_rule, cluster_rule
from hsmctl.posture.rules.trail_rules import is_recording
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
    """A metric of CloudHSM that an alarm should monitor."""

    name: str
    good: int
    """A value at which the alarm must not fire."""
    bad: int
    """A value at which the alarm must fire."""
    threshold: int
    """The threshold of the alarm that the fix creates."""
    replicated: bool = False
    """Whether all HSMs have the same value, so that an alarm on one HSM is enough."""


@cluster_rule(
    "LG-06",
    RuleSeverity.HIGH,
    says="an alarm should report an unhealthy HSM",
    why="nobody notices the loss of an HSM until the last one fails",
    basis="CloudHSM user guide, CloudWatch metrics; NIST SP 800-53 SI-4(5)",
    needs="alarms",
)
def check_health_alarm(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that an alarm reports any unhealthy HSM (LG-06)."""
    yield _judge_metric(_Metric("HsmUnhealthy", 0, 1, 1), alarms, facts)


@cluster_rule(
    "LG-07",
    RuleSeverity.MEDIUM,
    says="alarms should monitor the numbers of keys, sessions and users",
    why="a limit is noticed only when requests fail",
    basis="CloudHSM user guide, best practices for monitoring",
    needs="alarms",
)
def check_capacity_alarms(alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> Iterator[PostureFinding]:
    """Check that alarms fire before the limit of keys, sessions or users is reached (LG-07)."""
    hsm_limits = limits(facts.cluster.hsm_type)
    metrics = (
        _Metric("HsmKeysTokenOccupied", 0, hsm_limits.keys - 1, hsm_limits.keys * 4 // 5, replicated=True),
        _Metric("HsmSessionCount", 0, SESSIONS - 1, SESSIONS * 4 // 5),
        _Metric("HsmUsersAvailable", hsm_limits.users, 0, hsm_limits.users // 10, replicated=True),
    )
    return (replace(_judge_metric(metric, alarms, facts), about=metric.name) for metric in metrics)


def _judge_metric(metric: _Metric, alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> PostureFinding:
    """Return whether alarms monitor the metric, either for the whole cluster or for each HSM, as a finding.

    Each active HSM gets the best finding among the alarms that name it or name no HSM. The worst of these decides, or
    for a replicated metric the best. A finding's `about` is the name of its alarm.
    """
    cluster = facts.cluster
    alarm_findings = [
        (alarm.dimensions.get("HsmId", ""), _judge_alarm(alarm, metric, cluster))
        for alarm in alarms
        if alarm.metric == metric.name and alarm.dimensions.get("ClusterId", cluster.cluster_id) == cluster.cluster_id
    ]
    by_hsm = [
        _best(
            (finding for watched_hsm, finding in alarm_findings if watched_hsm in ("", hsm)),
            broken(f"no alarm watches the metric {metric.name}{f' of {hsm}' if alarm_findings and hsm else ''}"),
        )
        for hsm in [hsm.hsm_id for hsm in cluster.active_hsms] or [""]
    ]
    if metric.replicated:  # the best finding counts, because an alarm on any HSM is enough
        deciding = min(by_hsm, key=_rank)
    else:
        deciding = max(by_hsm, key=_rank)
    if deciding.outcome is PostureOutcome.KEPT:
        names = dict.fromkeys(finding.about for finding in by_hsm if finding.outcome is PostureOutcome.KEPT)
        return kept(f"{list_names(list(names))} reports {metric.name}")
    if deciding.outcome is PostureOutcome.BROKEN:
        return replace(deciding, fix=_create_alarm_commands(metric, alarms, facts))
    return deciding


def _judge_alarm(alarm: MetricAlarm, metric: _Metric, cluster: Cluster) -> PostureFinding:
    """Return whether one alarm fires when it should, only then, and notifies somebody, as a finding.

    The alarm must use dimensions and a unit that CloudHSM publishes. It is then tried on made-up data, with one value
    for each minute and HSM. It must fire if one HSM has the bad value (all of them, for a replicated metric), and must
    not fire if all have the good one.

    An alarm with an expression or a percentile, whose `statistic` is empty, cannot be tried. It is unknown, unless it
    notifies nobody anyway.
    """
    name = f"alarm {alarm.name}"
    dimension_names = set(alarm.dimensions)
    notification = replace(_judge_recipients(name, alarm.recipients), about=alarm.name)
    if not alarm.statistic or alarm.operator not in _COMPARISONS:
        review = unknown(f"{name} uses an expression or a percentile: review whether it can fire", alarm.name)
        return notification if notification.outcome is PostureOutcome.BROKEN else review
    if dimension_names not in ({"ClusterId"}, {"ClusterId", "HsmId"}) and alarm.dimensions != {
        "Region": cluster.region
    }:
        dimensions_text = ", ".join(f"{key}={value}" for key, value in alarm.dimensions.items()) or "no dimension"
        return broken(f"{name} can never fire: CloudHSM publishes no {metric.name} with {dimensions_text}", alarm.name)
    if alarm.unit not in ("", "None", "Count"):
        return broken(f"{name} can never fire: {metric.name} has no data in {alarm.unit}", alarm.name)
    hsm_count = 1 if "HsmId" in dimension_names else len(cluster.active_hsms) or 1
    bad_values = [metric.bad, *[metric.bad if metric.replicated else metric.good] * (hsm_count - 1)]
    minutes = max(1, alarm.period // 60)
    if not fires(alarm, bad_values * minutes):
        return broken(f"{name} does not fire when {metric.name} of an HSM is {metric.bad:,}", alarm.name)
    if fires(alarm, [metric.good] * hsm_count * minutes):
        return broken(f"{name} also fires when {metric.name} is {metric.good:,}", alarm.name)
    return notification


def fires(alarm: MetricAlarm, values: Sequence[float]) -> bool:
    """Return whether these data points of one period breach the alarm's threshold."""
    total = sum(values)
    count = len(values)
    statistics = {"Maximum": max(values), "Minimum": min(values), "Sum": total, "Average": total / count}
    value = {**statistics, "SampleCount": count}.get(alarm.statistic)
    compare = _COMPARISONS.get(alarm.operator)
    return value is not None and compare is not None and compare(value, alarm.threshold)


def _judge_recipients(name: str, recipients: Sequence[Recipient]) -> PostureFinding:
    """Return the best finding about the recipients of an alarm or watch; `name` begins its sentence."""

    def judge_recipient(recipient: Recipient) -> PostureFinding:
        if recipient.problem:
            return broken(f"{name} notifies nobody: {recipient.arn} {recipient.problem}")
        if recipient.owner:
            return not_applicable(
                f"{name} notifies {recipient.arn}, whose subscribers are visible only to account {recipient.owner}"
            )
        if recipient.unread:
            return unknown(
                f"{name} notifies {recipient.arn}: {recipient.unread}",
                fix=recipient.fix,
            )
        return kept(f"{name} notifies {recipient.arn}")

    return _best(map(judge_recipient, recipients), broken(f"{name} notifies nobody"))


def _rank(finding: PostureFinding) -> int:
    return _BEST_FIRST.index(finding.outcome)


def _best(findings: Iterable[PostureFinding], otherwise: PostureFinding) -> PostureFinding:
    return min(findings, key=_rank, default=otherwise)


def _create_alarm_commands(metric: _Metric, alarms: Sequence[MetricAlarm], facts: ClusterFacts) -> str:
    """Return the commands that create an alarm. It notifies a working topic of another alarm, or else a new topic."""
    cluster = facts.cluster
    # A recipient with nothing but its ARN has no problem, was read, and belongs to this account.
    working_topics = (
        recipient.arn
        for alarm in alarms
        for recipient in alarm.recipients
        if recipient == Recipient(arn=recipient.arn) and ":sns:" in recipient.arn
    )
    topic = next(working_topics, "")
    topic_commands = list[Template]()
    if not topic:
        topic, topic_commands = _new_topic("cloudhsm-alarms", cluster.region, facts.account)
    is_bad_when_high = metric.bad > metric.good
    statistic = "Maximum" if is_bad_when_high else "Minimum"
    side = "Greater" if is_bad_when_high else "Less"
    return aws(
        cluster.region,
        *topic_commands,
        t"cloudwatch put-metric-alarm --alarm-name {cluster.cluster_id}-{metric.name} --namespace AWS/CloudHSM "
        t"--metric-name {metric.name} --dimensions Name=ClusterId,Value={cluster.cluster_id} --statistic {statistic} "
        t"--period 300 --evaluation-periods 1 --threshold {metric.threshold} "
        t"--comparison-operator {side}ThanOrEqualToThreshold --alarm-actions {topic}",
    )


def _new_topic(name: str, region: str, account: str) -> tuple[str, list[Template]]:
    """Return the ARN of a new SNS topic, and the commands that create it and subscribe an email address."""
    topic = arn("sns", region, account, name)
    subscribe = t"sns subscribe --topic-arn {topic} --protocol email --notification-endpoint EMAIL"
    return topic, [t"sns create-topic --name {name}", subscribe]


@account_rule(
    "LG-08",
    RuleSeverity.MEDIUM,
    says="deleting a cluster, HSM or backup should trigger a notification",
    why="a deleted backup can be restored for 7 days only",
    basis="NIST SP 800-53 AU-6(1), SI-4(5)",
    needs="watches",
    also_needs=("trails",),
)
def check_deletion_alerts(watches: Sequence[EventWatch], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that deleting a cluster, HSM or backup sends a notification (LG-08).

    Both EventBridge rules and metric filters get their events from a trail, so a trail must be recording too.
    """
    if isinstance(facts.trails, Failed) and watches:
        yield unknown(str(facts.trails.error), fix=facts.trails.error.hint)
        return
    trails = facts.trails.value if isinstance(facts.trails, Ok) else ()
    watch_findings = [(watch.operations, _judge_watch(watch, trails, facts)) for watch in watches]
    operations_by_finding: dict[PostureFinding, list[str]] = {}
    for operation in sorted(DELETIONS):
        unwatched = broken("no EventBridge rule or metric filter of this account matches")
        operations_by_finding.setdefault(
            _best((finding for operations, finding in watch_findings if operation in operations), unwatched), []
        ).append(operation)
    for finding, operations in operations_by_finding.items():
        fix = finding.fix or (
            _create_event_rule_commands(watches, facts) if finding.outcome is PostureOutcome.BROKEN else ""
        )
        yield replace(finding, says=f"{', '.join(operations)}: {finding.says}", fix=fix)


def _judge_watch(watch: EventWatch, trails: Sequence[Trail], facts: AccountFacts) -> PostureFinding:
    """Return whether one watch gets events from a trail and notifies somebody, as a finding.

    A watch with a `log_group` is a metric filter, which needs a trail that delivers to that group. An EventBridge rule
    can use any trail. If none of those trails is known to record, one whose status could not be read makes the finding
    unknown, or not applicable if another account owns it.
    """
    name = f"{'metric filter' if watch.log_group else 'rule'} {watch.name}"
    if watch.log_group:
        group = arn("logs", facts.region, facts.account, f"log-group:{watch.log_group}")
        trails = [trail for trail in trails if trail.log_group.removesuffix(":*") == group]
        if not trails:
            return broken(f"{name} is on log group {watch.log_group}, to which no trail delivers")
        if not watch.recipients:
            return broken(f"{name} has no alarm that fires on a single deletion and sends a notification")
    notification = _judge_recipients(name, watch.recipients)
    if notification.outcome is PostureOutcome.BROKEN or any(map(is_recording, trails)):
        return notification
    if unread := next((trail for trail in trails if trail.unread), None):
        says = f"{name} needs trail {unread.name} of account {unread.owner}, whose status could not be read"
        if unread.owner == facts.account:
            return unknown(says)
        return not_applicable(says)
    return broken(
        f"{name} gets no events: no trail records {facts.region}",
        fix=Command("posture check", cluster=SAME_CLUSTER, options={"--rule": "LG-01"}),
    )


def _create_event_rule_commands(watches: Sequence[EventWatch], facts: AccountFacts) -> str:
    """Return the commands that create an EventBridge rule for deletions, and an SNS topic that it notifies."""
    name = "cloudhsm-deletions"
    if any(watch.name == name and watch.operations != DELETIONS for watch in watches):  # this fix did not create it
        name = "cloudhsm-all-deletions"
    topic, topic_commands = _new_topic(name, facts.region, facts.account)
    policy = policy_argument(
        {"Principal": {"Service": "events.amazonaws.com"}, "Action": "sns:Publish", "Resource": topic}
    )
    pattern = json_argument({"source": ["aws.cloudhsm"], "detail": {"eventName": sorted(DELETIONS)}})
    commands = aws(
        facts.region,
        *topic_commands,
        t"sns set-topic-attributes --topic-arn {topic} --attribute-name Policy --attribute-value {policy}",
        t"events put-rule --name {name} --event-pattern {pattern} --state ENABLED",
        t"events put-targets --rule {name} --targets Id={name},Arn={topic}",
    )
    return commands + f"  # if a rule or topic {name} exists, this replaces its pattern or policy"
