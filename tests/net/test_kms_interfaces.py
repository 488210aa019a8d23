"""The interfaces of a connected key store are no exposure; an interface that only copies their description is."""

from support.lab.lab_networks import plan

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.lab.network.address_plan import Topology
from hsmctl.lab.network.topology import healthy_network
from hsmctl.lab.network.vpc import with_key_store
from hsmctl.net.rules.exposure import Registered, find_exposure
from hsmctl.net.rules.snapshot import read_snapshot

PLAN = plan(Topology.SAME_VPC)
HSMS = tuple(
    Hsm(hsm_id=each.hsm_id, state=HsmState.ACTIVE, zone=each.zone, eni_id=each.eni_id, address=each.address)
    for each in PLAN.hsms
)


def test_only_interfaces_that_aws_manages_count_as_those_of_kms() -> None:
    document = with_key_store(healthy_network(PLAN), PLAN, "cks-1", "cluster-1", "sg-hsm")
    registered, interface = Registered(clients=(PLAN.client,), hsms=HSMS), document["NetworkInterfaces"][-1]

    def sources() -> list[str]:
        found = find_exposure(read_snapshot(document), registered, (2223,), members_known=True)
        return [each.source.name for each in found.opened]

    assert sources() == []
    interface["RequesterManaged"] = False
    assert sources() == [interface["NetworkInterfaceId"]]
    interface["Attachment"] = {"InstanceOwnerId": "444444444444"}
    assert sources() == [interface["NetworkInterfaceId"]]
