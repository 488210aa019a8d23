"""What is read of an AWS account is what is there: users, policies, trails, alarms and log groups."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.lab.emulated_aws import REGION, EmulatedAws
from support.world import with_clients

from hsmctl.base.errors import Conflict
from hsmctl.posture.io.iam import AwsAccountAccess
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.rules.event_pattern import matched_by_filter, matched_by_rule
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
    assert (found.is_logging, found.has_management_events, found.is_validated) == (True, True, True)
    assert (found.bucket, found.kept_days, found.unread) == ("files", None, "")
    (alarm,) = records.alarms()
    assert (alarm.metric, alarm.notifies, alarm.dimensions["ClusterId"]) == (
        "HsmUnhealthy",
        True,
        "cluster-a2b3c4d5e6f",
    )
    assert records.audit_log("cluster-a2b3c4d5e6f").hsm_ids == {"hsm-aaaaaaaaaaa"}
    with pytest.raises(Conflict, match="no log group"):
        records.audit_log("cluster-bbbbbbbbbbb")


def test_a_bucket_that_deletes_early_is_seen(aws: EmulatedAws, tmp_path: Path) -> None:
    s3 = aws.client("s3")
    rule = {"ID": "short", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket="files", LifecycleConfiguration={"Rules": [rule]})
    assert AwsAccountRecords(with_clients(lambda service, _: aws.client(service))).trails()[0].kept_days == 30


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


def test_an_event_rule_counts_once_it_has_a_target(aws):
    events, records = aws.client("events"), AwsAccountRecords(with_clients(lambda service, _: aws.client(service)))
    events.put_rule(Name="hsm", EventPattern='{"source": ["aws.cloudhsm"]}')
    assert records.watches() == ()
    events.put_targets(Rule="hsm", Targets=[{"Id": "1", "Arn": "arn:aws:sns:eu-central-1:123456789012:pager"}])
    assert [(each.name, len(each.operations)) for each in records.watches()] == [("hsm", 3)]


def test_patterns_match_the_deletions_of_cloudhsm_alone():
    assert matched_by_rule({"detail": {"eventName": [{"prefix": "DeleteH"}]}}) == {"DeleteHsm"}
    assert matched_by_filter('{ $.eventName = "DeleteHsm" }') == {"DeleteHsm"}
    assert not matched_by_rule({"source": ["aws.eks"], "detail": {"eventName": ["DeleteCluster"]}})
    assert not matched_by_filter("{ $.eventSource = eks.amazonaws.com && $.eventName = DeleteCluster }")
    assert not matched_by_rule({}) | matched_by_filter("ERROR")
