"""What an organization denies or another account owns is told from a missing permission, by AWS's own error texts."""

from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from support.sample_cluster import NOW
from support.world import REGION, World, three_hsms, with_clients

from hsmctl.aws.errors import aws_errors
from hsmctl.base.evidence import Ok
from hsmctl.posture.io.records import AwsAccountRecords
from hsmctl.posture.posture import PostureChecks
from hsmctl.posture.rules.facts import AccountFacts, ClusterFacts
from hsmctl.posture.rules.judge import judge_account, judge_cluster

OWN = "111122223333"
REFUSED = f"User: arn:aws:sts::{OWN}:assumed-role/auditor/ann is not authorized to perform: "
POLICY = "arn:aws:organizations::444455556666:policy/o-a1b2c3d4e5/service_control_policy/p-examplepolicyid111"


def refusing(code, message, status=403):
    def call(*_, **__):
        response = {"Error": {"Code": code, "Message": message}, "ResponseMetadata": {"HTTPStatusCode": status}}
        raise ClientError(response, "Operation")

    return call


@pytest.mark.parametrize("code", ["AccessDeniedException", "CloudHsmAccessDeniedException"])
@pytest.mark.parametrize(
    ("cause", "outcome"),
    [
        ("with an explicit deny in a service control policy", "not-applicable"),
        (f"with an explicit deny in a service control policy: {POLICY}", "not-applicable"),
        ("because no service control policy allows the cloudhsm:DescribeBackups action", "not-applicable"),
        ("because no identity-based policy allows the cloudhsm:DescribeBackups action", "unknown"),
        ("with an explicit deny in a permissions boundary", "unknown"),
        ("with an explicit deny in a VPC endpoint policy", "unknown"),
        ("with an explicit deny", "unknown"),
    ],
)
def test_only_a_service_control_policy_excuses_a_region(code, cause, outcome) -> None:
    """IAM user guide, troubleshoot access denied error messages."""

    def backups():
        with aws_errors("cloudhsm:DescribeBackups"):
            refusing(code, f"{REFUSED}cloudhsm:DescribeBackups {cause}", 400)()

    world = World()
    world.aws.regions = lambda: [REGION, "sa-east-1"]
    connection = world.hsmctl()
    world.aws.plane_in = lambda region, _: world.plane if region == REGION else SimpleNamespace(backups=backups)
    copies = Ok(connection.use(PostureChecks).copies_elsewhere())
    facts = ClusterFacts(cluster=three_hsms(), account=OWN, at=NOW, status=Ok(None), copies=copies)
    assert judge_cluster(facts, only=["BK-03"])[0].outcome == outcome


STRANGER = refusing("AccessDenied", "Access Denied")
MEMBER = refusing(
    "AccessDenied",
    f'{REFUSED}s3:GetLifecycleConfiguration on resource: "arn:aws:s3:::logs" '
    "because no resource-based policy allows the s3:GetLifecycleConfiguration action",
)
NO_RULES = refusing("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist", 404)
NO_BUCKET = refusing("NoSuchBucket", "The specified bucket does not exist", 404)


def listing(*pages):
    def call(**asked):
        number = int(asked.get("ContinuationToken", 0))
        more = {"ContinuationToken": str(number + 1)} if number + 1 < len(pages) else {}
        return {"Buckets": [{"Name": name} for name in pages[number].split()], **more}

    return call


@pytest.mark.parametrize(
    ("life_cycle", "buckets", "outcome"),
    [
        (STRANGER, listing(""), "not-applicable"),
        (MEMBER, listing("logs-old"), "not-applicable"),
        (STRANGER, listing("logs"), "unknown"),
        (STRANGER, listing("logs-old", "logs"), "unknown"),
        (STRANGER, STRANGER, "unknown"),
        (NO_BUCKET, listing(""), "unknown"),
        (NO_RULES, listing("logs"), "kept"),
    ],
)
def test_a_bucket_is_foreign_only_if_the_account_is_seen_not_to_own_it(life_cycle, buckets, outcome) -> None:
    """S3 user guide, troubleshoot access denied errors: only the bucket's organization is told the cause."""
    trail = {"Name": "all", "TrailARN": f"arn:aws:cloudtrail:{REGION}:{OWN}:trail/all", "S3BucketName": "logs"}
    client = SimpleNamespace(
        describe_trails=lambda **_: {"trailList": [trail]},
        get_trail_status=lambda **_: {"IsLogging": True},
        get_event_selectors=lambda **_: {},
        get_bucket_lifecycle_configuration=life_cycle,
        list_buckets=buckets,
    )
    trails = AwsAccountRecords(with_clients(lambda *_: client)).trails()
    facts = AccountFacts(account=OWN, region=REGION, at=NOW, trails=Ok(trails))
    assert judge_account(facts, only=["LG-03"])[0].outcome == outcome
