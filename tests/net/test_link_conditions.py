"""Each condition under which a peering, a VPN or Direct Connect carries packets, alone."""

from __future__ import annotations

import pytest
from support.net.connectivity import ask, deciding, row, scenario
from support.net.site_links import vpn

from hsmctl.net.rules.finding import FindingCode


@pytest.mark.parametrize(
    "status", ["initiating-request", "pending-acceptance", "provisioning", "rejected", "failed", "expired", "deleting"]
)
def test_only_an_active_peering_carries_packets(status):
    document = scenario("peering")
    assert deciding(ask(document)) == set()
    row(document, "VpcPeeringConnections", "pcx-1")["Status"]["Code"] = status
    assert deciding(ask(document)) == {FindingCode.PCX_NOT_ACTIVE}


@pytest.mark.parametrize("accepted", [2, None])
def test_one_tunnel_without_routes_does_not_block(accepted):
    document = scenario("vpn")
    first, second = vpn(document)["VgwTelemetry"]
    first["AcceptedRouteCount"] = 0
    second["AcceptedRouteCount"] = accepted
    assert deciding(ask(document)) == set()


def test_the_routes_of_a_tunnel_that_is_down_do_not_count():
    document = scenario("vpn")
    first, second = vpn(document)["VgwTelemetry"]
    first["AcceptedRouteCount"] = 0
    second["Status"] = "DOWN"
    assert FindingCode.VPN_NO_ACCEPTED_ROUTES in deciding(ask(document))
