"""`net explain` names a host that it leaves out, unless the settings already leave it out."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.net.connectivity import scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.world import FakePlane, World, lab_context

from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.state.host_targets import remember_targets

OTHER = "cluster-c2c3c4c5c6c"


@pytest.mark.parametrize(("listed_hosts", "is_named"), [(None, True), (("app1",), False)])
def test_the_host_of_another_cluster(listed_hosts, is_named):
    document = scenario("same-vpc")
    cluster = cluster_of(document)
    other_hsm = replace(cluster.hsms[0], hsm_id="hsm-other", address="10.9.9.9")
    world = World(plane=FakePlane(cluster, replace(cluster, cluster_id=OTHER, hsms=(other_hsm,))))
    world.network = SnapshotNetwork(document["snapshot"])
    context = replace(
        lab_context(),
        clients=(ClientEntry(name="app1", source="eni-app"), ClientEntry(name="app2", source="10.9.9.1")),
        cluster={cluster.cluster_id: ClusterEntry(clients=listed_hosts)},
    )
    remember_targets(world.history, context.name, world.clock.now(), "app2", [other_hsm.address])
    explained = hsmctl(world, "net", "explain", cluster.cluster_id, context=context)
    assert explained.code == 0
    assert (f"not checked: app2 serves {OTHER}" in explained.err) is is_named
