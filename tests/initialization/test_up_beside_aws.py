"""AWS replaces the only HSM while `cluster up` is stopped."""

from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.initialization.empty_region import UP, EmptyRegion, Killed
from support.world import FakePlane, World, three_hsms

from hsmctl.aws.cluster import ClusterState
from hsmctl.host.rules.client_check import UNCONFIGURED

NEW_ADDRESS = "127.16.9.77"


def stop_once_the_host_is_configured(region):
    append = region.journal.append

    def append_or_die(kind, fields):
        if region.clients.hosts["app1"] != (UNCONFIGURED,):
            raise Killed
        append(kind, fields)

    region.journal.append = append_or_die
    with pytest.raises(Killed):
        region.run(*UP)
    region.journal.append = append
    return region.journal.written[-1]["operation"]


def test_the_host_with_the_old_address_is_not_taken_for_another_clusters(tmp_path):
    region = EmptyRegion(tmp_path)
    operation_id = stop_once_the_host_is_configured(region)
    (cluster,) = region.plane.held.values()
    (old,) = cluster.hsms
    successor = replace(old, hsm_id="hsm-successor00", address=NEW_ADDRESS)
    region.plane.held[cluster.cluster_id] = replace(cluster, hsms=(successor,))
    resumed = region.run("operation", "resume", operation_id, "--confirm", "orders")
    assert "configured for another cluster" not in resumed.out + resumed.err


def test_a_new_cluster_without_hsms_needs_one_first():
    cluster = replace(three_hsms(), state=ClusterState.UNINITIALIZED, hsms=())
    assert "hsmctl hsm add" in hsmctl(World(plane=FakePlane(cluster)), "status").out
