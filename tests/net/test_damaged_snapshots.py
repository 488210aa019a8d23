"""Proves that missing or damaged data in a snapshot gives unknown or a usage error, never a wrong verdict."""

import copy
from contextlib import suppress
from functools import cache
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.net.connectivity import NAMES, Document, ask, row, scenario

from hsmctl.base.errors import ExitCode, HsmctlError, UsageError
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.missing_data import ACTIONS

pytestmark = pytest.mark.extended

type Spot = tuple[Any, Any, str]
"""A container, a key in it, and the path to it."""
SECTIONS = sorted(set(ACTIONS) - {"Hsms", "Instances", "NatGateways", "PrefixLists"})


@cache
def undamaged(name: str):
    return ask(scenario(name))


@pytest.mark.parametrize("step", [4, pytest.param(1, marks=pytest.mark.slow)], ids=["some scenarios", "all"])
@pytest.mark.parametrize("section", SECTIONS)
def test_an_unread_section_makes_a_verdict_unknown_or_leaves_it(section: str, step: int) -> None:
    for name in NAMES[SECTIONS.index(section) % step :: step]:
        if section == "ClientVpnEndpoints" and "client-vpn" in name:
            continue  # its user then looks like a host on premises, whose verdict an old snapshot must keep
        document = scenario(name)
        before = undamaged(name)
        document["snapshot"][section] = None
        after = ask(document)
        assert after.verdict in (before.verdict, NetVerdict.UNKNOWN)
        if after.verdict is not before.verdict:
            assert ACTIONS[section] in {found.action for found in after.findings}
        del document["snapshot"][section]
        assert ask(document) == after


@pytest.mark.parametrize(
    ("address", "verdict"), [("10.200.1.7", NetVerdict.UNKNOWN), ("192.168.50.7", NetVerdict.BLOCKED)]
)
def test_unread_peerings_leave_only_the_users_of_a_client_vpn_unknown(address, verdict) -> None:
    document = scenario("client-vpn-route-for-one-subnet")
    document["snapshot"]["VpcPeeringConnections"] = None
    document["client"] = {**document["client"], "addr": address}
    assert ask(document).verdict is verdict


@pytest.mark.parametrize(
    "change", [{"Status": {"Code": "deleted"}}, {"TransitGatewayConfiguration": {"TransitGatewayId": "tgw-other"}}]
)
def test_unread_peerings_do_not_matter_for_an_endpoint_that_cannot_use_one(change) -> None:
    document = scenario("client-vpn-route-for-one-subnet")
    document["snapshot"]["VpcPeeringConnections"] = None
    document["snapshot"]["ClientVpnEndpoints"][0].update(change)
    assert ask(document).verdict is NetVerdict.BLOCKED


@pytest.mark.parametrize(
    ("name", "sections"),
    [
        ("same-vpc", ["Subnets", "RouteTables", "NetworkAcls", "SecurityGroups", "NetworkInterfaces"]),
        ("peering-group", ["VpcPeeringConnections"]),
        (
            "transit-group",
            ["TransitGateways", "TransitGatewayAttachments", "TransitGatewayVpcAttachments", "TgwRoutes"],
        ),
        ("vpn", ["VpnGateways", "VpnConnections"]),
        ("direct-connect", ["Vpcs", "VirtualInterfaces", "DxGateways", "DxAssociations"]),
    ],
)
def test_a_reachable_path_without_its_data_is_unknown(name: str, sections: list[str]) -> None:
    assert ask(scenario(name)).verdict is NetVerdict.REACHABLE
    for section in sections:
        document = scenario(name)
        document["snapshot"][section] = None
        pair = ask(document)
        assert pair.verdict is NetVerdict.UNKNOWN
        assert ACTIONS[section] in {found.action for found in pair.findings}


ABSENT_MEANS_NONE = (
    ".platform",
    ".port",
    ".hsms",
    ".NetworkInterfaces[].PrivateIpAddress",
    ".IpRanges",
    ".TransitGatewayAttachments[].Association",
    ".VpnConnections[].VpnGatewayId",
    ".RouteTables[].Associations[].SubnetId",  # an association can be with a gateway or a pool of addresses
    ".ClientVpnEndpoints",  # a snapshot from before Client VPN was read
    ".ClientVpnEndpoints[].ClientCidrBlock",  # an endpoint for IPv6 alone
    ".ClientVpnEndpoints[].TransitGatewayConfiguration",
)
"""Fields where null has a meaning: AWS leaves them out, or the document has a default."""


