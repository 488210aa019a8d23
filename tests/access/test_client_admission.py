"""Which rule `client add` chooses, and which rules `client remove` takes back."""

from dataclasses import dataclass, field, replace
from types import SimpleNamespace

import pytest
from support.world import connected, lab_context, three_hsms

from hsmctl.access.client_admission import ClientAdmissions
from hsmctl.base.errors import Conflict, Denied
from hsmctl.base.settings.entries import ClientEntry
from hsmctl.cluster.admission import Admissions
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.admission import ClientOrigin, InboundRule, covers, rule_description

CLUSTER = replace(three_hsms(), vpc_id="vpc-1", security_group="sg-c")
APP1 = ClientOrigin(prefix="10.0.0.1/32", interface_id="eni-1", vpc_id="vpc-1", groups=("sg-1",))
APP2 = ClientOrigin(prefix="10.0.0.2/32", interface_id="eni-2", vpc_id="vpc-1", groups=("sg-2",))


@dataclass
class Groups:
    hosts: dict[str, ClientOrigin | None]
    rules: list[InboundRule] = field(default_factory=list)
    strangers: tuple[ClientOrigin, ...] = ()

    def admitted_by(self, _: object, peer: str) -> list[ClientOrigin]:
        origins = filter(None, (*self.hosts.values(), *self.strangers))
        return [origin for origin in origins if origin.interface_id and covers(peer, origin)]

    def origins(self, _: str, source: str) -> tuple[ClientOrigin, ...]:
        return tuple(filter(None, [self.hosts[source]]))

    def interface_ids(self, _: str, group: str) -> list[str]:
        return [origin.interface_id for origin in self.hosts.values() if origin and group in origin.groups]

    def inbound_rules(self, _: object) -> list[InboundRule]:
        return self.rules

    def use(self, service: type):
        clients = tuple(ClientEntry(name=name, source=name) for name in self.hosts)
        return connected({AwsClusterGroups: self}, replace(lab_context(), clients=clients)).use(service)


def own(peer: str, host: str = "") -> InboundRule:
    return InboundRule(peer=peer, description=rule_description(host))


@pytest.mark.parametrize(
    ("app1", "allowed", "peers"),
    [
        (APP1, (), ("sg-1",)),
        (replace(APP1, groups=("sg-2",)), (), ("10.0.0.1/32",)),
        (replace(APP1, default_group="sg-1"), (), ("10.0.0.1/32",)),
        (replace(APP1, vpc_id="vpc-2"), (), ("10.0.0.1/32",)),
        (APP1, ("10.0.0.0/24",), ()),
        (APP1, ("sg-1",), ()),
        (ClientOrigin(prefix="10.0.0.0/24"), ("10.0.0.0/25", "::/1"), ("10.0.0.0/24",)),
        (None, (), None),
    ],
)
def test_the_narrowest_lasting_rule(app1: ClientOrigin | None, allowed: tuple, peers: tuple | None) -> None:
    groups = Groups({"app1": app1, "app2": APP2}, [InboundRule(peer=peer) for peer in allowed])
    assert groups.use(Admissions).missing_peers(CLUSTER, "app1") == peers


@pytest.mark.parametrize(
    ("app1", "app2", "rules"),
    [
        (APP1, APP2, [own("sg-1")]),
        (APP1, None, [own("10.0.0.1/32")]),
        (None, APP2, [own("10.0.0.1/32", "app1"), own("10.0.0.9/32", "app9")]),
        (APP1, APP2, [own("10.0.0.0/24"), InboundRule(peer="sg-2")]),
    ],
)
def test_its_own_rule_is_taken_back(
    app1: ClientOrigin | None, app2: ClientOrigin | None, rules: list[InboundRule]
) -> None:
    (step,) = Groups({"app1": app1, "app2": app2}, rules).use(ClientAdmissions).plan_remove(CLUSTER, "app1").steps
    assert step.inputs["peers"] == rules[0].peer


@pytest.mark.parametrize(
    ("app2", "rule", "why"),
    [
        (APP2, InboundRule(peer="10.0.0.1/32", description="added by hsmctl users"), "hsmctl did not add the rule"),
        (APP2, own("10.0.0.0/24"), "app2 may need the rule"),
        (replace(APP2, groups=("sg-1",)), own("sg-1"), "app2 may need the rule"),
        (ClientOrigin(prefix="10.0.0.2/32"), own("sg-1"), "app2 may need the rule"),
        (None, own("sg-1"), "app2 may need the rule"),
        (APP2, own("sg-c"), "it is a member"),
        (APP2, own("10.0.0.2/32"), "no rule in sg-c"),
    ],
)
def test_any_other_rule_stays(app2: ClientOrigin | None, rule: InboundRule, why: str) -> None:
    groups = Groups({"app1": replace(APP1, groups=("sg-1", "sg-c")), "app2": app2}, [rule])
    with pytest.raises(Conflict, match=why):
        groups.use(ClientAdmissions).plan_remove(CLUSTER, "app1")


