"""The posture rules about the account's CloudTrail trails (LG-01, LG-02, LG-03 and LG-10).

One good trail is enough to pass a rule.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from string.templatelib import Template
from typing import Any

from hsmctl.aws.denials import denial_hint
from hsmctl.base.command import Command
from hsmctl.base.findings import RuleSeverity
from hsmctl.posture.rules.aws_commands import arn, aws, json_argument, policy_argument
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.log_rules import MIN_LOG_RETENTION_DAYS, retention_text
from hsmctl.posture.rules.observation import PostureFinding, PostureOutcome, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.records import Trail
from hsmctl.posture.rules.rule import account_rule

_MAX_SILENCE = timedelta(days=1)
"""How long a trail may deliver nothing before it is unknown whether it works."""
_CLOUDTRAIL_PRINCIPAL = {"Service": "cloudtrail.amazonaws.com"}
_CHANGE_EVENT = {"eventCategory": "Management", "readOnly": "false", "eventSource": "cloudhsm.amazonaws.com"}
"""The fields of an event that changes something in CloudHSM, as advanced event selectors name them."""
_OPERATORS: Mapping[str, Callable[[str, str], bool]] = {
    "Equals": str.__eq__,
    "StartsWith": str.startswith,
    "EndsWith": str.endswith,
}


@account_rule(
    "LG-01",
    RuleSeverity.CRITICAL,
    says="a CloudTrail trail should record the region's management events",
    why="after 90 days there is no record of who changed or deleted a cluster",
    basis="CIS AWS 4.1 (v6.0); AWS FSBP CloudTrail.1; PCI DSS 10.2",
    needs="trails",
)
def check_trail_delivery(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that a trail records and delivers the changes in CloudHSM (LG-01).

    Only the best trails are reported: those that pass, or else those that cannot be judged, or else all.
    """
    findings = [_judge_delivery(trail, facts) for trail in trails]
    if not findings:
        yield broken(f"no trail covers {facts.region}", fix=_create_trail_commands(facts))
        return
    passed = [finding for finding in findings if finding.outcome is PostureOutcome.KEPT]
    undecided = [finding for finding in findings if finding.outcome is not PostureOutcome.BROKEN]
    yield from passed or undecided or findings


def _judge_delivery(trail: Trail, facts: AccountFacts) -> PostureFinding:
    """Return whether one trail records changes in CloudHSM and delivers them, as a finding.

    The trail fails if it is stopped, does not select those changes, or reports a delivery error. The result is unknown
    if its status cannot be read, or if it has neither delivered a file nor been started (`active_at`) within
    `_MAX_SILENCE`.

    A trail of another account, such as an organization's trail, can only be changed by its owner, so its fix is to ask
    that owner. If its status cannot be read from here, the rule does not apply.
    """
    is_foreign = trail.owner != facts.account
    name = f"trail {trail.name}{f' of account {trail.owner}' if is_foreign else ''}"

    def fix(command: Template) -> str:
        if is_foreign:
            return f"ask the owner of the trail, account {trail.owner}"
        return aws(trail.home_region, command)

    if trail.unread and is_foreign:
        return not_applicable(f"{name} covers {facts.region}; its status cannot be read from this account")
    if trail.unread:
        hint = denial_hint(trail.unread, Command("iam policy", "auditor", cluster=None))
        return unknown(f"{name}: {trail.unread}", trail.name, hint)
    if not trail.is_logging:
        return broken(f"{name} is not logging", trail.name, fix(t"cloudtrail start-logging --name {trail.name}"))
    if not selects_changes(trail):
        command = t"cloudtrail put-event-selectors --trail-name {trail.name} {_management_events_option(trail)}"
        return broken(f"{name} does not record changes in CloudHSM", trail.name, fix(command))
    if trail.delivery_error:
        says = f"{name} cannot deliver to bucket {trail.bucket.name}: {trail.delivery_error}"
        return broken(says, trail.name, fix(t"s3api get-bucket-policy --bucket {trail.bucket.name}"))
    if trail.active_at and facts.at - trail.active_at > _MAX_SILENCE:
        says = f"{name} has delivered nothing since {trail.active_at:%Y-%m-%d}"
        return unknown(says, trail.name, fix(t"cloudtrail get-trail-status --name {trail.name}"))
    return kept(f"{name} records {facts.region}")


def is_recording(trail: Trail) -> bool:
    """Return whether the trail is known to be logging, and to select changes in CloudHSM."""
    return trail.is_logging and selects_changes(trail)


def selects_changes(trail: Trail) -> bool:
    """Return whether the trail's selectors include changes in CloudHSM. No selectors mean all management events."""
    plain = trail.selectors.get("EventSelectors") or ()
    advanced = trail.selectors.get("AdvancedEventSelectors") or ()
    return (
        not (plain or advanced)
        or any(
            selector.get("IncludeManagementEvents", True) and selector.get("ReadWriteType") != "ReadOnly"
            for selector in plain
        )
        or any(all(map(_field_matches, selector["FieldSelectors"])) for selector in advanced)
    )


