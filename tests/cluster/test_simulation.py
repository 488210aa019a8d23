"""Plays random histories of changes and checks with faults and crashes."""

from __future__ import annotations

from itertools import count, islice

import pytest
from support.cluster.simulated_changes import Changes
from support.cluster.simulated_checks import Checks
from support.cluster.simulation import failure, history, problem, shortest

from hsmctl.connection import Connection


@pytest.mark.parametrize("histories", [100, pytest.param(500, marks=pytest.mark.slow)])
@pytest.mark.parametrize("first", range(0, 40_000, 10_000))
def test_no_short_history_breaks_a_promise(first: int, histories: int) -> None:
    short = (seed for seed in count(first) if len(history(seed)[1]) <= 5)
    assert list(filter(None, map(failure, islice(short, histories)))) == []


@pytest.mark.parametrize(
    ("kind", "events"),
    [
        (Changes, [("arrives late", 18), ("add", 0), ("clock set", 19), ("resume", 0)]),
        (Changes, [("zone full", 3), ("scale", 5), ("scale", 6), ("scale", 3)]),
        (Changes, [("laptop closed", 12), ("key created", 4), ("remove", 1)]),
        (Changes, [("laptop closed", 5), ("dies", 7), ("create", 0), ("resume", 0)]),
        (Changes, [("laptop closed", 8), ("arrives late", 12), ("add", 0), ("resume", 0)]),
        (Changes, [("key created", 5), ("hsm degraded", 0), ("scale", 1)]),
        (Changes, [("remove", 760), ("hsm degraded", 0), ("key created", 0), ("remove unequal", 387)]),
        (Checks, [("sync check", 0), ("disk", 0), ("new password", 0), ("sync check", 0), ("sync check", 0)]),
        (Checks, [("new password", 0), ("sync check", 0), ("damage", 0), ("sync check", 0)]),
    ],
)
def test_histories_that_once_failed(kind, events) -> None:
    assert problem(kind, events) == ""


@pytest.mark.parametrize("moment", range(20))
def test_a_laptop_that_sleeps_for_a_day_in_cluster_create_gets_one_cluster(moment, tmp_path) -> None:
    changes = Changes(tmp_path)
    changes.play([("laptop closed", moment), ("create", 0)])
    started = any(record["kind"] == "operation-started" for record in changes.journal.written)
    assert len(changes.cloud.bought) == started


def test_the_shortest_history_shows_why_a_late_answer_matters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Connection, "grace_time", 0.0)
    events = [("time passes", 3), ("arrives late", 12), ("keys differ", 0), ("add", 0), ("resume", 0), ("scale", 3)]
    assert "bought more than once" in problem(Changes, events)
    assert shortest(Changes, events) == [("arrives late", 12), ("add", 0), ("resume", 0)]
