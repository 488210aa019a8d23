"""The lab takes the commands that `net explain` prints, and refuses what AWS refuses."""

from collections.abc import Iterator
from types import SimpleNamespace

import boto3
import pytest
from support.forked_runs import hsmctl, own_lab
from support.lab.printed_fixes import run_printed_fixes
from support.net.connectivity import scenario

from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.lab.aws.network_edits import EC2_EDITS
from hsmctl.lab.aws.protocol import AwsError

pytestmark = pytest.mark.extended

ENTRY = {"NetworkAclId": "acl-h", "RuleNumber": "7", "Protocol": "-1", "RuleAction": "allow", "CidrBlock": "10.0.0.0/8"}
ROUTE = {"RouteTableId": "rtb-h", "DestinationCidrBlock": "10.1.0.0/16", "VpcPeeringConnectionId": "pcx-1"}


@pytest.fixture(scope="module")
def lab() -> Iterator[None]:
    with own_lab("--hsms 1 --zones 1 --seed-keys 0"):
        yield


@pytest.mark.usefixtures("lab")
def test_a_printed_fix_repairs_a_fault_until_it_is_injected_again() -> None:
    hsmctl("lab fault inject net-acl")
    run_printed_fixes()
    hsmctl("net explain")
    hsmctl("net probe")
    hsmctl("lab fault clear --all")
    hsmctl("lab fault inject net-acl")
    hsmctl("net explain", (1,))
    hsmctl("lab fault clear --all")


@pytest.mark.usefixtures("lab")
def test_a_group_or_a_subnet_stands_for_its_members() -> None:
    ec2 = boto3.Session().client("ec2")
    (host,) = (row for row in ec2.describe_network_interfaces()["NetworkInterfaces"] if "Attachment" in row)
    group_id = host["Groups"][0]["GroupId"]
    prefix = host["PrivateIpAddress"].replace(".11.5", ".11.0/24")
    groups = AwsClusterGroups(SimpleNamespace(aws=SimpleNamespace(client=lambda *_: ec2)))
    for source, named_groups in ((group_id, (group_id,)), (host["SubnetId"], ())):
        hsmctl(f"net explain --client {source}")
        assert [(origin.prefix, origin.groups) for origin in groups.origins("", source)] == [(prefix, named_groups)]
    assert groups.origins("", "sg-00000000") == groups.origins("", "subnet-00000000") == ()


@pytest.mark.parametrize(
    ("operation", "parameters", "code"),
    [
        ("CreateNetworkAclEntry", ENTRY | {"RuleNumber": "100"}, "NetworkAclEntryAlreadyExists"),
        ("CreateNetworkAclEntry", ENTRY | {"RuleNumber": "32767"}, "InvalidParameterValue"),
        ("CreateNetworkAclEntry", ENTRY | {"RuleAction": "permit"}, "InvalidParameterValue"),
        ("CreateNetworkAclEntry", ENTRY | {"CidrBlock": "everywhere"}, "InvalidParameterValue"),
        ("CreateNetworkAclEntry", ENTRY | {"Protocol": "6"}, "MissingParameter"),
        ("ReplaceNetworkAclEntry", ENTRY, "InvalidNetworkAclEntry.NotFound"),
        ("CreateRoute", ROUTE, "RouteAlreadyExists"),
        ("ReplaceRoute", ROUTE | {"VpcPeeringConnectionId": "pcx-2"}, "InvalidVpcPeeringConnectionID.NotFound"),
        ("ReplaceRoute", ROUTE | {"DestinationCidrBlock": "10.2.0.0/16"}, "InvalidRoute.NotFound"),
        ("DeleteRoute", ROUTE | {"DestinationCidrBlock": "10.0.0.0/16"}, "InvalidRoute.NotFound"),
        ("AcceptVpcPeeringConnection", ROUTE, "InvalidStateTransition"),
    ],
)
def test_a_refused_change_changes_nothing(operation: str, parameters: dict[str, str], code: str) -> None:
    document = scenario("peering")["snapshot"]
    with pytest.raises(AwsError, match=code):
        EC2_EDITS[operation][1](document, parameters)
    assert document == scenario("peering")["snapshot"]
