"""Every connectivity scenario gets its verdict, and missing data is never taken for an answer."""

import json

import pytest
from support.net.connectivity import NAMES, ask, codes, deciding, finding, large_network, scenario

from hsmctl.base.errors import ExitCode
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import Direction, FindingCode, NetVerdict


def test_there_are_56_scenarios() -> None:
    assert len(NAMES) == 56


@pytest.mark.parametrize("name", NAMES)
def test_a_scenario_gets_its_verdict_and_its_codes(name: str) -> None:
    document = scenario(name)
    expected = document["expect"]
    pair = ask(document)
    assert pair.verdict == expected["verdict"].lower()
    assert set(expected["codes"]) <= codes(pair)
    assert not set(expected["absent"]) & codes(pair)


@pytest.mark.parametrize("name", [name for name in NAMES if scenario(name)["expect"]["per_hsm"]])
def test_a_scenario_gets_its_verdict_for_each_hsm(name: str) -> None:
    document = scenario(name)
    verdicts = [pair.verdict for pair in explain(load(document)).pairs]
    assert verdicts == [word.lower() for word in document["expect"]["per_hsm"]]


@pytest.mark.parametrize("name", NAMES)
def test_expected_results_in_a_scenario_are_not_read(name: str) -> None:
    document = scenario(name)
    full = explain(load(document))
    del document["expect"]
    assert explain(load(document)) == full


@pytest.mark.parametrize("name", NAMES)
def test_every_finding_has_a_sentence_evidence_and_a_fix(name: str) -> None:
    for pair in explain(load(scenario(name))).pairs:
        for found in pair.findings:
            assert found.sentence.endswith(".")
            assert found.evidence
            assert all(found.evidence)
            assert found.fix.split()[0] in ("aws", "hsmctl")
            assert bool(found.action) == (found.code is FindingCode.PERMISSION_GAP)


@pytest.mark.parametrize("name", NAMES)
def test_a_path_is_blocked_exactly_at_the_blocking_hop(name: str) -> None:
    for pair in explain(load(scenario(name))).pairs:
        for path in (pair.forward, pair.reply):
            either = (path.direction, Direction.BOTH)
            blocked = any(found.blocks and found.direction in either for found in pair.findings)
            assert any(hop.verdict == "blocked" for hop in path.hops) == blocked
            assert path.hops[0].id == (pair.client if path.direction is Direction.FORWARD else pair.hsm)
            assert path.hops[-1].id == (pair.hsm if path.direction is Direction.FORWARD else pair.client)


@pytest.mark.parametrize("name", NAMES)
def test_the_primary_finding_decides_the_verdict(name: str) -> None:
    pair = ask(scenario(name))
    if pair.verdict is NetVerdict.REACHABLE:
        assert pair.primary is None
    else:
        assert pair.primary is not None
        assert pair.primary.severity == {"blocked": "block"}.get(pair.verdict, pair.verdict)


@pytest.mark.parametrize(
    ("name", "cause", "consequence"),
    [
        ("peering-not-accepted", FindingCode.PCX_NOT_ACTIVE, FindingCode.RT_BLACKHOLE),
        ("vpn-without-tunnels", FindingCode.VPN_TUNNELS_ALL_DOWN, FindingCode.RT_NO_ROUTE),
        ("vpn-without-bgp", FindingCode.VPN_BGP_DOWN, FindingCode.RT_NO_ROUTE),
        ("vpn-without-propagation", FindingCode.VGW_PROPAGATION_OFF, FindingCode.RT_NO_ROUTE),
    ],
)
def test_the_cause_is_named_before_its_consequence(name: str, cause: FindingCode, consequence: FindingCode) -> None:
    pair = ask(scenario(name))
    assert pair.primary is not None
    assert (pair.primary.code, pair.primary.cause_of) == (cause, consequence)
    assert consequence in codes(pair)


def test_all_four_crossings_of_closed_acls_are_reported() -> None:
    assert deciding(ask(scenario("closed-acl-between-subnets"))) == {
        FindingCode.NACL_FWD_EGRESS_DENY,
        FindingCode.NACL_FWD_INGRESS_DENY,
        FindingCode.NACL_RET_EGRESS_DENY,
        FindingCode.NACL_RET_INGRESS_DENY,
    }


