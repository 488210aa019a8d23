"""Each registered client gets its own result, however its source is written and whoever else is registered."""

import pytest
from support.command_run import hsmctl
from support.net.connectivity import row, scenario
from support.net.net_cli import data_of, net, world_of
from support.world import ACCOUNT

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import ClientEntry


def status_text(document, **sources):
    clients = tuple(ClientEntry(name=name, source=source) for name, source in sources.items())
    context = Context(name="prod", account_id=ACCOUNT, region="us-east-1", clients=clients)
    return hsmctl(world_of(document), "status", "-o", "json", context=context).out


@pytest.mark.parametrize("source", ["10.1.11.5", "10.1.11.5@vpc-c", "2600:BB:0::5"])
def test_status_finds_the_paths_of_an_address_in_any_form(source):
    document = scenario("peering")
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"].pop()
    assert "app cannot reach" in status_text(document, app=source)


@pytest.mark.parametrize(("source", "address"), [("10.1.11.5@vpc-c", "10.1.11.5"), ("2600:BB:0::5", "2600:bb::5")])
def test_json_has_the_plain_address_beside_the_registered_name(tmp_path, source, address):
    clients = (ClientEntry(name="app", source=source),)
    ran = net(world_of(scenario("peering")), tmp_path, "explain", "-o", "json", clients=clients)
    assert {(pair["client"], pair["name"]) for pair in ran.document["data"]["pairs"]} == {(address, "app")}


def test_one_address_in_two_vpcs_is_two_clients():
    sources = {"10.1.11.5@vpc-c", "10.1.11.5@vpc-n"}
    assert {pair["client"] for pair in data_of(scenario("peering"), "explain", *sources)["pairs"]} == sources


@pytest.mark.parametrize("typed", ["", "10.1.11.5", "10.1.11.5@vpc-c"])
def test_a_snapshot_knows_its_client_by_either_name(tmp_path, typed):
    world = world_of(scenario("peering"))
    file = str(tmp_path / "net.json")
    net(world, tmp_path, "collect", "--client", "10.1.11.5@vpc-c", "--out", file)
    ran = net(
        world, tmp_path, "explain", "--from-snapshot", file, "-o", "json", *(["--client", typed] if typed else [])
    )
    assert ran.document["data"]["pairs"][0]["client"] == (typed or "10.1.11.5")
    assert "not collected" not in ran.out + ran.err


def test_status_does_not_ask_ipv6_of_an_interface_beside_an_ipv6_client():
    text = status_text(scenario("peering"), other="2600:bb::5", app="eni-app")
    assert "other cannot reach" in text
    assert "app cannot reach" not in text


def test_explain_does_not_ask_ipv6_of_an_interface_beside_an_ipv6_client():
    pairs = data_of(scenario("peering"), "explain", "2600:bb::5", "eni-app")["pairs"]
    assert {(pair["client"], pair["family"]) for pair in pairs} == {("2600:bb::5", 6), ("eni-app", 4)}
