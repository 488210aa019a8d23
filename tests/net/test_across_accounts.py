"""Paths through other accounts: judged with access to them, and without it unknown only where the answer lies there."""

import json

import pytest
from support.command_run import hsmctl
from support.net import organization as set_ups
from support.net.collected_networks import answers
from support.net.connectivity import row, scenario
from support.net.network_cases import by_group
from support.net.network_rows import ANYWHERE, allowed, denied, entry
from support.net.network_world import SnapshotNetwork, cluster_of, collector
from support.net.organization import EVERYWHERE, NETWORK, SPOKE, Organization
from support.world import connected

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings.entries import AccountEntry
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.query_accounts import MAX_SEARCHED_ACCOUNTS
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.endpoint import parse_client

pytestmark = pytest.mark.extended


def run(organization, accounts, *words):
    return hsmctl(organization.world(), *words, context=organization.context(accounts))


def explained(organization, accounts):
    """The one verdict of all HSMs, and the findings that are more than remarks."""
    pairs = run(organization, accounts, "net", "explain", "-o", "json").document["data"]["pairs"]
    (verdict,) = {pair["verdict"] for pair in pairs}
    return verdict, [finding for pair in pairs for finding in pair["findings"] if finding["severity"] != "info"]


def codes(findings):
    return {finding["code"] for finding in findings}


def other_accounts(organization):
    return {query.account for query in organization.queries} - {""}


WORKING = [
    (set_ups.shared_gateway, NETWORK, {NETWORK, SPOKE}),
    (set_ups.shared_gateway_to_site, NETWORK, {NETWORK}),
    (set_ups.foreign_spoke, SPOKE, {SPOKE}),
    (set_ups.peering, SPOKE, {SPOKE}),
    (set_ups.cluster_at_owner, "", set()),
    (set_ups.cluster_at_participant, NETWORK, {NETWORK}),
    (set_ups.inspection_vpc, NETWORK, {NETWORK}),
    (set_ups.peered_gateways, NETWORK, {NETWORK, SPOKE}),
]
"""Each set-up, the account that hides a part of it, and the accounts that must be read."""


@pytest.mark.parametrize(("set_up", "_hiding", "needed"), WORKING)
def test_with_access_a_working_path_is_allowed_and_no_further_account_is_read(set_up, _hiding, needed):
    organization = set_up()
    verdict, findings = explained(organization, EVERYWHERE)
    if set_up is set_ups.inspection_vpc:
        assert (verdict, codes(findings)) == ("unknown", {"RT_MIDDLEBOX"})
    else:
        assert (verdict, findings) == ("reachable", [])
    assert other_accounts(organization) == needed


@pytest.mark.parametrize(("set_up", "hiding", "_needed"), WORKING)
def test_without_access_a_working_path_names_the_owner_and_the_setting(set_up, hiding, _needed):
    organization = set_up()
    verdict, findings = explained(organization, {})
    assert other_accounts(organization) == set()
    if not hiding:
        assert (verdict, findings) == ("reachable", [])
        return
    assert (verdict, codes(findings)) == ("unknown", {"CROSS_ACCOUNT_OPAQUE"})
    for finding in findings:
        assert f"account {hiding}" in finding["sentence"]
        assert f"config set accounts.{hiding}.role" in finding["fix"]
        assert finding["action"] is None


def without_last_route(table_id):
    return lambda document: row(document, "RouteTables", table_id)["Routes"].pop()


def without_transit_route(table_id, index):
    return lambda document: document["snapshot"]["TgwRoutes"][table_id].pop(index)


def closed_acl(acl_id):
    return lambda document: row(document, "NetworkAcls", acl_id).update(Entries=denied())


def without_association(document):
    row(document, "TransitGatewayAttachments", "att-c")["Association"] = None


def dead_tunnels(document):
    for tunnel in document["snapshot"]["VpnConnections"][0]["VgwTelemetry"]:
        tunnel["Status"] = "DOWN"
    document["snapshot"]["TgwRoutes"]["tgw-rtb-1"].pop()


def closed_client_group(document):
    row(document, "SecurityGroups", "sg-app")["IpPermissionsEgress"] = []


