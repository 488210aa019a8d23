"""An HSM that is deleted between the listing of its cluster and the reading of the network is no network fault."""

from dataclasses import replace

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.net.network_world import SnapshotNetwork
from support.world import CLUSTER

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.net.rules.aws_query import NetworkKind

pytestmark = pytest.mark.extended

CHECKS = [("status",), ("net", "explain")]
LOOK_FOR_INTERFACE = "describe-network-interfaces"


class DeletingNetwork(SnapshotNetwork):
    """Lacks the interfaces of some HSMs, and calls `delete` when the first of them is asked for."""

    def __init__(self, snapshot, hsms, delete):
        self._eni_ids = {hsm.eni_id for hsm in hsms}
        self._delete = delete
        rows = [row for row in snapshot["NetworkInterfaces"] if row["NetworkInterfaceId"] not in self._eni_ids]
        super().__init__(snapshot | {"NetworkInterfaces": rows})

    def read(self, query):
        if query.kind is NetworkKind.INTERFACES and self._eni_ids & set(query.values):
            self._delete()
        return super().read(query)


@pytest.fixture
def world(tmp_path):
    return ShapedWorld(Shape(), tmp_path)


def lose_interfaces(world, hsms, state=HsmState.DELETE_IN_PROGRESS, error=None):
    """Let these HSMs lose their interface during the next check; AWS then reports this state, or fails."""
    changed = tuple(replace(hsm, state=state) if hsm in hsms else hsm for hsm in world.cluster.hsms)

    def delete():
        world.plane.held[CLUSTER] = replace(world.cluster, hsms=changed)
        world.plane.error = error

    world.network = DeletingNetwork(world.network.snapshot, hsms, delete)


@pytest.mark.parametrize("check", CHECKS)
def test_an_hsm_that_is_deleted_during_a_check_blocks_no_client(world, check):
    before = world.run(*check).code
    lose_interfaces(world, world.cluster.hsms[:1])
    ran = world.run(*check)
    assert LOOK_FOR_INTERFACE not in ran.out
    assert ran.code == before


@pytest.mark.parametrize("check", CHECKS)
def test_an_active_hsm_without_its_interface_is_reported(world, check):
    lose_interfaces(world, world.cluster.hsms[:1], HsmState.ACTIVE)
    assert world.run(*check).code == ExitCode.NO


def test_the_missing_interface_is_reported_if_aws_does_not_answer_again(world):
    lose_interfaces(world, world.cluster.hsms[:1], error=Unreachable("DescribeClusters", "throttled"))
    assert world.run("net", "explain").code == ExitCode.NO


def test_the_hsm_that_was_asked_about_is_not_left_out(world):
    deleted = world.cluster.hsms[0]
    lose_interfaces(world, [deleted])
    assert LOOK_FOR_INTERFACE in world.run("net", "explain", "--hsm", deleted.hsm_id).out


def test_a_cluster_that_loses_every_hsm_is_not_reachable(world):
    lose_interfaces(world, world.cluster.hsms)
    assert world.run("net", "explain").code == ExitCode.NO
