"""Proves the rules for paths across peered transit gateways."""

import copy

from support.net.connectivity import Document, ask, deciding, finding, row, scenario
from support.net.transit_rows import routes

from hsmctl.net.rules.finding import FindingCode, NetVerdict


def peered() -> Document:
    """`transit` with the client's VPC at another gateway, peered with the first, and static routes between them."""
    document = scenario("transit")
    snapshot = document["snapshot"]
    row(document, "RouteTables", "rtb-c")["Routes"][-1]["TransitGatewayId"] = "tgw-2"
    for section in ("TransitGatewayAttachments", "TransitGatewayVpcAttachments"):
        row(document, section, "att-c")["TransitGatewayId"] = "tgw-2"
    row(document, "TransitGatewayAttachments", "att-c")["Association"]["TransitGatewayRouteTableId"] = "tgw-rtb-2"
    snapshot["TransitGateways"].append({"TransitGatewayId": "tgw-2", "Options": {}})
    over = {"TransitGatewayAttachmentId": "att-p", "ResourceType": "peering"}
    snapshot["TransitGatewayAttachments"] += [
        over
        | {
            "TransitGatewayId": near,
            "ResourceId": far,
            "State": "available",
            "Association": {"TransitGatewayRouteTableId": table, "State": "associated"},
        }
        for near, far, table in (("tgw-1", "tgw-2", "tgw-rtb-1"), ("tgw-2", "tgw-1", "tgw-rtb-2"))
    ]
    to_hsms, to_client = routes(document)
    static = {"Type": "static", "State": "active"}
    snapshot["TgwRoutes"] = {
        "tgw-rtb-1": [
            to_hsms,
            {
                **static,
                "DestinationCidrBlock": "10.1.0.0/16",
                "TransitGatewayAttachments": [over | {"ResourceId": "tgw-2"}],
            },
        ],
        "tgw-rtb-2": [
            to_client,
            {
                **static,
                "DestinationCidrBlock": "10.0.0.0/16",
                "TransitGatewayAttachments": [over | {"ResourceId": "tgw-1"}],
            },
        ],
    }
    return document


def test_peered_transit_gateways_are_followed() -> None:
    pair = ask(peered())
    assert pair.verdict is NetVerdict.REACHABLE
    passed = [hop.id for hop in pair.forward.hops if hop.id.startswith("tgw-")]
    assert passed == ["tgw-2", "tgw-rtb-2", "tgw-1", "tgw-rtb-1"]


def test_peered_transit_gateways_need_static_routes() -> None:
    document = peered()
    document["snapshot"]["TgwRoutes"]["tgw-rtb-2"].pop()
    pair = ask(document)
    assert deciding(pair) == {FindingCode.TGW_PEERING_NO_STATIC}
    assert "--transit-gateway-attachment-id att-p" in finding(pair, FindingCode.TGW_PEERING_NO_STATIC).fix


def test_the_far_side_of_a_peering_in_another_account_is_unknown() -> None:
    document = peered()
    attachments = document["snapshot"]["TransitGatewayAttachments"]
    document["snapshot"]["TransitGatewayAttachments"] = [
        one for one in attachments if (one["TransitGatewayId"], one["TransitGatewayAttachmentId"]) != ("tgw-1", "att-p")
    ]
    pair = ask(document)
    assert deciding(pair) == {FindingCode.CROSS_ACCOUNT_OPAQUE}


def test_a_loop_between_peered_gateways_ends() -> None:
    document = peered()
    tables = document["snapshot"]["TgwRoutes"]
    over = copy.deepcopy(tables["tgw-rtb-1"][1]["TransitGatewayAttachments"])
    tables["tgw-rtb-1"][0]["TransitGatewayAttachments"] = over
    assert FindingCode.TGW_ROUTE_WRONG_ATTACHMENT in deciding(ask(document))


def test_group_references_do_not_work_through_two_transit_gateways() -> None:
    document = peered()
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = scenario("transit-group")["snapshot"][
        "SecurityGroups"
    ][0]["IpPermissions"]
    assert deciding(ask(document)) == {FindingCode.SG_REF_NOT_PRESERVED}
