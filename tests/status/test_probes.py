"""Probes, discovery and pacing of an exporter."""

import json
import logging
from contextlib import closing
from dataclasses import replace
from threading import Event
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from support.world import CLUSTER, FakeClock, FakePlane, World, three_hsms

from hsmctl.base.errors import Denied
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.status.batch_reader import SLOW_SECONDS, BatchReader
from hsmctl.status.io.prometheus import serve_in_background
from hsmctl.status.probes import Probes
from hsmctl.status.problem_log import ProblemLog
from hsmctl.status.region_collector import FORGET_SECONDS, Pacing, RegionCollector
from hsmctl.status.rules.targets import RequestQuota, region_targets
from hsmctl.status.status import StatusChecks, StatusOptions

OTHER = "cluster-zzzzzzzzzzz"
LONG = 60


def probes(**worlds):
    def collector(region, world):
        labels = {"environment": "lab", "context": "prod", "region": region}
        log = ProblemLog(labels, logging.getLogger(__name__).log)
        return RegionCollector(labels, lambda: BatchReader(world.hsmctl(), StatusOptions()), world.clock, 60, log=log)

    regions = [collector(*each) for each in worlds.items()]
    return closing(Probes(clock=FakeClock(), regions=regions, pacing=Pacing(FakeClock(), 10), exporters=()))


def values(served, seconds=LONG, **asked):
    return {family.name: family.samples[0][1] for family in served.probe(asked, seconds)}


def recorded(calls, function):
    return lambda *arguments: (calls.append(arguments), function(*arguments))[1]


def deny(ids=()):
    raise Denied("cloudhsm:DescribeClusters denied")


def test_a_batch_has_the_findings_of_status_for_fewer_requests():
    world = World(plane=FakePlane(three_hsms(), replace(three_hsms(), cluster_id=OTHER)))
    connection, metrics, backups = world.hsmctl(), [], []
    connection.use(StatusChecks).read_statuses(StatusOptions())  # the fake's CSR changes after its first answer
    expected = {
        each.cluster.cluster_id: each.findings for each in connection.use(StatusChecks).read_statuses(StatusOptions())
    }
    source = connection.outside[AwsMetrics]
    source.samples_across = recorded(metrics, source.samples_across)
    world.plane.backups = recorded(backups, world.plane.backups)
    reader = BatchReader(connection, StatusOptions())
    for _ in range(2):
        assert {name: each.findings for name, each in reader.read([CLUSTER, OTHER]).items()} == expected
    assert (len(metrics), len(backups)) == (2 * 4, 2)
    world.clock.sleep(SLOW_SECONDS)
    reader.read([CLUSTER])
    assert len(backups) == 3


def test_a_probe_has_the_metrics_that_come_from_facts():
    with probes(east=World()) as served:
        assert "hsmctl_certificates_unread" in values(served, cluster=CLUSTER)


def test_a_region_that_hangs_delays_no_other_and_stays_a_target():
    hung, free = World(), Event()
    hung.plane.clusters = lambda ids=(): (free.wait(), deny())
    with probes(east=hung, west=World()) as served:
        assert values(served, 0, region="east", cluster=CLUSTER) == {"hsmctl_probe_success": 0}
        assert values(served, region="west")["hsmctl_cluster_hsms"] == 3
        assert [each.labels["instance"] for each in served.targets("me:1", 0)] == ["prod/east", f"prod/west/{CLUSTER}"]
        assert len(served.targets("me:1", 0, again=True)) == 1
        free.set()
        assert len(served.targets("me:1", LONG, again=True)) == 2


def test_probes_are_answered_from_memory_until_a_reading_fails_or_nobody_asks():
    world = World()
    with probes(east=world) as served:
        assert values(served, cluster=CLUSTER)["hsmctl_probe_success"]
        world.plane.clusters = deny
        assert values(served, cluster=CLUSTER)["hsmctl_probe_success"]
        world.clock.sleep(61)
        values(served, cluster=OTHER)  # is read together with what is due
        failed = values(served, cluster=CLUSTER)
        assert failed["hsmctl_probe_success"] == 0
        assert "hsmctl_cluster_level" not in failed
        world.clock.sleep(FORGET_SECONDS)
        values(served, cluster="cluster-yyyyyyyyyyy")
        assert served.regions[0].size() == 1


def test_a_region_is_not_read_until_all_its_clusters_are():
    world = World(plane=FakePlane(three_hsms(), replace(three_hsms(), cluster_id=OTHER)))
    free = Event()
    with probes(east=world) as served:
        served.targets("me:1", LONG)
        values(served, cluster=CLUSTER)
        world.plane.clusters = lambda ids=(): (free.wait(), deny())
        is_read = values(served, 0)["hsmctl_place_read"]
        free.set()
    assert not is_read


def test_the_pages_over_http():
    with probes(east=World()) as served, serve_in_background("127.0.0.1", 0, served.families, served) as at:

        def page(path):
            with urlopen(f"http://{at[0]}:{at[1]}{path}", timeout=LONG) as answer:
                return answer.read().decode()

        values(served)
        (target,) = json.loads(page("/targets"))
        assert target["targets"] == [f"{at[0]}:{at[1]}"]
        query = "&".join(f"{name[8:]}={value}" for name, value in target["labels"].items() if "__param_" in name)
        assert f'hsmctl_cluster_level{{cluster="{CLUSTER}"' in page(f"/probe?{query}")
        assert "hsmctl_cluster_level" not in page(f"/probe?cluster={OTHER}")
        assert 'id="cloudhsmhsmfailed"' in page("/runbook")
        assert "hsmctl_probed_clusters" in page("/metrics")
        for wrong in ("context=other", "region=west", "cluster=../x", "target=x", "region=east&region=east"):
            with pytest.raises(HTTPError, match="400") as refused:
                page(f"/probe?{wrong}")
            refused.value.close()


def test_a_new_exporter_takes_its_share_and_nothing_else_moves():
    def assigned(number, *exporters):
        return [each.targets[0] for each in region_targets("prod", "east", [*map(str, range(number))], exporters)]

    moved = [new for old, new in zip(assigned(900, "a", "b"), assigned(900, "c", "b", "a"), strict=True) if old != new]
    assert set(moved) == {"c"}
    assert 250 < len(moved) < 350
    assert len(set(assigned(25, "a", "b", "c"))) == 1


def test_requests_are_spaced_for_each_account_and_region():
    clock = FakeClock()
    pacing = Pacing(clock, 4)
    for _ in range(9):
        for account, region in (("1", "east"), ("1", "west"), ("2", "east")):
            pacing.wait(RequestQuota(account, region, "kms"))
    assert clock.monotonic() == 2


def test_backups_are_read_again_when_the_cluster_has_changed():
    world = World()
    backups = []
    world.plane.backups = recorded(backups, world.plane.backups)
    cluster = three_hsms()
    world.plane.clusters = lambda ids=(): [cluster]
    reader = BatchReader(world.hsmctl(), StatusOptions())
    reader.read([CLUSTER])
    cluster = replace(cluster, hsms=cluster.hsms[:2])
    reader.read([CLUSTER])
    assert len(backups) == 2


def test_the_time_to_start_the_listings_is_part_of_the_wait_for_targets():
    clock = FakeClock()

    def results(_, seconds):
        clock.sleep(seconds or 3)
        return [None]

    regions = [SimpleNamespace(results=results, listed=None)]
    Probes(clock=clock, regions=regions, pacing=Pacing(clock, 10), exporters=()).targets("mon1:9555", 8, again=True)
    assert clock.monotonic() == 8
