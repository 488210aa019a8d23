"""`net explain` names a host that it leaves out, unless the settings already leave it out."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.net.connectivity import scenario
from support.net.network_world import SnapshotNetwork, cluster_of
from support.state.remembered import damage
from support.world import NOW, FakePlane, World, lab_context

from hsmctl.base.settings.entries import ClientEntry, ClusterEntry
from hsmctl.state.host_targets import recall_targets, remember_targets
from hsmctl.state.rules.notes import HOST_TARGETS, HOSTS_OF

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


def test_a_host_with_unreadable_targets_is_not_known_to_serve_any_cluster():
    history = World().history
    remember_targets(history, "prod", NOW, "app2", ["10.9.9.9"])
    assert recall_targets(history, "prod", NOW) == {"app2": {"10.9.9.9"}}
    damage(history, HOST_TARGETS, cluster_id=HOSTS_OF + "prod")
    assert recall_targets(history, "prod", NOW) == {}