def _field_matches(selector: Mapping[str, Any]) -> bool:
    """Return whether a change in CloudHSM meets one field selector of an advanced event selector."""
    if (value := _CHANGE_EVENT.get(selector["Field"])) is None:
        return False
    wanted = [test(value, text) for name, test in _OPERATORS.items() for text in selector.get(name, ())]
    excluded = [test(value, text) for name, test in _OPERATORS.items() for text in selector.get(f"Not{name}", ())]
    return any(wanted or [True]) and not any(excluded)


def _management_events_option(trail: Trail) -> Template:
    """Return the option of put-event-selectors that adds management events.

    That command replaces all selectors, so the option repeats the existing ones.
    """
    if advanced := trail.selectors.get("AdvancedEventSelectors"):
        added = {"FieldSelectors": [{"Field": "eventCategory", "Equals": ["Management"]}]}
        return t"--advanced-event-selectors {json_argument([*advanced, added])}"
    plain = [*trail.selectors["EventSelectors"], {"ReadWriteType": "WriteOnly", "IncludeManagementEvents": True}]
    return t"--event-selectors {json_argument(plain)}"


def _create_trail_commands(facts: AccountFacts) -> str:
    """Return the commands that create a bucket and a multi-region trail, and start logging."""
    name = f"cloudtrail-{facts.account}-{facts.region}"
    bucket = arn("s3", facts.region, "", name)
    trail = arn("cloudtrail", facts.region, facts.account, f"trail/{name}")
    from_this_trail = {"Principal": _CLOUDTRAIL_PRINCIPAL, "Condition": {"StringEquals": {"aws:SourceArn": trail}}}
    policy = policy_argument(
        {**from_this_trail, "Action": "s3:GetBucketAcl", "Resource": bucket},
        {**from_this_trail, "Action": "s3:PutObject", "Resource": f"{bucket}/AWSLogs/{facts.account}/*"},
    )
    return aws(
        facts.region,
        t"s3 mb s3://{name}",
        t"s3api put-bucket-policy --bucket {name} --policy {policy}",
        t"cloudtrail create-trail --name {name} --s3-bucket-name {name} --is-multi-region-trail "
        t"--enable-log-file-validation",
        t"cloudtrail start-logging --name {name}",
    )


