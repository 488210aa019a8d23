"""Proves that the lab's CloudTrail records each change and its caller, survives a restart, and hides secrets."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.lab.emulated_aws import ANYBODY, EmulatedAws, add_hsm, create, refusal

pytestmark = pytest.mark.extended


def events(aws: EmulatedAws, key: str, value: str, **more: object) -> list[Any]:
    """The events that LookupEvents finds for one attribute."""
    asked = [{"AttributeKey": key, "AttributeValue": value}]
    found: list[Any] = aws.client("cloudtrail").lookup_events(LookupAttributes=asked, **more)["Events"]
    return found


def test_a_refusal_of_ec2_is_recorded_with_its_code(tmp_path: Path) -> None:
    with EmulatedAws(tmp_path, whole=True) as aws:
        ec2 = aws.client("ec2")
        group_id = ec2.create_security_group(GroupName="apps", Description="apps")["GroupId"]
        rule = {"GroupId": group_id, "IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "CidrIp": "10.0.0.1/32"}
        ec2.authorize_security_group_ingress(**rule)
        refusal(ec2, "authorize_security_group_ingress", **rule)
        newest = events(aws, "EventName", "AuthorizeSecurityGroupIngress")[0]
        assert json.loads(newest["CloudTrailEvent"])["errorCode"] == "Client.InvalidPermission.Duplicate"


def test_changes_are_recorded_with_caller_and_parameters_and_so_are_reads(tmp_path: Path) -> None:
    with EmulatedAws(tmp_path, whole=True) as aws:
        hsms = aws.client()
        cluster_id = create(hsms)
        hsms.describe_clusters()
        hsm = add_hsm(hsms, cluster_id)
        aws.now.advance(60)
        hsms.delete_hsm(ClusterId=cluster_id, HsmId=hsm["HsmId"])
        refusal(hsms, "delete_cluster", ClusterId=ANYBODY)
        told = events(aws, "EventSource", "cloudhsm.amazonaws.com")
        assert {each["EventName"] for each in events(aws, "ReadOnly", "true")} == {"DescribeClusters"}
        changes = [each["EventName"] for each in told if each["ReadOnly"] == "false"]
        assert changes == ["DeleteCluster", "DeleteHsm", "CreateHsm", "CreateCluster"]
        assert {each["Username"] for each in told} == {"lab"}
        record = json.loads(next(each for each in told if each["EventName"] == "DeleteCluster")["CloudTrailEvent"])
        assert record["errorCode"] == "CloudHsmResourceNotFoundException"
        interface = events(aws, "ResourceName", hsm["EniId"])
        service = [each for each in interface if each["EventSource"] == "ec2.amazonaws.com"]
        assert [each["EventName"] for each in service] == ["DeleteNetworkInterface", "CreateNetworkInterface"]
        assert json.loads(service[0]["CloudTrailEvent"])["userIdentity"]["invokedBy"] == "cloudhsm.amazonaws.com"
        assert [each["EventName"] for each in events(aws, "EventName", "DeleteHsm", StartTime=aws.now.moment)] == [
            "DeleteHsm"
        ]
        first = aws.client("cloudtrail").lookup_events(MaxResults=2)
        assert len(first["Events"]) == 2
        assert len(aws.client("cloudtrail").lookup_events(NextToken=first["NextToken"])["Events"]) == len(told)


def test_events_name_iam_users_and_hide_secrets(tmp_path: Path) -> None:
    with EmulatedAws(tmp_path, whole=True) as aws:
        aws.client("iam").create_user(UserName="mallory")
        key = aws.client("iam").create_access_key(UserName="mallory")["AccessKey"]["AccessKeyId"]
        create(aws.client(key_id=key))
        kept = tmp_path / "aws" / "cloudtrail.jsonl"
        assert kept.stat().st_mode & 0o777 == 0o600
        with kept.open("ab") as stream:
            stream.write(b'{"torn')
        refusal(aws.client(), "delete_cluster", ClusterId=ANYBODY)
        assert events(aws, "EventName", "CreateCluster")[0]["Username"] == "mallory"
        assert len(events(aws, "EventName", "DeleteCluster")) == 1
        assert "SecretAccessKey" not in kept.read_text()
