"""Checks of the rules about CloudTrail's trails."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from hsmctl.base.command import Command
from hsmctl.base.text_format import shell_word
from hsmctl.posture.rules.aws_commands import arn, aws, json_word, policy_word
from hsmctl.posture.rules.facts import AccountFacts
from hsmctl.posture.rules.log_rules import LEAST_KEPT, how_long
from hsmctl.posture.rules.observation import Observation, PostureOutcome, broken, kept, not_applicable, unknown
from hsmctl.posture.rules.records import Trail

_SILENT = timedelta(days=1)
_SERVICE = {"Service": "cloudtrail.amazonaws.com"}
_CHANGE = {"eventCategory": "Management", "readOnly": "false", "eventSource": "cloudhsm.amazonaws.com"}
"""A change in CloudHSM, in the fields of advanced event selectors."""
_OPERATORS: Mapping[str, Callable[[str, str], bool]] = {
    "Equals": str.__eq__,
    "StartsWith": str.startswith,
    "EndsWith": str.endswith,
}


def recording(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[Observation]:
    """LG-01: one trail that delivers is enough."""
    found = [_delivery(trail, facts) for trail in trails]
    good = [each for each in found if each.outcome is PostureOutcome.KEPT]
    unseen = [each for each in found if each.outcome is not PostureOutcome.BROKEN]
    yield from good or unseen or found or (broken(f"no trail covers {facts.region}", fix=_new_trail(facts)),)


def _delivery(trail: Trail, facts: AccountFacts) -> Observation:
    foreign = trail.owner != facts.account
    name = f"trail {trail.name}{f' of account {trail.owner}' if foreign else ''}"
    word = shell_word(trail.name)

    def fix(command: str) -> str:
        if foreign:
            return f"ask the owner of the trail, account {trail.owner}"
        return aws(trail.home_region, command)

    if trail.unread and foreign:
        return not_applicable(f"{name} covers {facts.region}; its status cannot be read from this account")
    if trail.unread:
        return unknown(f"{name}: {trail.unread}", trail.name, Command("iam policy", "auditor", cluster=None))
    if not trail.is_logging:
        return broken(f"{name} is not logging", trail.name, fix(f"cloudtrail start-logging --name {word}"))
    if not _records_changes(trail):
        command = f"cloudtrail put-event-selectors --trail-name {word} {_with_management(trail)}"
        return broken(f"{name} does not record changes in CloudHSM", trail.name, fix(command))
    if trail.delivery_error:
        says = f"{name} cannot deliver to bucket {trail.bucket.name}: {trail.delivery_error}"
        return broken(says, trail.name, fix(f"s3api get-bucket-policy --bucket {trail.bucket.name}"))
    if trail.active_at and facts.at - trail.active_at > _SILENT:
        says = f"{name} has delivered nothing since {trail.active_at:%Y-%m-%d}"
        return unknown(says, trail.name, fix(f"cloudtrail get-trail-status --name {word}"))
    return kept(f"{name} records {facts.region}")


def records(trail: Trail) -> bool:
    """Whether the trail is known to be on, and to select changes in CloudHSM."""
    return trail.is_logging and _records_changes(trail)


def _records_changes(trail: Trail) -> bool:
    """Without selectors a trail records all management events."""
    plain, advanced = (trail.selectors.get(kind) or () for kind in ("EventSelectors", "AdvancedEventSelectors"))
    return (
        not (plain or advanced)
        or any(each.get("IncludeManagementEvents", True) and each.get("ReadWriteType") != "ReadOnly" for each in plain)
        or any(all(map(_selects, each["FieldSelectors"])) for each in advanced)
    )


def _selects(selector: Mapping[str, Any]) -> bool:
    if (value := _CHANGE.get(selector["Field"])) is None:
        return False
    wanted, excluded = (
        [test(value, text) for name, test in _OPERATORS.items() for text in selector.get(f"{prefix}{name}", ())]
        for prefix in ("", "Not")
    )
    return any(wanted or [True]) and not any(excluded)


def _with_management(trail: Trail) -> str:
    """The option that adds management events; it replaces all selectors, so it repeats the others."""
    if advanced := trail.selectors.get("AdvancedEventSelectors"):
        added = {"FieldSelectors": [{"Field": "eventCategory", "Equals": ["Management"]}]}
        return f"--advanced-event-selectors {json_word([*advanced, added])}"
    plain = [*trail.selectors["EventSelectors"], {"ReadWriteType": "WriteOnly", "IncludeManagementEvents": True}]
    return f"--event-selectors {json_word(plain)}"


def _new_trail(facts: AccountFacts) -> str:
    name = f"cloudtrail-{facts.account}-{facts.region}"
    bucket = arn("s3", facts.region, "", name)
    trail = arn("cloudtrail", facts.region, facts.account, f"trail/{name}")
    own = {"Principal": _SERVICE, "Condition": {"StringEquals": {"aws:SourceArn": trail}}}
    policy = policy_word(
        {**own, "Action": "s3:GetBucketAcl", "Resource": bucket},
        {**own, "Action": "s3:PutObject", "Resource": f"{bucket}/AWSLogs/{facts.account}/*"},
    )
    return aws(
        facts.region,
        f"s3 mb s3://{name}",
        f"s3api put-bucket-policy --bucket {name} --policy {policy}",
        f"cloudtrail create-trail --name {name} --s3-bucket-name {name} --is-multi-region-trail "
        "--enable-log-file-validation",
        f"cloudtrail start-logging --name {name}",
    )


def validated(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[Observation]:
    """LG-02."""

    def judged(trail: Trail) -> Observation:
        if not trail.is_validated:
            fix = _update(trail, "--enable-log-file-validation")
            return broken(f"log file validation is disabled for {trail.name}", trail.name, fix)
        if trail.digest_error:
            fix = aws(trail.home_region, f"s3api get-bucket-policy --bucket {trail.bucket.name}")
            return broken(f"{trail.name} cannot deliver its digest files: {trail.digest_error}", trail.name, fix)
        return kept(f"log file validation is enabled for {trail.name}")

    return _of_recording_trails(trails, facts, judged)


def trail_kept(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[Observation]:
    """LG-03."""

    def judged(trail: Trail) -> Observation:
        bucket = trail.bucket
        if bucket.is_foreign and trail.owner == facts.account:
            return not_applicable(f"bucket {bucket.name} belongs to another account, which S3 does not identify")
        if bucket.unread:
            why = "" if trail.owner != facts.account else f": {bucket.unread}"
            return unknown(f"the lifecycle configuration of bucket {bucket.name} could not be read{why}", trail.name)
        days = [_expiry(rule, facts.at) if _covers(rule, trail, facts) else None for rule in bucket.life_cycle]
        least = min((each for each in days if each is not None), default=None)
        if least is None or least >= LEAST_KEPT:
            return kept(f"bucket {bucket.name} keeps files {how_long(least)}")
        rules = [
            rule if each is None or each >= LEAST_KEPT else {**rule, "Expiration": {"Days": 400}}
            for rule, each in zip(bucket.life_cycle, days, strict=True)
        ]
        put = f"s3api put-bucket-lifecycle-configuration --bucket {bucket.name} --lifecycle-configuration"
        fix = aws(trail.home_region, f"{put} {json_word({'Rules': rules})}")
        return broken(f"bucket {bucket.name} deletes files after {least} days", trail.name, fix)

    return _of_recording_trails(trails, facts, judged)


def _covers(rule: Mapping[str, Any], trail: Trail, facts: AccountFacts) -> bool:
    """Whether a life cycle rule applies to the files of this account and region, which have no tags."""
    given = rule.get("Filter") or rule
    given = given.get("And") or given
    prefix: str = given.get("Prefix", "")
    if trail.of_organization:
        prefix = re.sub(r"(?<=AWSLogs/)o-[a-z0-9]*/?", "", prefix)
    folder = f"{trail.prefix}/AWSLogs/{facts.account}/CloudTrail/{facts.region}/".lstrip("/")
    tagged = given.get("Tag") or given.get("Tags")
    return rule.get("Status") == "Enabled" and not tagged and (folder.startswith(prefix) or prefix.startswith(folder))


def _expiry(rule: Mapping[str, Any], now: datetime) -> int | None:
    """The days after which a rule deletes a file of today."""
    expiration = rule.get("Expiration", {})
    days: int | None = max(0, (expiration["Date"] - now).days) if "Date" in expiration else expiration.get("Days")
    return days


def encrypted(trails: Sequence[Trail], facts: AccountFacts) -> Iterator[Observation]:
    """LG-10."""

    def judged(trail: Trail) -> Observation:
        if trail.kms_key:
            return kept(f"the files of {trail.name} are encrypted with {trail.kms_key}")
        source = {"aws:SourceArn": arn("cloudtrail", trail.home_region, trail.owner, f"trail/{trail.name}")}
        actions = ["kms:GenerateDataKey*", "kms:Decrypt", "kms:DescribeKey"]
        policy = policy_word(
            {"Principal": {"AWS": trail.owner}, "Action": "kms:*", "Resource": "*"},
            {"Principal": _SERVICE, "Action": actions, "Resource": "*", "Condition": {"StringEquals": source}},
        )
        key = aws(trail.home_region, f"kms create-key --policy {policy} --query KeyMetadata.Arn --output text")
        fix = (
            "key=$("
            + key
            + ") && "
            + _update(trail, "--kms-key-id $key")
            + "  # readers of the files then need kms:Decrypt"
        )
        return broken(f"{trail.name} has no KMS key", trail.name, fix)

    return _of_recording_trails(trails, facts, judged)


def _update(trail: Trail, option: str) -> str:
    return aws(trail.home_region, f"cloudtrail update-trail --name {shell_word(trail.name)} {option}")


def _of_recording_trails(
    trails: Sequence[Trail], facts: AccountFacts, judge: Callable[[Trail], Observation]
) -> Iterator[Observation]:
    """One good trail is enough; without a trail, LG-01 says all there is to say."""
    found = []
    for trail in trails:
        if not trail.unread and (not records(trail) or trail.delivery_error):
            continue
        seen = unknown(f"trail {trail.name}: {trail.unread}", trail.name) if trail.unread else judge(trail)
        if trail.owner != facts.account and seen.outcome is not PostureOutcome.KEPT:
            seen = not_applicable(f"trail {trail.name} belongs to account {trail.owner}: {seen.says}")
        found.append(seen)
    good = [each for each in found if each.outcome is PostureOutcome.KEPT]
    yield from good or found or (not_applicable("no trail records this region"),)
