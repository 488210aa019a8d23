"""Proves that all HSMs are reachable in every network of the lab, and that each fault causes its finding code."""

from dataclasses import replace

import pytest
from support.lab.lab_networks import CASES, plan

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.lab.faults.fault import KINDS, Family, Fault, new_fault
from hsmctl.lab.faults.network import NET_FAULTS, check_possible, with_faults
from hsmctl.lab.lab_network import CERTIFICATE
from hsmctl.lab.network.address_plan import ALL_LINKS, NetworkPlan, Topology
from hsmctl.lab.network.topology import healthy_network
from hsmctl.lab_client.values import LAB_NETWORKS
from hsmctl.net.rules.explain import PathQuery, explain
from hsmctl.net.rules.finding import FindingCode, NetSeverity, NetVerdict, PairResult
from hsmctl.net.rules.snapshot import read_snapshot

pytestmark = pytest.mark.extended


def pairs(place: NetworkPlan, *faults: Fault) -> list[PairResult]:
    """The result of the network analysis for each HSM."""
    snapshot = read_snapshot(with_faults(healthy_network(place), place, faults))
    hsms = [
        Hsm(hsm_id=hsm.hsm_id, state=HsmState.ACTIVE, zone=hsm.zone, eni_id=hsm.eni_id, address=hsm.address)
        for hsm in place.hsms
    ]
    questions = [PathQuery(hsm=hsm, ports=(2223,), group_id="sg-hsm") for hsm in hsms]
    return [pair for host in place.hosts for question in questions for pair in explain(snapshot, host.client, question)]


@pytest.mark.parametrize("topology", Topology)
def test_every_hsm_is_reachable_without_faults(topology: Topology) -> None:
    found = pairs(plan(topology))
    assert [pair.verdict for pair in found] == [NetVerdict.REACHABLE] * 3
    assert [finding.code for pair in found for finding in pair.findings if finding.severity != NetSeverity.INFO] == []


@pytest.mark.parametrize(("topology", "name"), CASES)
def test_a_fault_is_explained_by_its_code(topology: Topology, name: str) -> None:
    place = plan(topology)
    expected = NET_FAULTS[name].codes[topology]
    for pair in pairs(place, Fault(name=name)):
        assert pair.verdict is (
            NetVerdict.DEGRADED if expected.severity is NetSeverity.DEGRADED else NetVerdict.BLOCKED
        )
        assert expected in {finding.code for finding in pair.findings}


@pytest.mark.parametrize("name", [name for name in NET_FAULTS if "hsm" in KINDS[name].takes])
def test_a_fault_in_the_zone_of_an_hsm_concerns_no_other(name: str) -> None:
    place = plan(Topology.TGW)
    found = pairs(place, Fault(name=name, hsm="hsm-2"))
    assert [pair.verdict for pair in found] == [NetVerdict.REACHABLE, NetVerdict.BLOCKED, NetVerdict.REACHABLE]


@pytest.mark.parametrize("clients", [1, 6])
@pytest.mark.parametrize("name", NET_FAULTS)
def test_with_all_links_a_fault_hits_only_its_own_client(name: str, clients: int) -> None:
    place = replace(plan(Topology.SAME_VPC), has_all_links=True, clients=clients)
    host = next(host for host in place.hosts if host.topology is NET_FAULTS[name].hits)
    fault = Fault(name=name, hsm="hsm-2" if "hsm" in KINDS[name].takes else None)
    failing = [pair for pair in pairs(place, fault) if pair.primary]
    assert {pair.client for pair in failing} == {host.client_name}
    assert {pair.primary.code for pair in failing} <= set(NET_FAULTS[name].codes.values())


def test_faults_add_up() -> None:
    first, second, _ = pairs(plan(Topology.PEERING), Fault(name="net-route", hsm="hsm-1"), Fault(name="net-group"))
    assert {FindingCode.RT_NO_ROUTE, FindingCode.SG_INGRESS_NO_MATCH} <= {finding.code for finding in first.findings}
    assert FindingCode.RT_NO_ROUTE not in {finding.code for finding in second.findings}


def test_faults_of_deleted_hsms_are_ignored() -> None:
    found = pairs(plan(Topology.PEERING), Fault(name="net-acl", hsm="hsm-9"))
    assert [pair.verdict for pair in found] == [NetVerdict.REACHABLE] * 3


def test_a_fault_that_cannot_be_is_refused() -> None:
    with pytest.raises(Conflict, match=r"is not possible here: the network is peering, not vpn"):
        check_possible("net-tunnels", Topology.PEERING)
    with pytest.raises(UsageError, match="needs --hsm"):
        new_fault("net-zone-detached")
    with pytest.raises(UsageError, match="does not take --hsm"):
        new_fault("net-group", hsm="hsm-1")
    assert new_fault("net-acl") == Fault(name="net-acl")


def test_every_network_fault_can_be_asked_for_and_every_network_chosen() -> None:
    known = {kind.name for kind in KINDS.values() if kind.family is Family.NETWORK}
    assert known == {*NET_FAULTS, CERTIFICATE}
    assert set(LAB_NETWORKS) == {*Topology, ALL_LINKS}
