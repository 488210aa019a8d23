"""Proves that clients with the protocol smithy-rpc-v2-cbor, as in Go and Terraform, can do what boto3 can."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from botocore import UNSIGNED
from botocore.awsrequest import AWSRequest
from botocore.exceptions import ClientError
from support.lab.emulated_aws import ANYBODY, REGION, BotoClient, EmulatedAws, add_hsm, backups, claim, cluster, refusal

from hsmctl.lab.aws.cbor_protocol import _cbor_to_json

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def aws(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmulatedAws]:
    with EmulatedAws(tmp_path_factory.mktemp("lab"), whole=True) as aws:
        yield aws


@pytest.fixture(scope="module")
def hsms(aws: EmulatedAws) -> BotoClient:
    client = aws.client(cbor=True)
    assert client.meta.service_model.resolved_protocol == "smithy-rpc-v2-cbor"
    return client


@pytest.mark.parametrize(
    ("encoded", "text"),
    [  # RFC 8949, appendix A
        ("c11a514b67b0", b"1363896240.0"),
        ("5f42010243030405ff", b'"AQIDBAU="'),
        ("bf6346756ef563416d7421ff", b'{"Fun": true, "Amt": -2}'),
        ("f7", b"null"),
    ],
)
def test_times_bytes_and_values_without_a_length_become_json(encoded: str, text: bytes) -> None:
    assert _cbor_to_json(bytes.fromhex(encoded)) == text


def test_a_cluster_in_a_vpc_made_through_ec2_lives_from_creation_to_deletion(
    aws: EmulatedAws, hsms: BotoClient
) -> None:
    ec2 = aws.client("ec2")
    vpc_id = ec2.create_vpc(CidrBlock="10.7.0.0/16")["Vpc"]["VpcId"]
    zones = [f"{REGION}{letter}" for letter in "ab"]
    subnets = [
        ec2.create_subnet(VpcId=vpc_id, CidrBlock=f"10.7.{number}.0/24", AvailabilityZone=zone)["Subnet"]["SubnetId"]
        for number, zone in enumerate(zones)
    ]
    tags = [{"Key": "Name", "Value": "made in Go"}]
    made = hsms.create_cluster(HsmType="hsm2m.medium", SubnetIds=subnets, Mode="FIPS", TagList=tags)["Cluster"]
    cluster_id = made["ClusterId"]
    assert (made["VpcId"], made["SubnetMapping"], made["TagList"]) == (
        vpc_id,
        dict(zip(zones, subnets, strict=True)),
        tags,
    )
    assert made["CreateTimestamp"] == aws.now.moment

    first = add_hsm(hsms, cluster_id, zones[0])
    claim(aws, hsms, cluster_id)
    assert cluster(hsms, cluster_id)["State"] == "INITIALIZED"
    aws.cloudhsm.activate(cluster_id)
    second = add_hsm(hsms, cluster_id, zones[1])
    assert [hsm["State"] for hsm in cluster(hsms, cluster_id)["Hsms"]] == ["ACTIVE", "ACTIVE"]
    shown = ec2.describe_network_interfaces(NetworkInterfaceIds=[second["EniId"]])["NetworkInterfaces"][0]
    assert (shown["VpcId"], shown["SubnetId"]) == (vpc_id, subnets[1])
    assert shown["Groups"][0]["GroupId"] == made["SecurityGroup"]

    backup_id = backups(hsms, clusterIds=[cluster_id])[0]["BackupId"]
    assert hsms.modify_backup_attributes(BackupId=backup_id, NeverExpires=True)["Backup"]["NeverExpires"] is True
    assert hsms.delete_backup(BackupId=backup_id)["Backup"]["DeleteTimestamp"] == aws.now.moment + timedelta(days=7)
    assert refusal(hsms, "delete_cluster", ClusterId=cluster_id)[0] == "CloudHsmInvalidRequestException"
    for hsm in (first, second):
        hsms.delete_hsm(ClusterId=cluster_id, HsmId=hsm["HsmId"])
    assert hsms.delete_cluster(ClusterId=cluster_id)["Cluster"]["State"] == "DELETE_IN_PROGRESS"
    assert cluster(hsms, cluster_id)["State"] == "DELETED"


def test_errors_are_those_of_the_service_model(aws: EmulatedAws, hsms: BotoClient) -> None:
    json = aws.client()
    for operation, asked in (
        ("create_hsm", {"ClusterId": ANYBODY, "AvailabilityZone": f"{REGION}a"}),
        ("create_cluster", {"HsmType": "hsm2m.medium", "SubnetIds": ["subnet-0123456789abcdef0"], "Mode": "FIPS"}),
        ("list_tags", {"ResourceId": "nothing-aaaaaaaaaaa"}),
    ):
        assert refusal(hsms, operation, **asked) == refusal(json, operation, **asked)


def test_requests_without_a_known_key_an_operation_or_cbor_are_refused(aws: EmulatedAws) -> None:
    def code(change: str, value: object) -> str:
        def edit(request: AWSRequest, **_: object) -> None:
            setattr(request, change, value)

        client = aws.client(cbor=True)
        client.meta.events.register("before-sign", edit)
        with pytest.raises(ClientError) as refused:
            client.describe_clusters()
        found: str = refused.value.response["Error"]["Code"]
        return found

    for broken in (b"{}", b"\xa0\xa0", b"\xa1\x80\x00"):  # cut off, two values, a list as a key
        assert code("data", broken) == "SerializationException"
    assert code("url", f"{aws.url}/service/BaldrApiService/operation/CreateBackup") == "UnknownOperationException"
    assert code("url", f"{aws.url}/elsewhere") == "UnknownOperationException"
    stranger = aws.client(key_id="AKIAIOSFODNN7EXAMPLE", cbor=True)
    with pytest.raises(ClientError, match="UnrecognizedClientException"):
        stranger.describe_clusters()
    stranger.meta.events.register("choose-signer", lambda **_: UNSIGNED)
    with pytest.raises(ClientError, match="MissingAuthenticationTokenException"):
        stranger.describe_clusters()


def test_other_services_with_this_protocol_answer_it_too(aws: EmulatedAws) -> None:
    metrics, now = aws.client("cloudwatch", cbor=True), datetime.now(UTC)
    metrics.put_metric_data(Namespace="mine", MetricData=[{"MetricName": "m", "Timestamp": now, "Value": 2.5}])
    found = metrics.get_metric_statistics(
        Namespace="mine",
        MetricName="m",
        StartTime=now - timedelta(hours=1),
        EndTime=now + timedelta(hours=1),
        Period=7200,
        Statistics=["Sum"],
    )["Datapoints"]
    assert [point["Sum"] for point in found] == [2.5]