@pytest.mark.parametrize("name", NAMES)
def test_list_order_and_protocol_spelling_do_not_matter(name: str) -> None:
    document = scenario(name)
    before = ask(document)
    for value in list(document["snapshot"].values()):
        if isinstance(value, list):
            value.reverse()
    for table in document["snapshot"]["RouteTables"]:
        table["Routes"].reverse()
    for acl in document["snapshot"]["NetworkAcls"]:
        acl["Entries"].reverse()
        for entry in acl["Entries"]:
            entry["Protocol"] = {"6": "tcp"}.get(entry["Protocol"], entry["Protocol"])
    for group in document["snapshot"]["SecurityGroups"]:
        for rule in group["IpPermissions"] + group["IpPermissionsEgress"]:
            rule["IpProtocol"] = {"tcp": "6"}.get(rule["IpProtocol"], rule["IpProtocol"])
    after = ask(document)
    assert (after.verdict, codes(after)) == (before.verdict, codes(before))


def test_the_matrix_has_a_row_for_each_client_hsm_and_port() -> None:
    document = scenario("group-without-the-port")
    document["ports"] = [2223, 2225]
    document["clients"] = [document["client"], {"kind": "ip", "addr": "10.0.11.5"}]
    report = explain(load(document))
    asked = [(pair.client, pair.hsm, pair.port, pair.verdict) for pair in report.pairs]
    assert asked == [
        (client, hsm, port, verdict)
        for client in ("eni-app", "10.0.11.5")
        for hsm in ("hsm-1", "hsm-2", "hsm-3")
        for port, verdict in ((2223, "reachable"), (2225, "blocked"))
    ]
    assert report.asked == report.pairs[0]


@pytest.mark.parametrize(
    ("names", "exit_code"),
    [
        (["same-vpc"], ExitCode.OK),
        (["transit-hidden"], ExitCode.UNKNOWN),
        (["acl-windows-replies"], ExitCode.PARTIAL),
        (["transit-zone"], ExitCode.NO),
    ],
)
def test_the_exit_code_is_that_of_the_worst_pair(names: list[str], exit_code: ExitCode) -> None:
    assert explain(load(scenario(names[0]))).exit_code is exit_code


def test_degraded_comes_before_unknown_in_the_exit_code() -> None:
    degraded, unknown = (
        explain(load(scenario("acl-windows-replies"))),
        explain(load(scenario("transit-hidden"))),
    )
    mixed = type(degraded)(pairs=(*unknown.pairs, *degraded.pairs), asked=None)
    assert mixed.exit_code is ExitCode.PARTIAL


def test_a_range_of_clients_is_checked_in_parts() -> None:
    document = scenario("vpn")
    document["client"] = {"kind": "cidr", "addr": "192.168.0.0/15"}
    pair = ask(document)
    assert pair.client == "192.168.0.0/15"
    assert pair.verdict is NetVerdict.BLOCKED
    assert finding(pair, FindingCode.RT_NO_ROUTE).ranges == ("192.169.0.0/16",)
    assert finding(pair, FindingCode.SG_INGRESS_NO_MATCH).ranges == ("192.169.0.0/16",)
    assert finding(pair, FindingCode.ONPREM_UNVERIFIABLE).ranges == ("192.168.0.0/15",)


def test_a_range_that_overlaps_the_vpc_says_where_once() -> None:
    document = scenario("vpn")
    document["client"] = {"kind": "cidr", "addr": "10.0.128.0/17"}
    overlaps = [found for found in ask(document).findings if found.code is FindingCode.ONPREM_CIDR_OVERLAPS_VPC]
    assert [found.ranges for found in overlaps] == [("10.0.128.0/17",)]


def test_a_range_with_too_many_parts_is_unknown() -> None:
    document = scenario("vpn")
    document["client"] = {"kind": "cidr", "addr": "192.168.0.0/16"}
    entries = document["snapshot"]["NetworkAcls"][0]["Entries"]
    for number in range(2200):
        prefix = f"192.168.{number // 128}.{number % 128 * 2}/32"
        entries.append({**entries[0], "RuleNumber": 1000 + number, "CidrBlock": prefix})
    pair = ask(document)
    assert (pair.verdict, deciding(pair)) == (NetVerdict.UNKNOWN, {FindingCode.CIDR_TOO_FRAGMENTED})


def test_a_detached_cluster_group_is_a_warning() -> None:
    document = scenario("same-vpc")
    document["cluster"] = {"SecurityGroup": "sg-other"}
    pair = ask(document)
    assert pair.verdict is NetVerdict.REACHABLE
    assert codes(pair) == {FindingCode.HSM_SG_DETACHED}


def test_32_hsms_and_20_clients_are_checked() -> None:
    report = explain(load(large_network()))
    assert len(report.pairs) == 32 * 20 * 3
    assert {pair.verdict for pair in report.pairs} == {NetVerdict.REACHABLE}


def test_documents_survive_json() -> None:
    document = scenario("transit-group")
    assert explain(load(json.loads(json.dumps(document)))) == explain(load(document))
