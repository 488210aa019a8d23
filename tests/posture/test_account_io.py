"""What is read of an AWS account is what is there: users, policies, trails, alarms and log groups."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.lab.emulated_aws import ACCOUNT, REGION, EmulatedAws
from support.world import with_clients

from hsmctl.aws.session import Caller
from hsmctl.base.errors import Conflict
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.rules.event_pattern import deletions_matched_by_filter, deletions_matched_by_rule
from hsmctl.posture.rules.iam_access import Access, access

TRUST = json.dumps({"Version": "2012-10-17", "Statement": []})
GROUP = "/aws/cloudhsm/cluster-a2b3c4d5e6f"


def allowing(action: str) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}})


@pytest.fixture(scope="module")
def aws(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmulatedAws]:
    with EmulatedAws(tmp_path_factory.mktemp("account"), whole=True) as emulated:
        yield emulated


def test_users_and_roles_have_the_rights_of_all_their_policies(aws: EmulatedAws) -> None:
    iam = aws.client("iam")
    iam.create_user(UserName="alice")
    iam.create_login_profile(UserName="alice", Password="Secret-12345")
    iam.create_access_key(UserName="alice")
    iam.create_group(GroupName="ops")
    iam.put_group_policy(GroupName="ops", PolicyName="hsm", PolicyDocument=allowing("cloudhsm:*"))
    iam.add_user_to_group(UserName="alice", GroupName="ops")
    managed = iam.create_policy(PolicyName="ec2", PolicyDocument=allowing("ec2:*"))["Policy"]["Arn"]
    iam.create_role(RoleName="app", AssumeRolePolicyDocument=TRUST)
    iam.attach_role_policy(RoleName="app", PolicyArn=managed)

    account = AwsAccountAccess(with_clients(lambda service, _: aws.client(service)))
    found = {each.name: each for each in account.principals()}
    assert access(found["user/alice"], "cloudhsm:DeleteHsm") is Access.YES
    assert access(found["user/alice"], "ec2:RunInstances") is Access.NO
    assert access(found["role/app"], "ec2:RunInstances") is Access.YES
    (alice,) = account.users()
    assert (alice.name, alice.has_password, alice.has_mfa, len(alice.keys_since)) == ("alice", True, False, 1)
    assert account.root().has_mfa


def test_trails_alarms_and_audit_logs_are_read(aws: EmulatedAws) -> None:
    trail, s3 = aws.client("cloudtrail"), aws.client("s3")
    s3.create_bucket(Bucket="files", CreateBucketConfiguration={"LocationConstraint": REGION})
    trail.create_trail(Name="all", S3BucketName="files", EnableLogFileValidation=True)
    trail.start_logging(Name="all")
    aws.client("cloudwatch").put_metric_alarm(
        AlarmName="sick",
        Namespace="AWS/CloudHSM",
        MetricName="HsmUnhealthy",
        Dimensions=[{"Name": "ClusterId", "Value": "cluster-a2b3c4d5e6f"}],
        Statistic="Maximum",
        Period=300,
        EvaluationPeriods=1,
        Threshold=1,
        ComparisonOperator="GreaterThanOrEqualToThreshold",
        AlarmActions=["arn:aws:sns:eu-central-1:123456789012:pager"],
    )
    logs = aws.client("logs")
    logs.create_log_group(logGroupName=GROUP)
    logs.create_log_stream(logGroupName=GROUP, logStreamName="hsm-aaaaaaaaaaa")

    records = AwsAccountRecords(with_clients(lambda service, _: aws.client(service)))
    (found,) = records.trails()
    assert (found.is_logging, found.is_validated) == (True, True)
    assert (found.bucket.name, found.bucket.life_cycle, found.bucket.unread) == ("files", (), "")
    (alarm,) = records.alarms()
    assert (alarm.metric, bool(alarm.recipients), alarm.dimensions["ClusterId"]) == (
        "HsmUnhealthy",
        True,
        "cluster-a2b3c4d5e6f",
    )
    assert records.audit_log("cluster-a2b3c4d5e6f").hsm_ids == {"hsm-aaaaaaaaaaa"}
    assert not records.audit_log("cluster-a2b3c4d5e6f").last_entries
    written = datetime.now(UTC).replace(microsecond=0)
    event = {"timestamp": int(written.timestamp() * 1000), "message": "an entry"}
    logs.put_log_events(logGroupName=GROUP, logStreamName="hsm-aaaaaaaaaaa", logEvents=[event])
    assert records.audit_log("cluster-a2b3c4d5e6f").last_entries == {"hsm-aaaaaaaaaaa": written}
    with pytest.raises(Conflict, match="no log group"):
        records.audit_log("cluster-bbbbbbbbbbb")


@pytest.mark.parametrize("is_muted", [True, False])
def test_a_muted_alarm_notifies_nobody(aws: EmulatedAws, is_muted) -> None:
    def client(service, _):
        made = aws.client(service)
        if service == "cloudwatch":
            alarm = {"AlarmName": "a", "Namespace": "AWS/CloudHSM", "MetricName": "HsmUnhealthy", "Period": 60}
            alarm |= {"AlarmActions": [f"arn:aws:lambda:{REGION}:{ACCOUNT}:function:page"]}
            rules = {"AlarmMuteRuleSummaries": [{"Status": "ACTIVE"}] * is_muted}
            return SimpleNamespace(
                describe_alarms=lambda **_: {"MetricAlarms": [alarm]}, list_alarm_mute_rules=lambda **_: rules
            )
        return made

    (alarm,) = AwsAccountRecords(with_clients(client)).alarms()
    assert ["mute rule" in recipient.problem for recipient in alarm.recipients] == [is_muted]


def test_a_bucket_that_deletes_early_is_seen(aws: EmulatedAws, tmp_path: Path) -> None:
    s3 = aws.client("s3")
    rule = {"ID": "short", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket="files", LifecycleConfiguration={"Rules": [rule]})
    assert AwsAccountRecords(with_clients(lambda service, _: aws.client(service))).trails()[0].bucket.life_cycle == [
        rule
    ]


def test_only_conditions_that_stop_a_stolen_key_count(aws):
    iam = aws.client("iam")
    denials = {
        "mfa": {"BoolIfExists": {"aws:MultiFactorAuthPresent": "false"}},
        "mfa-of-sessions": {"Bool": {"aws:MultiFactorAuthPresent": "false"}},
        "region": {"StringNotEquals": {"aws:RequestedRegion": REGION}},
    }
    for name, condition in denials.items():
        denial = {"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": condition}
        document = json.dumps({"Version": "2012-10-17", "Statement": denial})
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST)
        iam.put_role_policy(RoleName=name, PolicyName="all", PolicyDocument=allowing("*"))
        iam.put_role_policy(RoleName=name, PolicyName="unless", PolicyDocument=document)
    found = {
        each.name: access(each, "cloudhsm:DeleteHsm")
        for each in AwsAccountAccess(with_clients(lambda service, _: aws.client(service))).principals()
    }
    assert [found[f"role/{name}"] for name in denials] == [Access.CONDITIONAL, Access.YES, Access.YES]


def test_an_event_rule_reaches_somebody_once_its_topic_has_a_subscriber(aws):
    events, sns = aws.client("events"), aws.client("sns")
    records = AwsAccountRecords(with_clients(lambda service, _: aws.client(service)))
    records.aws.identity = lambda *_: SimpleNamespace(caller=lambda: Caller(account=ACCOUNT, arn=""))

    def problems():
        return [to.problem for watch in records.watches() for to in watch.recipients]

    topic = sns.create_topic(Name="pager")["TopicArn"]
    events.put_rule(Name="hsm", EventPattern='{"source": ["aws.cloudhsm"]}')
    assert problems() == []
    events.put_targets(Rule="hsm", Targets=[{"Id": "1", "Arn": topic}, {"Id": "2", "Arn": f"{topic}-deleted"}])
    assert problems() == ["has no confirmed subscription", "does not exist"]
    sns.subscribe(TopicArn=topic, Protocol="email", Endpoint="ops@example.com")
    assert problems() == ["", "does not exist"]


@pytest.mark.parametrize(
    ("pattern", "matched"),
    [
        ({"detail": {"eventName": [{"prefix": "DeleteH"}]}}, 1),
        ({"account": ["111122223333"], "detail": {"eventName": [{"anything-but": "DeleteHsm"}]}}, 2),
        ({"source": ["aws.eks"], "detail": {"eventName": ["DeleteCluster"]}}, 0),
        ({"source": ["aws.cloudhsm"], "detail": {"errorCode": [{"exists": True}]}}, 0),
        ({}, 0),
        ('{ $.eventName = "DeleteHsm" }', 1),
        ("{ ($.eventSource = cloudhsm.amazonaws.com) && (($.eventName = DeleteHsm) || ($.eventName = DeleteB*)) }", 2),
        ("{ $.eventSource = eks.amazonaws.com && $.eventName = DeleteCluster }", 0),
        ("{ $.eventName = Delete* && $.errorCode = AccessDenied }", 0),
        ("?DeleteHsm ?DeleteCluster", 2),
        ("ERROR", 0),
    ],
)
def test_patterns_match_the_deletions_of_cloudhsm_alone(pattern, matched):
    match = deletions_matched_by_filter if isinstance(pattern, str) else deletions_matched_by_rule
    assert len(match(pattern, "111122223333", REGION)) == matched
