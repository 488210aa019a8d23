"""`net exposure` names every unregistered source that is allowed in; missing data is never taken for "nobody"."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.command_run import hsmctl
from support.net.connectivity import NAMES, Document, row, scenario, snapshot_file
from support.net.net_cli import net, world_of, written
from support.net.network_world import SnapshotNetwork
from support.schema_check import validate
from support.world import ACCOUNT, World, aws_context

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.rules.aws_query import NetworkKind, SelectBy


def exposure(tmp_path: Path, document: Document, *arguments: str) -> Any:
    ran = hsmctl(World(), "net", "exposure", "--from-snapshot", written(tmp_path, document), *arguments, "-o", "json")
    validate(ran.document, "net.exposure@1")
    assert ran.document["data"]["exit"] == ran.code
    return ran.document["data"]


def sources(data: Any) -> list[tuple[str, str | None]]:
    return [(source["name"], source["place"]) for source in data["sources"]]


def letting_in(document: Document, *cidrs: str) -> Document:
    """The scenario with the HSMs' group open to these prefixes only."""
    group = row(document, "SecurityGroups", "sg-hsm")
    ranges = [{"CidrIp": cidr} for cidr in cidrs]
    group["IpPermissions"] = [{"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "IpRanges": ranges}]
    return document


@pytest.mark.parametrize("name", NAMES)
def test_every_scenario_gives_a_document_that_fits_the_schema(name: str, tmp_path: Path) -> None:
    data = exposure(tmp_path, scenario(name))
    assert data["exit"] == {"exposed": 1, "unknown": 3, "closed": 0}[data["verdict"]]
    registered = {scenario(name)["client"].get("id"), scenario(name)["client"].get("addr")}
    assert registered.isdisjoint(source["name"] for source in data["sources"])


def test_only_registered_clients_means_closed(tmp_path: Path) -> None:
    data = exposure(tmp_path, scenario("same-vpc"))
    assert (data["verdict"], data["exit"], data["sources"]) == ("closed", 0, [])
    assert data["registered"] == ["eni-app"]


def test_unregistered_interfaces_with_an_allowed_group_are_listed(tmp_path: Path) -> None:
    document = scenario("same-vpc")
    document["client"] = {"kind": "ip", "addr": "192.168.1.1"}
    (interface,) = (row for row in document["snapshot"]["NetworkInterfaces"] if row["NetworkInterfaceId"] == "eni-app")
    interface["Attachment"] = {"InstanceId": "i-app", "DeviceIndex": 0}
    data = exposure(tmp_path, document)
    assert ("eni-app", "sn-app") in sources(data)
    assert data["exit"] == ExitCode.NO
    [source] = [source for source in data["sources"] if source["name"] == "eni-app"]
    assert source["hsms"] == ["hsm-1", "hsm-2", "hsm-3"]
    assert (source["instance_id"], source["address"]) == ("i-app", interface["PrivateIpAddress"])
    assert source["fix"] == "aws ec2 describe-security-group-rules --filters Name=group-id,Values=sg-hsm"
    assert exposure(tmp_path, document, "--client", "eni-app")["verdict"] == "closed"


def test_a_prefix_is_checked_from_each_subnet_it_covers(tmp_path: Path) -> None:
    data = exposure(tmp_path, letting_in(scenario("same-vpc"), "10.0.11.0/24"))
    assert sources(data) == [("10.0.11.0/24", "sn-app")]
    data = exposure(tmp_path, letting_in(scenario("same-vpc"), "10.0.11.5/32"))
    assert data["verdict"] == "closed"  # the registered client's own address


def test_sources_blocked_by_routes_or_acls_are_not_listed(tmp_path: Path) -> None:
    assert exposure(tmp_path, letting_in(scenario("same-vpc"), "0.0.0.0/0"))["verdict"] == "exposed"
    names = {name for name, _ in sources(exposure(tmp_path, letting_in(scenario("same-vpc"), "0.0.0.0/0")))}
    assert all(name.startswith("10.0.") for name in names)  # no gateway connects the internet
    document = letting_in(scenario("same-vpc"), "10.0.11.0/24")
    for acl in document["snapshot"]["NetworkAcls"]:
        acl["Entries"] = [entry for entry in acl["Entries"] if entry["Egress"]]
    assert exposure(tmp_path, document)["verdict"] == "closed"


def test_an_on_premises_range_is_exposed_through_its_link(tmp_path: Path) -> None:
    data = exposure(tmp_path, scenario("vpn"))
    assert ("192.168.0.0/16", None) in sources(data)
    everything = exposure(tmp_path, scenario("vpn"), "--client", "192.168.0.0/16", "--client", "eni-app")
    assert everything["verdict"] == "closed"


@pytest.mark.parametrize("section", ["NetworkInterfaces", "SecurityGroups", "Subnets", "RouteTables", "NetworkAcls"])
def test_missing_data_is_unknown(section: str, tmp_path: Path) -> None:
    document = letting_in(scenario("same-vpc"), "10.0.12.0/24", "10.0.11.0/24")
    document["snapshot"][section] = None
    data = exposure(tmp_path, document)
    assert (data["verdict"], data["exit"]) == ("unknown", 3)
    assert data["unknown"] or all(source["why"] for source in data["sources"])


def test_a_file_without_the_members_of_a_group_is_unknown(tmp_path: Path) -> None:
    world, file = world_of(scenario("same-vpc")), str(tmp_path / "net.json")
    assert net(world, tmp_path, "collect", "--client", "eni-app", "--out", file).code == ExitCode.OK
    assert hsmctl(World(), "net", "exposure", "--from-snapshot", file).code == ExitCode.UNKNOWN
    assert net(world, tmp_path, "collect", "--client", "eni-app", "--exposure", "--out", file).code == ExitCode.OK
    assert hsmctl(World(), "net", "exposure", "--from-snapshot", file).code == ExitCode.OK


def test_a_vpc_that_was_not_read_is_unknown(tmp_path: Path) -> None:
    document = letting_in(scenario("peering"), "10.1.0.0/16")
    snapshot = document["snapshot"]
    for section in ("Vpcs", "Subnets", "RouteTables"):
        snapshot[section] = [each for each in snapshot[section] if each["VpcId"] != "vpc-c"]
    data = exposure(tmp_path, document | {"client": {"kind": "ip", "addr": "192.168.1.1"}})
    assert data["verdict"] == "unknown"


@pytest.mark.parametrize(
    ("name", "clients", "found"),
    [
        ("same-vpc", ("eni-app",), []),
        ("same-vpc", (), ["eni-app"]),
        ("peering", ("eni-c", "eni-app"), ["10.1.11.0/24"]),
        ("vpn", ("eni-app",), ["192.168.0.0/16"]),
    ],
)
def test_all_sources_that_the_groups_allow_are_collected(
    name: str, clients: tuple[str, ...], found: list[str], tmp_path: Path
) -> None:
    world = world_of(scenario(name))
    entries = tuple(ClientEntry(name=f"app{number}", source=word) for number, word in enumerate(clients))
    ran = net(world, tmp_path, "exposure", "-o", "json", clients=entries)
    data = ran.document["data"]
    assert [source["name"] for source in data["sources"] if source["verdict"] == "exposed"] == found
    assert data["registered"] == [entry.name for entry in entries]
    assert isinstance(world.network, SnapshotNetwork)
    assert any(query.select_by is SelectBy.BY_GROUP for query in world.network.queries)


def test_a_denied_action_is_named(tmp_path: Path) -> None:
    world = world_of(scenario("same-vpc"))
    assert isinstance(world.network, SnapshotNetwork)
    world.network.denied = {NetworkKind.SECURITY_GROUPS}
    ran = net(world, tmp_path, "exposure", "--client", "eni-app")
    assert ran.code == ExitCode.UNKNOWN
    assert "ec2:DescribeSecurityGroups" in ran.out


def test_the_table_and_the_monitoring_line_name_the_sources() -> None:
    arguments = ("net", "exposure", "--from-snapshot", snapshot_file("vpn"))
    table = hsmctl(World(), *arguments)
    assert table.out.startswith("× 2 unregistered sources can reach the HSMs\n  registered: 192.168.50.7\n")
    assert hsmctl(World(), *arguments, "-o", "name").out == "eni-app\n192.168.0.0/16\n"
    line = hsmctl(World(), *arguments, "-o", "nagios")
    assert line.code == 2
    assert line.out.startswith("NET CRITICAL - 2 unregistered sources can reach the HSMs: eni-app, 192.168.0.0/16 |")


def audit_of_a_range(*clients: ClientEntry) -> str:
    document = letting_in(scenario("same-vpc"), "10.0.0.0/16")
    row(document, "NetworkInterfaces", "eni-app")["Attachment"] = {"InstanceId": "i-app", "DeviceIndex": 0}
    context = replace(aws_context(), clients=clients)
    return hsmctl(world_of(document), "posture", "check", "--rule", "NW-01", context=context).out


def with_unmarked_kms_interface(**changes: Any) -> Document:
    document = scenario("same-vpc")
    snapshot = document["snapshot"]
    cluster_group = row(document, "SecurityGroups", "sg-hsm")
    members = {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-hsm"}, {"GroupId": "sg-other"}]}
    cluster_group["IpPermissions"].append(members)
    cluster_group["IpPermissionsEgress"] = [members]
    snapshot["SecurityGroups"] += [{**cluster_group, "GroupId": name} for name in ("sg-kms", "sg-other")]
    neighbour = row(document, "NetworkInterfaces", "eni-app")
    address = neighbour["PrivateIpAddress"].rpartition(".")[0] + ".254"
    interface = {
        "SubnetId": neighbour["SubnetId"],
        "NetworkInterfaceId": "eni-kms",
        "PrivateIpAddress": address,
        "OwnerId": ACCOUNT,
        "RequesterManaged": False,
        "Attachment": {"InstanceOwnerId": "444444444444"},
        "Description": "KMS managed ENI for cluster cluster-1",
        "Groups": [{"GroupId": "sg-kms"}, {"GroupId": "sg-hsm"}],
    }
    snapshot["NetworkInterfaces"].append(interface | changes)
    return document


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({}, "unknown"),
        ({"Attachment": {}}, "exposed"),
        ({"Description": "Network interface for DBProxy orders"}, "exposed"),
        ({"Groups": [{"GroupId": "sg-hsm"}]}, "exposed"),
        ({"Groups": [{"GroupId": "sg-other"}]}, "exposed"),
        ({"Groups": [{"GroupId": "sg-hsm"}, {"GroupId": "sg-kms"}, {"GroupId": "sg-other"}]}, "exposed"),
    ],
)
def test_an_interface_that_may_be_of_kms_is_listed_as_unknown(changes: Any, verdict: str, tmp_path: Path) -> None:
    data = exposure(tmp_path, with_unmarked_kms_interface(**changes))
    assert [(source["name"], source["verdict"]) for source in data["sources"]] == [("eni-kms", verdict)]


def test_registering_the_group_of_kms_settles_the_doubt() -> None:
    world = world_of(with_unmarked_kms_interface())
    app = ClientEntry(name="app", source="eni-app")
    context = replace(aws_context(), clients=(app,))
    assert "source sg-kms" in hsmctl(world, "net", "exposure", context=context).out
    assert "KMS key store" in hsmctl(world, "posture", "check", "--rule", "NW-01", context=context).out
    context = replace(context, clients=(app, ClientEntry(name="kms", source="sg-kms")))
    assert hsmctl(world, "net", "exposure", context=context).code == ExitCode.OK


def test_the_audit_offers_to_register_an_instance_before_it_offers_to_revoke() -> None:
    out = audit_of_a_range()
    assert "app (i-app) is allowed in" in out
    assert out.index("config set clients.app.source i-app") < out.index("revoke-security-group-ingress")


def test_the_audit_does_not_name_a_registered_instance() -> None:
    assert "i-app" not in audit_of_a_range(ClientEntry(name="app", source="eni-app"))


def test_the_audit_does_not_overwrite_a_client_of_the_same_name() -> None:
    assert "clients.i-app.source i-app" in audit_of_a_range(ClientEntry(name="app", source="192.168.1.1"))
