"""Answers that real networks and accounts give: pages of proxies, refusals of S3, short pages, a busy CloudTrail."""

import io
import re
from datetime import timedelta
from functools import cache
from types import SimpleNamespace

import pytest
from botocore.awsrequest import AWSResponse
from botocore.exceptions import ClientError
from support.command_run import hsmctl
from support.world import NOW, REGION, World, with_clients
from urllib3 import HTTPResponse

from hsmctl.aws.errors import aws_errors
from hsmctl.aws.partition import partition_of
from hsmctl.aws.session import Aws
from hsmctl.base.errors import Conflict, Denied, Unreachable
from hsmctl.base.secret import Secret
from hsmctl.cluster.io.cloudtrail import AwsCloudTrail
from hsmctl.cluster.io.subnets import AwsClusterPlacement

PAGES = (
    b"<!DOCTYPE html>\n<html><body>Sign in<br></body></html>",
    b"<html><body><p>Blocked</p></body></html>",
    b"<?xml version='1.0'?><page>Blocked</page>",
    b"blocked by policy",
    b'{"status": "blocked"}',
    b"[]",
    b"\xff\xfe\x00",
)
CALLS = (
    ("cloudhsmv2", "describe_clusters", {}),
    ("kms", "enable_key", {"KeyId": "k"}),
    ("sts", "get_caller_identity", {}),
    ("cloudwatch", "describe_alarms", {}),
    ("s3", "list_objects_v2", {"Bucket": "team"}),
    ("s3", "get_object", {"Bucket": "team", "Key": "k"}),
    ("s3", "put_object", {"Bucket": "team", "Key": "k"}),
)


@cache
def behind_proxy(service: str) -> tuple[object, SimpleNamespace]:
    """A client that sends nothing, and the answer that it gets."""
    aws = Aws(
        region=REGION, endpoint_url="http://127.0.0.1:1", access_key_id="a", secret_access_key=Secret("s"), tries=1
    )
    client, proxy = aws.client(service), SimpleNamespace()

    def answer(request, **_: object) -> AWSResponse:
        return AWSResponse(request.url, proxy.status, {}, HTTPResponse(io.BytesIO(proxy.body), preload_content=False))

    client.meta.events.register("before-send.*.*", answer)
    return client, proxy


@pytest.mark.parametrize(("service", "operation", "asked"), CALLS)
def test_the_page_of_a_proxy_is_no_answer_and_no_refusal(service: str, operation: str, asked: dict) -> None:
    client, proxy = behind_proxy(service)
    for proxy.status in (200, 403, 407, 502):
        for proxy.body in PAGES:
            with pytest.raises(Unreachable, match="not a valid AWS response"), aws_errors(f"{service}:Call"):
                getattr(client, operation)(**asked)


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [
        (403, "InvalidAccessKeyId", Denied),
        (403, "AllAccessDisabled", Denied),
        (400, "InvalidToken", Denied),
        (400, "KMS.DisabledException", Conflict),
        (400, "InvalidRequest", Conflict),
        (400, "RequestTimeout", Unreachable),
        (503, "SlowDown", Unreachable),
    ],
)
def test_a_refusal_of_s3_is_no_outage(status: int, code: str, kind: type[Exception]) -> None:
    with pytest.raises(kind), aws_errors("s3:PutObject"):
        raise ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}, "PutObject")


def test_a_quota_is_found_after_an_empty_page() -> None:
    def listed(**asked: str) -> dict:
        last = {"Quotas": [{"QuotaCode": "L-4B16B391", "Value": 9.0}]}
        return last if "NextToken" in asked else {"Quotas": [], "NextToken": "2"}

    quota = AwsClusterPlacement(with_clients(lambda *_: SimpleNamespace(list_service_quotas=listed))).quota()
    assert (quota.value, quota.documented) == (9, False)


@pytest.mark.parametrize(("other_changes", "lookups"), [(0, 1), (3000, 21)])
def test_an_old_deletion_is_found_among_reads_and_changes_of_other_services(other_changes: int, lookups: int) -> None:
    def event(minutes: int, name: str, service: str, read_only: str) -> dict:
        at = NOW - timedelta(minutes=minutes)
        return {"EventTime": at, "EventName": name, "EventSource": f"{service}.amazonaws.com", "ReadOnly": read_only}

    events = [
        *(event(minute, "DescribeClusters", "cloudhsm", "true") for minute in range(3000)),
        *(event(minute, "CreateLogStream", "logs", "false") for minute in range(other_changes)),
        event(3001, "DeleteCluster", "ecs", "false"),
        event(3002, "DeleteHsm", "cloudhsm", "false"),
    ]
    requests = []

    def lookup(**asked) -> dict:
        requests.append(asked)
        (wanted,), at = asked["LookupAttributes"], int(asked.get("NextToken", 0))
        found = [each for each in events if each[wanted["AttributeKey"]] == wanted["AttributeValue"]][at:]
        return {"Events": found[:50], "NextToken": str(at + 50) if found[50:] else ""}

    trail = AwsCloudTrail(with_clients(lambda *_: SimpleNamespace(lookup_events=lookup)))
    found = trail.cloudhsm_changes(NOW - timedelta(days=7), NOW)
    assert ([each.name for each in found.events], found.cut, len(requests)) == (["DeleteHsm"], False, lookups)


def test_the_partition_follows_the_region() -> None:
    regions = ("eu-west-1", "us-gov-east-1", "cn-northwest-1", "us-isob-east-1")
    assert [partition_of(region) for region in regions] == ["aws", "aws-us-gov", "aws-cn", "aws-iso-b"]


def test_a_policy_has_the_partition_of_its_region() -> None:
    printed = hsmctl(World(), "iam", "policy", "provisioner", "--in", "cn-north-1", "--state", "s3://team/p").out
    assert set(re.findall(r'"arn:([^:]+):', printed)) == {"aws-cn"}
    assert hsmctl(World(), "iam", "policy", "scaler", "--in", "cn-north-1", "--partition", "aws").code == 2
