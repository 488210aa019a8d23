"""`sync check --all-clusters` gives each cluster a row of its own, and ends with the worst result."""

import json
import threading
from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.host.memory_clients import MemoryCluster, MemoryConsole, MemoryConsoles, PointedConsoles
from support.status.scheduled_world import KEYS, ScheduledWorld
from support.world import CLUSTER

from hsmctl.aws.cluster import DRILL_TAG, ClusterState
from hsmctl.base.errors import Unreachable
from hsmctl.base.progress import PROGRESS
from hsmctl.base.secret import Secret, Source, SourceKind
from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import TokenEntry
from hsmctl.sync.checking.all_clusters import AllClusterChecks
from hsmctl.sync.rules.checking.request import SyncRequest

CHECK = ("sync", "check", "--all-clusters", "--require-keys")
SECOND = "cluster-b2b3c4d5e6f"


class TwoConsoles(MemoryConsoles):
    """A host that serves two clusters; `on_open` is told which one is asked for."""

    def __init__(self, first, second):
        super().__init__(first)
        self.second = second
        self.on_open = lambda cluster_id: None

    @contextmanager
    def open(self, host, cluster_id, config=""):
        self.on_open(cluster_id)
        yield MemoryConsole(self.second if cluster_id == SECOND else self.cluster, cluster_id, host)


@pytest.fixture
def world(tmp_path):
    world = ScheduledWorld.at(tmp_path)
    first = world.plane.held[CLUSTER]
    hsms = tuple(
        replace(hsm, hsm_id=f"hsm-second0000{number}", address=f"127.17.{number}.10")
        for number, hsm in enumerate(first.hsms)
    )
    world.plane.held[SECOND] = replace(first, cluster_id=SECOND, hsms=hsms, tags={"Name": "second"})
    second = MemoryCluster([hsm.hsm_id for hsm in hsms], tuple(hsm.address for hsm in hsms), keys=KEYS)
    world.consoles = TwoConsoles(world.consoles.cluster, second)
    return world


def verdicts(world, *options):
    rows = json.loads(world.run(*CHECK, *options, "-o", "json").out)["data"]["clusters"]
    return {row["cluster_id"]: row["verdict"] for row in rows}


def refuse_second(cluster_id):
    if cluster_id == SECOND:
        raise Unreachable("app1", "timed out")


def test_healthy_clusters_are_checked_at_the_same_time(world):
    both = threading.Barrier(2)
    world.consoles.on_open = lambda _: both.wait(60)
    ran = world.run(*CHECK)
    assert ran.code == 0
    assert "✓ second: No differences found in all 5 keys" in ran.out


@pytest.mark.parametrize(
    ("output", "code", "text"),
    [
        ("table", 1, "sync check lab --via each-hsm"),
        ("wide", 1, "2 clusters: 2 failed"),
        ("json", 1, '"verdict": "not in sync"'),
        ("jsonl", 1, f'{{"cluster_id": "{SECOND}"'),
        ("name", 1, f"{CLUSTER}\n{SECOND}\n"),
        ("nagios", 2, "CRITICAL - 2 clusters: 2 failed"),
        ("prometheus", 1, f'cluster="{CLUSTER}",environment="aws",region="eu-central-1"}} 2.0'),
        ("junit", 1, f'name="{SECOND}"'),
    ],
)
def test_a_lost_key_counts_before_a_cluster_that_was_not_read(world, output, code, text):
    world.lose_key()
    world.consoles.on_open = refuse_second
    ran = world.run(*CHECK, "-o", output)
    assert ran.code == code
    assert text in ran.out


def test_a_cluster_that_hangs_costs_only_its_row(world, caplog):
    released = threading.Event()
    waiting_thread = threading.current_thread()

    def use_up_the_time(record):
        if threading.current_thread() is waiting_thread and record.getMessage() == "1 of 2 answered":
            world.clock.sleep(3600)

    world.consoles.on_open = lambda cluster_id: cluster_id == SECOND and released.wait()
    caplog.set_level("DEBUG", PROGRESS.name)
    PROGRESS.addFilter(use_up_the_time)
    try:
        assert verdicts(world) == {CLUSTER: "no difference seen", SECOND: "unknown"}
    finally:
        PROGRESS.removeFilter(use_up_the_time)
        released.set()


def test_a_key_that_is_being_copied_neither_alarms_nor_hides_another_cluster(world):
    world.run(*CHECK)
    world.clock.sleep(60)
    world.consoles.cluster.keys += (replace(KEYS[0], reference="0x99", label="new", coverage="inconsistent"),)
    assert world.run(*CHECK, "-o", "nagios").code == 0
    world.consoles.on_open = refuse_second
    assert world.run(*CHECK).code == 3


def test_a_requirement_that_is_not_met_has_no_tick_and_is_not_ok(world):
    words = ("sync", "check", "--all-clusters", "--via", "host", "--require-scope", "full")
    assert world.run(*words).out.startswith("?")
    assert world.run(*words, "-o", "nagios").code == 1


@pytest.mark.parametrize(
    "change",
    [
        {"state": ClusterState.UNINITIALIZED},
        {"tags": {DRILL_TAG: "1"}, "source_backup_id": "backup-a2b3c4d5e6f"},
        {"region": "ap-south-1"},
    ],
)
def test_clusters_that_need_no_check_are_skipped(world, change):
    world.plane.held[SECOND] = replace(world.plane.held[SECOND], **change)
    assert verdicts(world)[SECOND] == "skipped"
    assert world.run(*CHECK).code == 0


def test_a_deleted_cluster_fails_only_if_the_context_names_it(world):
    world.plane.held[SECOND] = replace(world.plane.held[SECOND], state=ClusterState.DELETED)
    assert world.run(*CHECK).code == 0
    world.context = replace(world.context, clusters=(CLUSTER, SECOND))
    assert world.run(*CHECK).code == 3


def test_a_region_without_clusters_fails(world):
    world.plane.held.clear()
    assert world.run(*CHECK).code == 5


def test_only_a_cluster_that_no_host_serves_may_be_left_out(world):
    world.consoles.on_open = refuse_second
    assert "config set clusters" not in world.run(*CHECK).err
    world.consoles = PointedConsoles(world.consoles.cluster, app1=world.consoles.cluster.addresses)
    assert f"config set clusters {CLUSTER}\n" in world.run(*CHECK).err


def test_passwords_are_asked_for_before_the_threads_start(world):
    threads = []

    def ask(_):
        threads.append(threading.current_thread())
        return Secret("correct horse")

    context = replace(world.context, password=Source(SourceKind.PROMPT))
    world.hsmctl(context, folder=world.folder, ask=ask).use(AllClusterChecks).check(SyncRequest())
    assert threads == [threading.current_thread()] * 2


@pytest.mark.parametrize("options", [(CLUSTER,), ("--deep",), ("--via", "lab-node")])
def test_options_that_do_not_fit_are_refused(world, options):
    assert world.run(*CHECK, *options).code == 2


def test_a_context_of_tokens_is_refused(world):
    world.context = Context(name="site", tokens=(TokenEntry(name="a", module="/lib/a.so"),))
    assert world.run(*CHECK).code == 2


def test_a_check_that_skips_every_cluster_fails(world):
    del world.plane.held[CLUSTER]
    world.plane.held[SECOND] = replace(world.plane.held[SECOND], state=ClusterState.DELETE_IN_PROGRESS)
    assert world.run(*CHECK).code == 5
    assert world.run(*CHECK, "-o", "nagios").code == 3
