"""An ordinary context on a lab with three client hosts and closed security groups."""

import json
import os
import tomllib
from collections.abc import Iterator

import boto3
import pytest
from support.forked_runs import data, hsmctl
from support.lab.rehearsal import Rehearsal, rehearsal

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def lab() -> Iterator[Rehearsal]:
    with rehearsal("--hsms 1 --zones 2 --seed-keys 2 --clients 3 --closed-groups") as running:
        yield running


def explained() -> dict[str, str]:
    return {pair["client"]: pair["verdict"] for pair in data("net explain --fresh", "pairs", (0, 1))}


def reaches(host: str) -> bool:
    return hsmctl(f"user list --client {host}", range(7)).code == 0


def test_the_printed_context_is_valid_and_holds_no_secret(lab: Rehearsal) -> None:
    printed = hsmctl("lab context prod").out
    assert tomllib.loads(printed) == tomllib.loads(lab.config.read_text())
    assert "# [profile prod]" in printed
    assert (lab.folder / "lab/secrets/aws_secret_access_key").read_text() not in printed
    assert hsmctl("lab context prod --aws-profile").out.strip() == (lab.folder / ".aws/config").read_text().strip()
    hsmctl("config check")


def test_the_command_that_the_context_names_lets_key_commands_be_rehearsed(lab: Rehearsal) -> None:
    without_token = lab.config.read_text()
    lab.config.write_text(without_token + hsmctl("lab clone-for prod --as-token").out)
    try:
        hsmctl("config check")
        assert hsmctl("key list -o name").out.split()
        hsmctl("key generate AES --label rehearsed")
        assert "rehearsed" in hsmctl("key list").out
    finally:
        lab.config.write_text(without_token)


def test_output_is_marked_as_the_labs_and_state_is_kept_apart(lab: Rehearsal) -> None:
    assert json.loads(hsmctl("cluster list -o json").out)["environment"] == "lab"
    assert json.loads(hsmctl("login status -o json").out)["environment"] == "lab"
    assert hsmctl("status -o nagios", range(4)).out.startswith("LAB ")
    cluster = data("cluster list", "[0].cluster_id")
    hsmctl(f"sync hold set {cluster} --reason test")
    assert list((lab.folder / "state/emulator/holds").iterdir())
    assert data("--lab sync hold list") == []
    hsmctl(f"sync hold release {cluster} --reason test")


def test_the_endpoint_may_come_from_the_profile_alone(lab: Rehearsal) -> None:
    def only_profile() -> None:
        del os.environ["AWS_ENDPOINT_URL"]
        os.environ["HSMCTL_CONFIG"] = str(lab.folder / "other.toml")

    (lab.folder / "other.toml").write_text("[context.prod]\nemulator = true\n[context.real]\n")
    hsmctl("cluster list", says="ACTIVE", prepare=only_profile)
    hsmctl("-c real cluster list", (2,), "localhost", prepare=only_profile)


def test_hosts_are_in_several_networks_and_all_are_admitted(lab: Rehearsal) -> None:
    assert [host.network for host in lab.hosts.values()] == ["same-vpc", "peering", "same-vpc"]
    assert list(explained().values()) == ["reachable"] * 3


@pytest.mark.parametrize(("host", "address"), [("app1", "11.5"), ("app2", "130.5")])
def test_a_revoked_rule_shuts_out_only_its_host(lab: Rehearsal, host: str, address: str) -> None:
    group = data("cluster show", "security_group")
    network = data("hsm list", "[0].address").rsplit(".", 2)[0]
    ec2 = boto3.Session().client("ec2")
    rule = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225, "CidrIp": f"{network}.{address}/32"}
    ec2.revoke_security_group_ingress(GroupId=group, **rule)
    assert list(explained().values()).count("blocked") == 1
    assert not reaches(host)
    assert reaches("app3")
    ec2.authorize_security_group_ingress(GroupId=group, **rule)
    assert reaches(host)


def test_a_rule_for_the_group_of_a_host_admits_it(lab: Rehearsal) -> None:
    group = data("cluster show", "security_group")
    ec2 = boto3.Session().client("ec2")
    filters = [{"Name": "attachment.instance-id", "Values": [lab.hosts["app3"].source]}]
    (interface,) = ec2.describe_network_interfaces(Filters=filters)["NetworkInterfaces"]
    ports = {"IpProtocol": "tcp", "FromPort": 2223, "ToPort": 2225}
    ec2.revoke_security_group_ingress(GroupId=group, CidrIp=f"{interface['PrivateIpAddress']}/32", **ports)
    assert not reaches("app3")
    rule = {**ports, "UserIdGroupPairs": [{"GroupId": interface["Groups"][0]["GroupId"]}]}
    ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])
    assert reaches("app3")
    assert set(explained().values()) == {"reachable"}


def test_a_closed_group_has_no_rule_for_a_fault_to_remove(lab: Rehearsal) -> None:
    hsmctl("lab fault inject net-group", (5,), "--closed-groups")


@pytest.mark.parametrize("name", ["lab", "default", "a.b"])
def test_a_name_that_cannot_be_used_is_refused(lab: Rehearsal, name: str) -> None:
    hsmctl(f"lab context {name}", (2,), f"context {name}")
