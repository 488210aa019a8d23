"""Ranges of ports behave as sets, and for every port the first ACL rule that names it decides."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.net.connectivity import ask, row
from support.net.network_cases import near
from support.net.network_rows import entry as entry_row

from hsmctl.base.errors import UsageError
from hsmctl.net.rules.acl import (
    LAST_RULE,
    Acl,
    AclRule,
    Crossing,
    PortRange,
    allowed_ports,
    check_crossing,
    ephemeral_ports,
    intersect,
    port_count,
    port_text,
    subtract,
    union,
)
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, NetVerdict
from hsmctl.net.rules.json_row import Row

HERE = Address.parse("10.0.0.7")
PORTS = st.integers(0, 60)
SPANS = st.tuples(PORTS, PORTS).map(lambda ends: (min(ends), max(ends)))
ENTRIES = st.builds(
    AclRule,
    number=st.integers(1, 50),
    egress=st.just(False),
    allow=st.booleans(),
    cidr=st.sampled_from([Cidr.parse("10.0.0.0/8"), Cidr.parse("10.0.0.0/24"), Cidr.parse("192.168.0.0/16")]),
    ports=SPANS,
)


def ports(spans: tuple[PortRange, ...]) -> set[int]:
    """The ports of some ranges."""
    return {port for low, high in spans for port in range(low, high + 1)}


def acl(*entries: AclRule, name: str = "acl-1") -> Acl:
    """An ACL with these rules."""
    rules = tuple(sorted(entries, key=lambda entry: entry.number))
    return Acl(
        id=name,
        vpc_id="vpc-1",
        subnet_ids=("subnet-1",),
        egress=tuple(rule for rule in rules if rule.egress),
        ingress=tuple(rule for rule in rules if not rule.egress),
    )


def entry(number: int, *, allow: bool, span: PortRange) -> AclRule:
    """An ingress rule for all addresses."""
    return AclRule(number=number, egress=False, allow=allow, cidr=Cidr.parse("0.0.0.0/0"), ports=span)


@given(st.lists(SPANS), SPANS)
def test_port_ranges_behave_like_sets(spans: list[PortRange], other: PortRange) -> None:
    merged = union(spans)
    assert ports(merged) == ports(tuple(spans))
    assert port_count(merged) == len(ports(tuple(spans)))
    assert ports(intersect(merged, other)) == ports(merged) & ports((other,))
    assert ports(subtract(merged, other)) == ports(merged) - ports((other,))


@given(st.lists(SPANS))
def test_a_union_has_the_fewest_ranges(spans: list[PortRange]) -> None:
    merged = union(spans)
    assert all(high + 1 < low for (_, high), (low, _) in pairwise(merged))


@given(st.lists(ENTRIES, max_size=8, unique_by=lambda entry: entry.number), SPANS)
def test_every_port_is_decided_by_the_first_rule_that_names_it(entries: list[AclRule], span: PortRange) -> None:
    rules = acl(*entries)
    found = allowed_ports(rules, egress=False, remote=HERE, span=span)
    expected = set()
    for port in range(span[0], span[1] + 1):
        named = [rule for rule in rules.ingress if rule.cidr.holds(HERE) and rule.ports[0] <= port <= rule.ports[1]]
        if named and named[0].allow:
            expected.add(port)
    assert ports(found.allowed) == expected
    denied = subtract((span,), (70, 80))
    for allowed in found.allowed:
        denied = subtract(denied, allowed)
    assert port_count(found.allowed) + port_count(denied) == port_count((span,))


def test_the_rule_that_denies_most_is_named() -> None:
    rules = acl(
        entry(10, allow=False, span=(0, 9)), entry(20, allow=False, span=(10, 99)), entry(30, allow=True, span=(0, 99))
    )
    assert allowed_ports(rules, egress=False, remote=HERE, span=(0, 99)).denied_by == 20
    assert allowed_ports(acl(), egress=False, remote=HERE, span=(0, 99)).denied_by == LAST_RULE


@pytest.mark.parametrize(
    ("platform", "expected"), [("linux", (32768, 60999)), ("windows", (49152, 65535)), ("", (1024, 65535))]
)
def test_reply_ports_depend_on_the_platform(platform: str, expected: PortRange) -> None:
    assert ephemeral_ports(platform) == expected


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ((0, 99), (0, 99), None),
        ((0, 99), (200, 300), FindingCode.NACL_SOME_TGW_SUBNETS_DENY),
        ((200, 300), (200, 300), FindingCode.NACL_RET_INGRESS_DENY),
        ((0, 49), (0, 99), FindingCode.NACL_EPHEMERAL_PARTIAL),
    ],
)
def test_several_subnets_block_only_if_all_deny(
    first: PortRange, second: PortRange, expected: FindingCode | None
) -> None:
    places = tuple(
        (f"subnet-{number}", acl(entry(100, allow=True, span=span), name=f"acl-{number}"))
        for number, span in enumerate((first, second))
    )
    found = check_crossing(Crossing(subnets=places, egress=False, remote=HERE), (0, 99), Direction.RETURN)
    assert (found.code if found else None) == expected


def test_a_partly_closed_acl_names_the_ports_that_pass() -> None:
    place = (("subnet-1", acl(entry(100, allow=True, span=(0, 24)))),)
    found = check_crossing(Crossing(subnets=place, egress=False, remote=HERE), (0, 99), Direction.RETURN)
    assert found is not None
    assert "25%" in found.sentence
    assert "(0-24)" in found.sentence
    assert port_text(((1, 1), (3, 4))) == "1, 3-4"


def test_the_fix_adds_a_rule_with_a_free_number_before_the_denying_one() -> None:
    rules = acl(entry(50, allow=False, span=(0, 99)), entry(49, allow=True, span=(200, 300)))
    crossing = Crossing(subnets=(("subnet-1", rules),), egress=False, remote=HERE)
    found = check_crossing(crossing, (7, 7), Direction.FORWARD)
    assert found is not None
    assert "--rule-number 48" in found.fix
    assert "--cidr-block 10.0.0.7/32" in found.fix


@pytest.mark.parametrize("protocol", ["-1", "6", "tcp", "TCP"])
def test_tcp_can_be_written_in_several_ways(protocol: str) -> None:
    rule = {"RuleNumber": 1, "Egress": True, "RuleAction": "allow", "CidrBlock": "0.0.0.0/0", "Protocol": protocol}
    rule |= {"PortRange": {"From": 5, "To": 6}}
    read = Acl.read(Row({"NetworkAclId": "acl-1", "Entries": [rule]}, "acl"))
    assert read.egress[0].ports == ((0, 65535) if protocol == "-1" else (5, 6))


def test_rules_for_other_protocols_are_ignored() -> None:
    rule = {"RuleNumber": 1, "Egress": True, "RuleAction": "deny", "CidrBlock": "0.0.0.0/0", "Protocol": "17"}
    assert Acl.read(Row({"NetworkAclId": "acl-1", "Entries": [rule]}, "acl")).egress == ()


def test_a_tcp_rule_without_ports_is_refused() -> None:
    rule = {"RuleNumber": 1, "Egress": True, "RuleAction": "deny", "CidrBlock": "0.0.0.0/0", "Protocol": "6"}
    with pytest.raises(UsageError, match=r"acl.Entries\[0\]"):
        Acl.read(Row({"NetworkAclId": "acl-1", "Entries": [rule]}, "acl"))


@pytest.mark.parametrize(
    "damage", [{"Egress": None}, {"RuleAction": "log"}, {"PortRange": {"From": 2223}}, {"PortRange": {"To": 2223}}]
)
def test_an_acl_entry_that_is_not_understood_gives_no_verdict(damage):
    document = near()
    row(document, "NetworkAcls", "acl-h")["Entries"].append(entry_row(200, "deny", "10.0.0.0/8", (2223, 2225)) | damage)
    assert ask(document).verdict is NetVerdict.UNKNOWN
