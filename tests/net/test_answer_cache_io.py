"""Recent answers are used again, only for the same account, from a file that only its owner can read."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from support.net.connectivity import scenario
from support.net.network_world import SnapshotNetwork, cluster_of, collector
from support.world import FakeAws, FakeClock, FakePlane

from hsmctl.aws.account import Account
from hsmctl.base.settings import Context
from hsmctl.net.collect import Collection, NetCollector
from hsmctl.net.endpoints import Endpoints
from hsmctl.net.explain import load
from hsmctl.net.io.answer_cache import NetworkCache
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkKind

NAME = "transit-vpn"
CALLS = 13


class Runs:
    """Several runs of one account on one machine, each a new process with the same cache file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.clock = FakeClock()
        self.document = scenario(NAME)
        self.reader = SnapshotNetwork(self.document["snapshot"], self.clock)

    def service(self) -> NetCollector:
        return collector(self.reader, NetworkCache(self.path, self.clock), self.clock)

    def collect(self, service: NetCollector | None = None, *, fresh: bool = False) -> Collection:
        ends = Endpoints(cluster=cluster_of(self.document), clients=load(self.document).clients)
        return (service or self.service()).collect(ends, fresh=fresh)


@pytest.fixture
def runs(tmp_path: Path) -> Runs:
    return Runs(tmp_path / "state" / "network.json")


def test_within_15_seconds_all_answers_come_from_the_cache(runs: Runs) -> None:
    first = runs.collect()
    assert first.calls == CALLS
    runs.clock.sleep(15)
    again = runs.collect()
    assert again.calls == 0
    assert again.sections == first.sections
    assert again.oldest == first.oldest


def test_telemetry_expires_before_configuration(runs: Runs) -> None:
    runs.collect()
    runs.clock.sleep(16)
    runs.reader.queries.clear()
    runs.collect()
    assert {query.kind for query in runs.reader.queries} == {NetworkKind.TRANSIT_ROUTES, NetworkKind.VPNS}
    runs.clock.sleep(45)
    assert runs.collect().calls == CALLS


def test_a_long_running_service_uses_the_cache_unless_asked_for_fresh_data(runs: Runs) -> None:
    service = runs.service()
    runs.collect(service)
    runs.path.unlink()
    assert runs.collect(service).calls == 0
    assert runs.collect(service, fresh=True).calls == CALLS


def test_answers_from_distant_times_are_marked_mixed(runs: Runs) -> None:
    assert runs.collect().consistent
    runs.clock.sleep(31)
    again = runs.collect()
    assert not again.consistent
    assert (again.newest - again.oldest).total_seconds() == 31


def test_accounts_do_not_share_cached_answers(runs: Runs) -> None:
    runs.collect()
    other = runs.service()
    other.connection.account = Account(lambda: FakeAws(FakePlane(), account="999988887777"), Context())
    assert runs.collect(other).calls == CALLS


def test_answers_from_the_future_are_not_used(runs: Runs) -> None:
    runs.clock.sleep(60)
    runs.collect()
    runs.clock.sleep(-50)
    assert runs.collect().calls == CALLS


def test_denied_calls_are_not_cached(runs: Runs) -> None:
    runs.reader.denied = {NetworkKind.SUBNETS}
    runs.collect()
    runs.reader.denied = set()
    assert NetworkKind.SUBNETS not in {hole.kind for hole in runs.collect().holes}


def test_only_the_owner_can_read_the_file_and_old_answers_are_dropped(runs: Runs) -> None:
    runs.collect()
    assert runs.path.stat().st_mode & 0o777 == 0o600
    assert runs.path.parent.stat().st_mode & 0o777 == 0o700
    runs.clock.sleep(61)
    NetworkCache(runs.path, runs.clock).keep({})
    assert json.loads(runs.path.read_bytes())["answers"] == {}


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\xff",
        b"[]",
        b'{"format": 2, "answers": {}}',
        b'{"format": 1, "answers": []}',
        b'{"format": 1, "answers": {"k": {"rows": [], "fetched_at": "2026-11-23T02:10:00"}}}',
        b'{"format": 1, "answers": {"k": {"rows": 1, "fetched_at": "2026-11-23T02:10:00+00:00"}}}',
        b'{"format": 1, "answers": {"k": {"rows": [1], "fetched_at": "2026-11-23T02:10:00+00:00"}}}',
    ],
)
def test_an_unreadable_file_counts_as_empty(runs: Runs, content: bytes) -> None:
    runs.path.parent.mkdir()
    runs.path.write_bytes(content)
    assert runs.collect().calls == CALLS
    assert runs.collect().calls == 0


def test_a_failed_write_is_ignored(runs: Runs, tmp_path: Path) -> None:
    (tmp_path / "state").write_text("in the way")
    assert runs.collect().calls == CALLS


@pytest.mark.parametrize(("journal_time", "is_used"), [(None, True), (1000, True), (3000, False)])
def test_answers_from_before_a_change_are_dropped(tmp_path: Path, journal_time: int | None, is_used: bool) -> None:
    clock = FakeClock()
    path = tmp_path / "network.json"
    journal = tmp_path / "journal.jsonl"
    NetworkCache(path, clock).keep({"groups": NetworkAnswer(rows=(), fetched_at=clock.now())})
    os.utime(path, (2000, 2000))
    if journal_time:
        journal.touch()
        os.utime(journal, (journal_time, journal_time))
    assert (NetworkCache(path, clock, journal).answer("groups") is not None) is is_used