def test_of_two_rules_that_another_client_shares_one_stays() -> None:
    groups = Groups({"app1": APP1, "app2": APP2}, [own("10.0.0.0/24"), own("10.0.0.0/16")])
    plan = groups.use(ClientAdmissions).plan_remove(CLUSTER, "app1")
    assert plan.steps[0].inputs["peers"] == "10.0.0.0/24"
    assert plan.warnings[0] == "app1 can still connect: app2 may need the rule for 10.0.0.0/16"
    assert "hsmctl client configure app1 --cluster" in plan.warnings[-1]


@pytest.mark.parametrize("peer", ["10.0.0.0/24", "sg-1"])
def test_a_rule_that_admits_an_unregistered_machine_stays(peer: str) -> None:
    groups = Groups({"app1": APP1}, [own(peer, "app1")], (replace(APP2, groups=("sg-1",)),))
    with pytest.raises(Conflict, match=r"10\.0\.0\.2 may need the rule") as refusal:
        groups.use(ClientAdmissions).plan_remove(CLUSTER, "app1")
    assert "revoke-security-group-ingress" in refusal.value.hint


def test_a_range_whose_machines_cannot_be_listed_stays() -> None:
    groups = Groups({"app1": ClientOrigin(prefix="192.168.0.5/32")}, [own("192.168.0.0/24", "app1")])
    with pytest.raises(Conflict, match="cannot list them"):
        groups.use(ClientAdmissions).plan_remove(CLUSTER, "app1")


@pytest.mark.parametrize(
    ("app1", "strangers"),
    [
        pytest.param(APP1, (replace(APP2, interface_id=CLUSTER.hsms[0].eni_id),), id="only an HSM beside it"),
        pytest.param(ClientOrigin(prefix="10.0.0.0/24"), (), id="the host is that range"),
        pytest.param(ClientOrigin(prefix="10.0.0.1/32"), (APP1,), id="the host is named by its address"),
    ],
)
def test_a_range_that_nobody_else_needs_is_taken_back_and_named(app1: ClientOrigin, strangers: tuple) -> None:
    plan = Groups({"app1": app1}, [own("10.0.0.0/24")], strangers).use(ClientAdmissions).plan_remove(CLUSTER, "app1")
    assert "the rule admits every other address in 10.0.0.0/24 too" in plan.warnings


def test_the_empty_group_of_a_terminated_host_is_taken_back() -> None:
    assert Groups({"app1": None}, [own("sg-1", "app1")]).use(ClientAdmissions).plan_remove(CLUSTER, "app1").steps


def groups_in_ec2(describe):
    """The service on an EC2 that describes groups like this, and the list of the groups that it is asked to allow."""
    requested = []

    def authorize(**request):
        requested.extend(pair["GroupId"] for rule in request["IpPermissions"] for pair in rule["UserIdGroupPairs"])

    ec2 = SimpleNamespace(describe_security_groups=describe, authorize_security_group_ingress=authorize)
    return AwsClusterGroups(SimpleNamespace(aws=SimpleNamespace(client=lambda *_: ec2))), requested


@pytest.mark.parametrize(("protocol", "missing"), [("tcp", ["sg-2"]), ("udp", ["sg-1", "sg-2"])])
def test_a_rule_that_exists_is_not_requested_again(protocol, missing):
    rule = {"IpProtocol": protocol, "FromPort": 2223, "ToPort": 2225, "UserIdGroupPairs": [{"GroupId": "sg-1"}]}
    groups, requested = groups_in_ec2(lambda **_: {"SecurityGroups": [{"IpPermissions": [rule]}]})
    assert list(groups.peers_without_rule(CLUSTER, ["sg-1", "sg-2"])) == missing
    groups.admit(CLUSTER, ["sg-1", "sg-2"])
    assert requested == missing


def test_a_rule_is_added_without_the_permission_to_read_the_group():
    def deny(**_):
        raise Denied("ec2:DescribeSecurityGroups")

    groups, requested = groups_in_ec2(deny)
    groups.admit(CLUSTER, ["sg-1"])
    assert requested == ["sg-1"]