@pytest.mark.parametrize("name", NAMES)
def test_removing_a_value_never_gives_a_better_or_blocked_verdict(name: str) -> None:
    document = scenario(name)
    before = explain(load(document))
    for box, key, way in _spots(document):
        if isinstance(box, list) or way.startswith(".expect") or way.endswith(ABSENT_MEANS_NONE):
            continue
        value, box[key] = box[key], None
        with suppress(UsageError):
            for old, new in zip(before.pairs, explain(load(document)).pairs, strict=True):
                assert new.verdict in (old.verdict, NetVerdict.UNKNOWN), way
        box[key] = value


ODD = st.sampled_from(
    [
        None,
        0,
        -1,
        True,
        "",
        [],
        {},
        "x",
        2.5,
        ["x"],
        {"a": 1},
        "10.0.0.0/8",
        "::/0",
        "6",
        10**30,
        [None],
        "vpc-h",
        "vpn",
    ]
)


DAMAGE = st.lists(st.tuples(st.integers(0, 2000), st.booleans(), ODD), min_size=1, max_size=3)


@settings(max_examples=150, deadline=None)
@given(name=st.sampled_from(NAMES), damage=DAMAGE)
def test_a_damaged_document_only_raises_usage_errors(name: str, damage: list[tuple[int, bool, object]]) -> None:
    document = scenario(name)
    for pick, remove, odd in damage:
        spots = _spots(document)
        box, key, _ = spots[pick % len(spots)]
        if remove:
            del box[key]
        else:
            box[key] = copy.deepcopy(odd)
    try:
        report = explain(load(document))
    except HsmctlError:
        return
    assert report.exit_code in (ExitCode.OK, ExitCode.NO, ExitCode.UNKNOWN, ExitCode.PARTIAL)


@settings(max_examples=50)
@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
        lambda inner: st.lists(inner) | st.dictionaries(st.sampled_from(["client", "hsms", "snapshot", "kind"]), inner),
    )
)
def test_any_other_json_is_a_usage_error(document: object) -> None:
    with pytest.raises(UsageError):
        load(document)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"client": {"kind": "router", "id": "x"}}, "document.client.kind"),
        ({"client": {"kind": "ip", "addr": "somewhere"}}, "document.client.addr: it is not an address"),
        ({"client": {"kind": "eni", "id": "eni-app", "family": 5}}, "document.client.family"),
        ({"port": 70000}, "document.port: it is not a TCP port"),
        ({"hsms": [], "hsm": None}, "it names no HSM"),
        ({"snapshot": {"Subnets": {}}}, "snapshot.Subnets: it is dict, not a list"),
        ({"snapshot": {"Subnets": [{"SubnetId": 7}]}}, "snapshot.Subnets[0].SubnetId: it is int, not text"),
    ],
)
def test_a_malformed_document_is_refused_with_the_place(change: Document, words: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(scenario("same-vpc") | change)
    assert words in str(refused.value)
    assert refused.value.hint


def test_an_error_never_quotes_a_value() -> None:
    document = scenario("vpn")
    row(document, "VpnConnections", "vpn-1")["Options"]["LocalIpv4NetworkCidr"] = "hunter2-psk"
    with pytest.raises(UsageError) as refused:
        load(document)
    assert "hunter2" not in str(refused.value) + refused.value.hint


def test_a_secret_in_a_document_is_never_printed() -> None:
    document = scenario("direct-connect")
    document["snapshot"]["VirtualInterfaces"][0] |= {"authKey": "hunter2", "customerRouterConfig": "hunter2"}
    document["snapshot"]["VirtualInterfaces"][0]["bgpPeers"][0]["authKey"] = "hunter2"
    document["snapshot"]["VpnConnections"] = [
        {
            "VpnConnectionId": "vpn-9",
            "VpnGatewayId": "vgw-1",
            "State": "available",
            "CustomerGatewayConfiguration": "<xml>hunter2</xml>",
            "Options": {"StaticRoutesOnly": False, "TunnelOptions": [{"PreSharedKey": "hunter2"}]},
            "VgwTelemetry": [{"Status": "DOWN", "OutsideIpAddress": "203.0.113.9"}],
        }
    ]
    inquiry = load(document)
    assert "hunter2" not in repr(inquiry)
    assert "hunter2" not in repr(explain(inquiry))


def _spots(value: object, way: str = "") -> list[Spot]:
    """Every place in a document."""
    found: list[Spot] = []
    if isinstance(value, dict):
        for key, inner in value.items():
            found += [(value, key, f"{way}.{key}"), *_spots(inner, f"{way}.{key}")]
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            found += [(value, index, f"{way}[]"), *_spots(inner, f"{way}[]")]
    return found