@account_rule(
    "LG-02",
    RuleSeverity.MEDIUM,
    says="CloudTrail log file validation should be enabled",
    why="an attacker could edit the log files undetected",
    basis="CIS AWS 4.2 (v6.0); AWS FSBP CloudTrail.4",
    needs="trails",
)
def check_trail_validation(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that a trail has log file validation, and delivers its digest files (LG-02)."""

    def judge_trail(trail: Trail) -> PostureFinding:
        if not trail.is_validated:
            fix = _update_trail_command(trail, t"--enable-log-file-validation")
            return broken(f"log file validation is disabled for {trail.name}", trail.name, fix)
        if trail.digest_error:
            fix = aws(trail.home_region, t"s3api get-bucket-policy --bucket {trail.bucket.name}")
            return broken(f"{trail.name} cannot deliver its digest files: {trail.digest_error}", trail.name, fix)
        return kept(f"log file validation is enabled for {trail.name}")

    return _judge_recording_trails(trails, facts, judge_trail)


@account_rule(
    "LG-03",
    RuleSeverity.MEDIUM,
    says="CloudTrail logs should be kept for at least a year",
    why="older events cannot be investigated",
    basis="PCI DSS 10.5.1; NIST SP 800-53 AU-11",
    needs="trails",
)
def check_trail_retention(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that CloudTrail's logs are kept for a year (LG-03).

    Of the bucket's lifecycle rules that cover the log files, the one that deletes them first decides. Without such a
    rule they are kept for ever. The check does not apply if this account's trail writes to another account's bucket,
    and is unknown if the lifecycle rules cannot be read.

    The command in the fix replaces all lifecycle rules. So it repeats each of them, and sets those that delete too
    early to 400 days.
    """

    def judge_trail(trail: Trail) -> PostureFinding:
        bucket = trail.bucket
        if bucket.is_foreign and trail.owner == facts.account:
            return not_applicable(f"bucket {bucket.name} belongs to another account, which S3 does not identify")
        if bucket.unread:
            why = "" if trail.owner != facts.account else f": {bucket.unread}"
            return unknown(f"the lifecycle configuration of bucket {bucket.name} could not be read{why}", trail.name)
        days_by_rule = [
            _expiry_days(rule, facts.at) if _covers(rule, trail, facts) else None for rule in bucket.life_cycle
        ]
        shortest = min((days for days in days_by_rule if days is not None), default=None)
        if shortest is None or shortest >= MIN_LOG_RETENTION_DAYS:
            return kept(f"bucket {bucket.name} keeps files {retention_text(shortest)}")
        rules = [
            rule if days is None or days >= MIN_LOG_RETENTION_DAYS else {**rule, "Expiration": {"Days": 400}}
            for rule, days in zip(bucket.life_cycle, days_by_rule, strict=True)
        ]
        put = t"s3api put-bucket-lifecycle-configuration --bucket {bucket.name} --lifecycle-configuration"
        fix = aws(trail.home_region, t"{put} {json_argument({'Rules': rules})}")
        return broken(f"bucket {bucket.name} deletes files after {shortest} days", trail.name, fix)

    return _judge_recording_trails(trails, facts, judge_trail)


def _covers(rule: Mapping[str, Any], trail: Trail, facts: AccountFacts) -> bool:
    """Return whether an S3 lifecycle rule applies to the log files of this account and region.

    The rule must be enabled and must not filter by tags, because log files have none. Its prefix must select the whole
    folder of the files (`AWSLogs/`) or a part of it (`AWSLogs/ACCOUNT/CloudTrail/REGION/2024/`). The prefix is in the
    rule's `Filter`, in `Filter.And`, or in old rules in the rule itself.

    An organization's trail has the organization's id in its paths, as in `AWSLogs/o-abc123/ACCOUNT/`. Any such id is
    removed from the prefix before the comparison.
    """
    rule_filter = rule.get("Filter") or rule
    rule_filter = rule_filter.get("And") or rule_filter
    prefix: str = rule_filter.get("Prefix", "")
    if trail.of_organization:
        prefix = re.sub(r"(?<=AWSLogs/)o-[a-z0-9]*/?", "", prefix)
    folder = f"{trail.prefix}/AWSLogs/{facts.account}/CloudTrail/{facts.region}/".lstrip("/")
    tagged = rule_filter.get("Tag") or rule_filter.get("Tags")
    return rule.get("Status") == "Enabled" and not tagged and (folder.startswith(prefix) or prefix.startswith(folder))


def _expiry_days(rule: Mapping[str, Any], now: datetime) -> int | None:
    """Return after how many days an S3 lifecycle rule deletes a file of today; None if it never does."""
    expiration = rule.get("Expiration", {})
    days: int | None = max(0, (expiration["Date"] - now).days) if "Date" in expiration else expiration.get("Days")
    return days


@account_rule(
    "LG-10",
    RuleSeverity.LOW,
    says="CloudTrail logs should be encrypted with a KMS key",
    why="access to the bucket is enough to read them",
    basis="AWS FSBP CloudTrail.2",
    needs="trails",
)
def check_trail_encryption(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[PostureFinding]:
    """Check that a trail encrypts its log files with a KMS key (LG-10)."""

    def judge_trail(trail: Trail) -> PostureFinding:
        if trail.kms_key:
            return kept(f"the files of {trail.name} are encrypted with {trail.kms_key}")
        source = {"aws:SourceArn": arn("cloudtrail", trail.home_region, trail.owner, f"trail/{trail.name}")}
        actions = ["kms:GenerateDataKey*", "kms:Decrypt", "kms:DescribeKey"]
        policy = policy_argument(
            {"Principal": {"AWS": trail.owner}, "Action": "kms:*", "Resource": "*"},
            {
                "Principal": _CLOUDTRAIL_PRINCIPAL,
                "Action": actions,
                "Resource": "*",
                "Condition": {"StringEquals": source},
            },
        )
        create_key = aws(trail.home_region, t"kms create-key --policy {policy} --query KeyMetadata.Arn --output text")
        fix = (
            "key=$("
            + create_key
            + ") && "
            + _update_trail_command(trail, t"--kms-key-id $key")
            + "  # readers of the files then need kms:Decrypt"
        )
        return broken(f"{trail.name} has no KMS key", trail.name, fix)

    return _judge_recording_trails(trails, facts, judge_trail)


def _update_trail_command(trail: Trail, option: Template) -> str:
    return aws(trail.home_region, t"cloudtrail update-trail --name {trail.name} {option}")


def _judge_recording_trails(
    trails: Sequence[Trail], facts: AccountFacts, judge: Callable[[Trail], PostureFinding]
) -> Iterator[PostureFinding]:
    """Judge each trail that records and delivers, and yield only the good findings if there are any.

    A trail whose status could not be read may be recording, so it gives an unknown finding. A trail of another account
    can pass the rule, but any other result for it becomes "not applicable". Without a recording trail the rule does not
    apply, because LG-01 already reports that.
    """
    findings = []
    for trail in trails:
        if not trail.unread and (not is_recording(trail) or trail.delivery_error):
            continue
        finding = unknown(f"trail {trail.name}: {trail.unread}", trail.name) if trail.unread else judge(trail)
        if trail.owner != facts.account and finding.outcome is not PostureOutcome.KEPT:
            finding = not_applicable(f"trail {trail.name} belongs to account {trail.owner}: {finding.says}")
        findings.append(finding)
    passed = [finding for finding in findings if finding.outcome is PostureOutcome.KEPT]
    yield from passed or findings or (not_applicable("no trail records this region"),)
