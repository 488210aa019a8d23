"""Each registered client gets its own result, however its source is written and whoever else is registered."""

from __future__ import annotations

import pytest
from support.command_run import hsmctl
from support.net.connectivity import row, scenario
from support.net.net_cli import data_of, world_of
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


def test_status_does_not_ask_ipv6_of_an_interface_beside_an_ipv6_client():
    text = status_text(scenario("peering"), other="2600:bb::5", app="eni-app")
    assert "other cannot reach" in text
    assert "app cannot reach" not in text


def test_explain_does_not_ask_ipv6_of_an_interface_beside_an_ipv6_client():
    pairs = data_of(scenario("peering"), "explain", "2600:bb::5", "eni-app")["pairs"]
    assert {(pair["client"], pair["family"]) for pair in pairs} == {("2600:bb::5", 6), ("eni-app", 4)}
