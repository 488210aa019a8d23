"""AWS gives the same answer as a file, a collected file is private, and denied calls are shown."""

import stat
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest
from support.command_run import hsmctl
from support.net.connectivity import scenario, snapshot_file
from support.net.net_cli import net, world_of
from support.net.network_world import SnapshotNetwork
from support.schema_check import validate
from support.world import World

from hsmctl.base.errors import Denied, ExitCode
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.net.rules.aws_query import NetworkKind


def explained(file: str) -> Any:
    return hsmctl(World(), "net", "explain", "--from-snapshot", file, "-o", "json").document["data"]


@pytest.mark.parametrize("name", ["same-vpc", "peering", "transit-zone", "vpn-without-tunnels", "direct-connect"])
def test_aws_and_its_snapshot_file_give_the_same_result(name: str, tmp_path: Path) -> None:
    document = scenario(name)
    client = document["client"].get("id") or document["client"]["addr"]
    world = world_of(document)
    live = net(world, tmp_path, "explain", "--client", client, "-o", "json")
    offline = explained(snapshot_file(name))
    assert live.document["account"] == "111122223333"
    verdicts = [(pair["hsm"], pair["verdict"]) for pair in live.document["data"]["pairs"]]
    assert verdicts[:3] == [(pair["hsm"], pair["verdict"]) for pair in offline["pairs"]]


def test_registered_clients_are_checked_by_name(tmp_path: Path) -> None:
    clients = (ClientEntry(name="app1", source="eni-c"), ClientEntry(name="ssh-only", host="app2"))
    ran = net(world_of(scenario("transit-zone")), tmp_path, "explain", clients=clients)
    assert ran.code == ExitCode.NO
    assert "app1 → hsm-3" in ran.out
    assert (
        net(
            world_of(scenario("transit-zone")),
            tmp_path,
            "explain",
            "--client",
            "ssh-only",
            clients=clients,
        ).code
        == 2
    )
    assert net(world_of(scenario("transit-zone")), tmp_path, "explain").code == ExitCode.USAGE


def test_a_denied_action_makes_the_verdict_unknown_and_is_named(tmp_path: Path) -> None:
    world = world_of(scenario("same-vpc"))
    assert isinstance(world.network, SnapshotNetwork)
    world.network.denied = {NetworkKind.NETWORK_ACLS}
    ran = net(world, tmp_path, "explain", "--client", "eni-app")
    assert ran.code == ExitCode.UNKNOWN
    assert "ec2:DescribeNetworkAcls" in ran.out
    collected = net(world, tmp_path, "collect", "--client", "eni-app", "--out", str(tmp_path / "net.json"))
    assert collected.code == ExitCode.PARTIAL
    assert "action:NetworkAcls" in collected.out


def test_another_account_is_refused_before_any_network_call(tmp_path: Path) -> None:
    world = world_of(scenario("same-vpc"))
    world.aws.error = Denied("wrong account", "it is another one")
    assert isinstance(world.network, SnapshotNetwork)
    out = tmp_path / "out"
    out.mkdir()
    for verb in (["explain"], ["exposure"], ["collect", "--out", str(out / "net.json")]):
        assert net(world, tmp_path, *verb, "--client", "eni-app").code == ExitCode.DENIED
    assert world.network.calls == 0
    assert list(out.iterdir()) == []


def test_a_collected_file_is_private_and_gives_the_same_result(tmp_path: Path) -> None:
    world = world_of(scenario("transit-zone"))
    file = tmp_path / "out" / "net.json"
    file.parent.mkdir()
    ran = net(world, tmp_path, "collect", "--client", "eni-c", "--out", str(file))
    assert ran.code == ExitCode.OK
    assert ran.out.startswith(f"✓ {file}: 1 client, 3 HSMs, ")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert list(file.parent.iterdir()) == [file]
    offline = explained(str(file))
    live = net(world, tmp_path, "explain", "--client", "eni-c", "-o", "json").document["data"]
    assert offline["pairs"] == live["pairs"]


def test_collect_takes_an_output_format(tmp_path: Path) -> None:
    world = world_of(scenario("same-vpc"))
    words = ("net", "collect", "-o", "json", "--client", "eni-app", "--out", str(tmp_path / "net.json"))
    document = hsmctl(world, *words, folder=tmp_path).document
    validate(document, "net.collect@1")
    assert document["data"]["calls"] > 0
    help_text = hsmctl(world, "net", "collect", "--help").out
    assert "--out FILE" in help_text
    assert "Output format" in help_text


@pytest.mark.parametrize("options", [(), ("--exposure",)])
def test_a_snapshot_needs_a_client(options: tuple[str, ...], tmp_path: Path) -> None:
    ran = net(world_of(scenario("same-vpc")), tmp_path, "collect", *options, "--out", str(tmp_path / "net.json"))
    assert ran.code == ExitCode.USAGE
    assert "no client to check" in ran.err
    assert not (tmp_path / "net.json").exists()


def test_a_device_is_never_replaced_by_a_file(tmp_path: Path) -> None:
    world = world_of(scenario("same-vpc"))
    assert net(world, tmp_path, "collect", "--client", "eni-app", "--out", "/dev/null").code == ExitCode.OK
    assert not Path("/dev/null").is_file()
    assert net(world, tmp_path, "collect", "--client", "eni-app", "--out", str(tmp_path)).code == ExitCode.USAGE
    assert net(world, tmp_path, "collect", "--client", "eni-app").code == ExitCode.USAGE


@pytest.mark.parametrize("options", [(), ("--fresh",)])
def test_a_second_command_sees_a_rule_that_was_just_removed(options, tmp_path):
    document = deepcopy(scenario("same-vpc"))
    world = world_of(document)
    assert net(world, tmp_path, "explain", "--client", "eni-app", *options).code == ExitCode.OK
    for group in document["snapshot"]["SecurityGroups"]:
        group["IpPermissions"].clear()
    assert net(world, tmp_path, "explain", "--client", "eni-app", *options).code == ExitCode.NO