def closed_cluster_group(document):
    row(document, "SecurityGroups", "sg-hsm")["IpPermissions"] = []


@pytest.mark.parametrize(
    ("set_up", "fault", "code", "without_access"),
    [
        (set_ups.shared_gateway, without_transit_route("tgw-rtb-1", 0), "TGW_NO_ROUTE", "unknown"),
        (set_ups.shared_gateway, without_last_route("rtb-c"), "RT_NO_ROUTE", "unknown"),
        (set_ups.shared_gateway, without_association, "TGW_NO_ASSOCIATION", "unknown"),
        (set_ups.shared_gateway, closed_acl("acl-ht"), "NACL_FWD_EGRESS_DENY", "blocked"),
        (set_ups.shared_gateway_to_site, dead_tunnels, "VPN_TUNNELS_ALL_DOWN", "unknown"),
        (set_ups.shared_gateway_to_site, closed_cluster_group, "SG_INGRESS_NO_MATCH", "blocked"),
        (set_ups.foreign_spoke, closed_acl("acl-c"), "NACL_FWD_EGRESS_DENY", "unknown"),
        (set_ups.foreign_spoke, without_association, "TGW_NO_ASSOCIATION", "blocked"),
        (set_ups.foreign_spoke, without_transit_route("tgw-rtb-1", 0), "TGW_NO_ROUTE", "blocked"),
        (set_ups.foreign_spoke, without_last_route("rtb-h"), "RT_NO_ROUTE", "blocked"),
        (set_ups.peering, without_last_route("rtb-c"), "RT_NO_ROUTE", "unknown"),
        (set_ups.peering, without_last_route("rtb-h"), "RT_NO_ROUTE", "blocked"),
        (set_ups.cluster_at_owner, closed_client_group, "SG_EGRESS_NO_MATCH", "blocked"),
        (set_ups.cluster_at_participant, closed_client_group, "SG_EGRESS_NO_MATCH", "unknown"),
        (set_ups.cluster_at_participant, closed_acl("acl-h"), "NACL_FWD_EGRESS_DENY", "blocked"),
        (set_ups.inspection_vpc, without_last_route("rtb-fw"), "RT_NO_ROUTE", "unknown"),
        (set_ups.inspection_vpc, without_last_route("rtb-c"), "RT_NO_ROUTE", "blocked"),
        (set_ups.peered_gateways, without_transit_route("tgw-rtb-2", 0), "TGW_PEERING_NO_STATIC", "unknown"),
        (set_ups.peered_gateways, without_transit_route("tgw-rtb-1", 0), "TGW_NO_ROUTE", "blocked"),
    ],
)
def test_a_fault_is_found_wherever_it_can_be_seen(set_up, fault, code, without_access):
    organization = set_up()
    fault(organization.document)
    verdict, findings = explained(organization, EVERYWHERE)
    assert verdict == "blocked"
    assert code in codes(findings)
    assert not codes(findings) & {"CROSS_ACCOUNT_OPAQUE", "PERMISSION_GAP"}
    verdict, findings = explained(organization, {})
    assert verdict == without_access
    assert (code in codes(findings)) == (without_access == "blocked")
    assert "PERMISSION_GAP" not in codes(findings)


@pytest.mark.parametrize(("set_up", "target"), [(set_ups.peering, "pcx-1"), (set_ups.foreign_spoke, "tgw-1")])
def test_a_missing_route_to_a_hidden_vpc_names_its_target(set_up, target):
    organization = set_up()
    without_last_route("rtb-h")(organization.document)
    _, findings = explained(organization, {})
    assert all(target in finding["fix"] for finding in findings if finding["severity"] == "block")


def test_behind_a_hidden_gateway_the_client_may_have_an_admitted_group():
    organization = set_ups.shared_gateway()
    by_group(organization.document)
    verdict, findings = explained(organization, {})
    assert (verdict, codes(findings)) == ("unknown", {"CROSS_ACCOUNT_OPAQUE"})
    assert "ONPREM_UNVERIFIABLE" not in run(organization, {}, "net", "explain", "-o", "wide").out


