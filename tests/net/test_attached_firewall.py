"""A firewall that is attached to a transit gateway directly: only its rules stay unknown."""

import pytest
from support.net.collected_networks import answers, collect
from support.net.connectivity import deciding, row
from support.net.inspected_networks import FIREWALL, attached_firewall
from support.net.network_rows import allowed, transit_route
from support.net.network_world import SnapshotNetwork

from hsmctl.net.rules.finding import FindingCode, Invisible


@pytest.fixture
def document():
    return attached_firewall()


def check(document):
    return answers(collect(document, SnapshotNetwork(document["snapshot"]), "eni-c").document)[0]


def test_the_path_is_unknown(document):
    pair = check(document)
    assert pair.verdict == "unknown"
    assert deciding(pair) == {FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE}


def test_its_only_doubt_is_the_firewall(document):
    doubts = {(finding.invisible, finding.fix_at) for finding in check(document).findings if finding.decides}
    assert doubts == {(Invisible.FIREWALL, "att-fw")}


def test_a_missing_route_behind_the_firewall_blocks(document):
    document["snapshot"]["TgwRoutes"]["tgw-rtb-fw"].pop()
    assert check(document).verdict == "blocked"


def test_a_route_back_to_the_firewall_is_an_ordinary_doubt(document):
    document["snapshot"]["TgwRoutes"]["tgw-rtb-fw"] = [transit_route("0.0.0.0/0", FIREWALL)]
    assert check(document).visible_verdict == "unknown"


def test_a_firewall_in_one_direction_degrades_the_path(document):
    tables = document["snapshot"]["TgwRoutes"]
    tables["tgw-rtb-1"].append(tables["tgw-rtb-fw"][0])
    assert check(document).visible_verdict == "degraded"


def test_a_rule_by_group_does_not_match_behind_the_firewall(document):
    for entry in (*document["snapshot"]["TransitGateways"], *document["snapshot"]["TransitGatewayVpcAttachments"]):
        entry.setdefault("Options", {})["SecurityGroupReferencingSupport"] = "enable"
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(groups=["sg-c"])]
    assert check(document).verdict == "blocked"


def test_a_firewall_without_a_table_is_not_given_the_one_that_leads_back_to_it(document):
    row(document, "TransitGatewayAttachments", "att-fw")["Association"] = None
    assert check(document).primary.only_shows_details
