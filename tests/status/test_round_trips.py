"""`status`, `sync check` and `timeline` wait for two answers of AWS in turn: caller and clusters, then the rest."""

from dataclasses import replace
from threading import Barrier
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.status.timeline_world import logged
from support.world import CLUSTER, HSMS, World
from support.world_faults import healthy

from hsmctl.cluster.io.metrics import AwsMetrics


class Round:
    """Requests of which none is answered before all have been sent; one more or one less fails."""

    def __init__(self, requests):
        self._all_sent = Barrier(requests, timeout=5)

    def of(self, adapter, *methods):
        for name in methods:
            setattr(adapter, name, self._delayed(getattr(adapter, name)))

    def _delayed(self, request):
        return lambda *arguments, **options: (self._all_sent.wait(), request(*arguments, **options))[1]


class TwoRounds(World):
    """A world that answers the caller and the clusters together, and then this number of other requests."""

    def __init__(self, requests):
        super().__init__()
        self.first, self.second = Round(2), Round(requests)
        self.audit.logs = {name: [logged(1, "CN_LOGIN")] for name in HSMS}
        identity = self.aws.identity(None)
        self.aws.identity = lambda _: identity
        self.first.of(identity, "caller")
        self.first.of(self.plane, "clusters")
        self.second.of(self.plane, "backups")
        self.second.of(self.trail, "cloudhsm_changes", "resource_events")
        self.second.of(self.audit, "streams", "entries")

    def stand_in(self, connection):
        super().stand_in(connection)
        self.second.of(connection.outside[AwsMetrics], "samples")
        self.second.of(connection.key_stores, "all")


@pytest.mark.parametrize(
    ("command", "requests"),
    [
        ("status", 6),
        ("status lab", 6),
        (f"status {CLUSTER}", 6),
        ("sync check", 2),
        ("sync check --via control", 2),
        (f"sync check {CLUSTER} --via control --timeout 1m", 2),
        ("timeline", 9),
        (f"timeline {CLUSTER}", 9),
    ],
)
def test_all_that_needs_only_the_clusters_is_asked_at_once(command, requests):
    ran = hsmctl(TwoRounds(requests), *command.split())
    assert ran.code == hsmctl(World(), *command.split()).code, ran.err


@pytest.mark.parametrize("command", ["status", "hsm add --dry-run"])
def test_the_client_is_read_beside_the_clusters_and_the_rest_of_its_path_at_once(command):
    world = healthy()
    world.plane.region = world.plane.held[CLUSTER].region
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], subnets={"us-east-1a": "sn-h1"})
    of_client = SimpleNamespace(read=world.network.read)
    of_path = SimpleNamespace(read=world.network.read)
    first = Round(2)
    first.of(world.plane, "clusters")
    first.of(of_client, "read")
    Round(6).of(of_path, "read")
    world.network.read = lambda query: (of_client if world.source in query.values else of_path).read(query)
    ran = hsmctl(world, *command.split(), context=world.context)
    assert ran.code == 0, ran.out + ran.err
    assert world.network.calls == 7