def test_a_participants_address_is_unknown_although_its_range_is_admitted():
    organization = set_ups.cluster_at_participant()
    row(organization.document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=["10.0.11.0/24"])]
    assert explained(organization, {})[0] == "unknown"


def test_access_to_one_account_leads_to_the_next_owner():
    verdict, findings = explained(set_ups.shared_gateway(), {NETWORK: AccountEntry(profile="network")})
    assert verdict == "unknown"
    assert all(SPOKE in finding["fix"] for finding in findings)


@pytest.mark.parametrize("kind", [None, NetworkKind.NETWORK_ACLS])
def test_an_account_that_refuses_is_named_with_the_reason_and_our_side_is_still_checked(kind):
    organization = set_ups.peering()
    organization.refusing = {(SPOKE, kind)}
    verdict, findings = explained(organization, EVERYWHERE)
    assert (verdict, codes(findings)) == ("unknown", {"CROSS_ACCOUNT_OPAQUE"})
    assert all("the role is not trusted" in finding["sentence"] for finding in findings)
    closed_acl("acl-h")(organization.document)
    assert explained(organization, EVERYWHERE)[0] == "blocked"


def test_an_account_that_denies_only_an_optional_read_still_counts():
    organization = set_ups.shared_gateway()
    organization.refusing = {(NETWORK, NetworkKind.TRANSIT_PROPAGATIONS)}
    assert explained(organization, EVERYWHERE) == ("reachable", [])


@pytest.mark.parametrize("set_up", [set_ups.shared_gateway, set_ups.peering, set_ups.peered_gateways])
def test_a_client_that_is_known_by_its_id_is_searched_for_along_the_routes(set_up):
    organization = set_up()
    organization.client = "eni-c"
    assert explained(organization, EVERYWHERE) == ("reachable", [])
    verdict, findings = explained(organization, {})
    assert (verdict, codes(findings)) == ("unknown", {"CLIENT_NOT_FOUND"})
    assert all("accounts." in finding["fix"] for finding in findings)


@pytest.mark.parametrize("client", ["eni-c", "sg-c"])
def test_a_client_in_a_listed_account_is_found_before_any_route_names_that_account(client):
    organization = set_ups.shared_gateway()
    organization.client = client
    assert explained(organization, dict.fromkeys((NETWORK, SPOKE), AccountEntry(role="reader"))) == ("reachable", [])


def test_the_owner_of_a_client_that_is_an_admitted_group_is_named():
    organization = set_ups.shared_gateway()
    by_group(organization.document)
    organization.client = "sg-c"
    _, findings = explained(organization, {})
    assert {SPOKE in finding["fix"] for finding in findings} == {True}


def test_the_search_for_a_client_is_limited():
    organization = set_ups.peering()
    organization.client = "eni-nobody"
    explained(organization, {f"{number:012}": AccountEntry(role="reader") for number in range(50)})
    assert len(other_accounts(organization)) == MAX_SEARCHED_ACCOUNTS


def test_exposure_lists_the_members_of_another_accounts_group_or_says_that_it_cannot():
    organization = set_ups.peering()
    by_group(organization.document)
    organization.client = "10.0.11.5"
    ran = run(organization, {}, "net", "exposure")
    assert ran.code == ExitCode.UNKNOWN
    assert "sg-c belongs to account 333333333333" in ran.out
    assert f"config set accounts.{SPOKE}.role" in ran.out
    sources = run(organization, EVERYWHERE, "net", "exposure", "-o", "json").document["data"]["sources"]
    assert [(source["name"], source["verdict"]) for source in sources] == [("eni-c", "exposed")]
    organization.client = "10.1.11.5"
    row(organization.document, "NetworkInterfaces", "eni-app")["Groups"].pop()
    assert run(organization, EVERYWHERE, "net", "exposure").code == ExitCode.OK


def test_the_owner_of_a_vpc_can_list_the_members_of_a_participants_group():
    assert run(set_ups.cluster_at_owner(), {}, "net", "exposure").code == ExitCode.OK
    assert run(set_ups.cluster_at_participant(), {}, "net", "exposure").code == ExitCode.UNKNOWN


def test_a_participant_cannot_call_the_unshared_subnets_closed():
    organization = set_ups.cluster_at_participant()
    row(organization.document, "SecurityGroups", "sg-hsm")["IpPermissions"] = [allowed(cidrs=["10.0.200.0/24"])]
    assert run(organization, {}, "net", "exposure").code == ExitCode.UNKNOWN
    assert run(organization, EVERYWHERE, "net", "exposure").code == ExitCode.OK


def test_exposure_does_not_place_a_range_behind_a_hidden_gateway_outside_aws():
    printed = run(set_ups.shared_gateway(), {}, "net", "exposure").out
    assert "not visible" in printed
    assert "outside AWS" not in printed


def test_a_saved_snapshot_knows_which_accounts_were_read(tmp_path):
    file = str(tmp_path / "net.json")
    organization = set_ups.shared_gateway()
    assert run(organization, EVERYWHERE, "net", "collect", "--out", file).code == ExitCode.OK
    assert run(organization, {}, "net", "explain", "--from-snapshot", file).code == ExitCode.OK
    ran = run(organization, {}, "net", "collect", "--out", file)
    assert ran.code == ExitCode.PARTIAL
    assert f"config set accounts.{NETWORK}.role" in ran.out
    assert "ec2:" not in ran.out
    assert NETWORK in run(organization, {}, "net", "explain", "--from-snapshot", file).out


def test_status_reads_other_accounts_too():
    assert NETWORK in run(set_ups.shared_gateway(), {}, "status").out
    status = run(set_ups.shared_gateway(), EVERYWHERE, "status", "-o", "json").document
    assert "the path from app is allowed" in json.dumps(status)


@pytest.mark.parametrize(
    ("name", "client", "calls", "rounds"),
    [
        ("same-vpc", "eni-app", 6, 2),
        ("peering", "eni-c", 7, 3),
        ("transit", "eni-c", 11, 4),
        ("vpn", "192.168.50.7", 14, 3),
        ("transit-vpn", "192.168.50.7", 16, 5),
        ("transit-dx", "192.168.50.7", 22, 6),
    ],
)
@pytest.mark.parametrize("accounts", [{}, EVERYWHERE])
def test_one_account_costs_few_requests_and_rounds_whatever_access_the_context_gives(
    name, client, calls, rounds, accounts
):
    organization = Organization(scenario(name), client, {})
    counter = RoundCounter(organization)
    connection = connected({AwsNetwork: organization}, organization.context(accounts))
    ends = Endpoints(cluster=cluster_of(organization.document), clients=(parse_client(client),))
    connection.use(NetCollector).collect(ends, shared_answers=counter)
    assert other_accounts(organization) == set()
    assert (organization.calls, len(counter.starts)) == (calls, rounds)


@pytest.mark.parametrize(("client", "rounds"), [("10.0.11.0/24", 3), ("subnet-app", 2), ("eni-app", 2)])
def test_the_platform_of_a_client_in_the_vpc_costs_no_round(client, rounds):
    document = json.loads(json.dumps(scenario("same-vpc")).replace("sn-app", "subnet-app"))
    host = row(document, "NetworkInterfaces", "eni-app")
    host |= {"Attachment": {"InstanceId": "i-app"}, "Groups": [{"GroupId": "sg-hsm"}], "OwnerId": ""}
    instance = {"InstanceId": "i-app", "SubnetId": "subnet-app", "PlatformDetails": "Linux/UNIX"}
    document["snapshot"]["Instances"] = [instance]
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry(5, "deny", ANYWHERE, (10_000, 30_000), out=True))
    reader = SnapshotNetwork(document["snapshot"])
    counter = RoundCounter(reader)
    ends = Endpoints(cluster=cluster_of(document), clients=(parse_client(client),))
    collection = collector(reader).collect(ends, shared_answers=counter)
    assert {pair.verdict for pair in answers(collection.document)} == {"reachable"}
    assert len(counter.starts) == rounds


class RoundCounter(dict):
    """Shared answers are asked about all queries of a round before the first one is sent."""

    def __init__(self, organization):
        self._organization = organization
        self.starts = set()

    def __contains__(self, query):
        self.starts.add(self._organization.calls)
        return False
