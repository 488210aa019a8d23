"""Each limit in percent, and a forecast only where the history allows one."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.recovery.drill_world import reported
from support.state.remembered import keep
from support.world import CLUSTER, HSMS, NOW, World, lab_context, with_clients

from hsmctl.base.errors import Denied
from hsmctl.base.secret import Source, SourceKind
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.recovery.rules.capacity import LimitUse, add_measurement
from hsmctl.state.rules.observation import ListedKeyCount, Observation, Scope, keys_of
from hsmctl.state.rules.past_check import PastCheck
from hsmctl.status.rules.asymmetric_keys import count_asymmetric


def limits(world, **more):
    found = hsmctl(world, "cluster", "capacity", "-o", "json", **more).document["data"]["limits"]
    return {each["name"]: each for each in found}


@pytest.mark.parametrize(
    ("values", "level", "forecast"),
    [
        (range(100, 160, 10), "ok", "forecast needs 1 more day"),
        (range(100, 170, 10), "warn", "+10 a day, full in about 84 days"),
        (range(640, 710, 10), "bad", "+10 a day, full in about 30 days"),
        (range(10), "ok", "+1 a day, full in more than 2 years"),
        ([100] * 8 + [990, 100], "ok", "no growth in 10 days"),
        (range(860, 790, -10), "warn", "no growth in 7 days"),
    ],
)
def test_the_forecast_follows_steady_growth_and_no_spike(values, level, forecast):
    use = add_measurement(LimitUse(name="keys", limit=1_000), values[-1], dict(enumerate(values)))
    assert (use.level, use.forecast) == (level, forecast)


def test_the_fullest_hsm_counts():
    world = World()
    world.estate.keys[HSMS[1]] = (16_000,)
    assert [each["percent"] for each in limits(world).values()] == [96, None, 0, 0, 10, 50, 25]
    assert hsmctl(world, "cluster", "capacity").code == 1


def test_the_history_of_checks_stands_in_for_that_of_cloudwatch():
    world = World()
    for day in range(7):
        at, keys = NOW - timedelta(days=day), 700 - 100 * day
        check = PastCheck(at=at, scope=CLUSTER, verdict="in sync", says="", exit=0, keys=keys, replicas=())
        world.history.record(check, frozenset())
    assert limits(world)["keys"]["days_left"] == (16_666 - 5) // 100


@pytest.mark.parametrize(("secret", "level"), [(2_990, "ok"), (0, "unknown")])
def test_asymmetric_keys_are_counted_if_they_could_be_near_their_limit(tmp_path, secret, level):
    world, file = World(), tmp_path / "password"
    file.touch(0o600)
    file.write_text("correct horse")
    world.estate.keys = dict.fromkeys(HSMS, (3_000,))
    private_keys = [reported(number, object_class="private-key") for number in range(10)]
    world.consoles.cluster.keys = (*map(reported, range(10, 10 + secret)), *private_keys)
    found = limits(world, context=replace(lab_context(), password=Source(SourceKind.FILE, (str(file),))))
    assert (found["asymmetric keys"]["used"], found["asymmetric keys"]["level"]) == (10, level)


def test_a_metric_that_cannot_be_read_is_not_zero():
    world = World()
    world.estate.keys_error = Denied("cloudwatch:GetMetricData denied")
    assert (limits(world)["keys"]["used"], hsmctl(world, "cluster", "capacity").code) == (None, 6)


def test_months_of_a_metric_are_asked_for_by_the_day():
    periods = []

    def get_metric_data(**asked):
        periods.append(asked["MetricDataQueries"][0]["MetricStat"]["Period"])
        return {"MetricDataResults": []}

    metrics = AwsMetrics(with_clients(lambda *_: SimpleNamespace(get_metric_data=get_metric_data)))
    for span in (timedelta(minutes=15), timedelta(days=90)):
        metrics.samples(CLUSTER, HSMS, "HsmSessionCount", span)
    assert periods == [60, 86_400]


def listing(total, asymmetric, *users, at=NOW):
    scope = Scope(subjects=frozenset(map(keys_of, users)))
    return Observation(at=at, scope=scope, key_count=ListedKeyCount(total, asymmetric))


def large_world():
    world = World()
    world.estate.keys = dict.fromkeys(HSMS, (3_308,))
    return world


@pytest.mark.parametrize("command", [("sync", "check", "--via", "login"), ("cluster", "capacity")])
def test_status_and_metrics_know_the_asymmetric_keys_that_a_command_counted(command, tmp_path):
    world = large_world()
    password = tmp_path / "password"
    password.touch(0o600)
    password.write_text("correct horse")
    world.consoles.cluster.keys = tuple(reported(number, object_class="private-key") for number in range(3_308))
    assert "asymmetric keys (limit 3,333) were not counted" in hsmctl(world, "status", "-o", "json").out
    hsmctl(
        world, *command, context=replace(lab_context(), tokens=(), password=Source(SourceKind.FILE, (str(password),)))
    )
    status = hsmctl(world, "status")
    assert "3,308 of 3,333 asymmetric keys (99 %)" in status.out
    assert status.code == 1
    hsmctl(world, "metrics", "write", str(tmp_path / "hsmctl.prom"))
    assert 'limit="asymmetric keys"' in (tmp_path / "hsmctl.prom").read_text()


def test_capacity_uses_the_count_of_a_check_if_it_cannot_log_in():
    world = large_world()
    keep(world, listing(3_308, 3_300, "ops_cu"))
    assert limits(world)["asymmetric keys"]["used"] == 3_300


def test_an_old_count_near_the_limit_is_unknown():
    world = large_world()
    keep(world, listing(3_308, 3_300, "ops_cu", at=NOW - timedelta(days=2)))
    lines = hsmctl(world, "status").out.splitlines()
    assert "?" in next(line for line in lines if "3,300 of 3,333" in line)
    assert limits(world)["asymmetric keys"]["level"] == "unknown"


@pytest.mark.parametrize(
    ("later", "total", "expected"),
    [
        (listing(100, 10, "ops_cu"), 3_400, 3_300),
        (listing(100, 10, "ops_cu", "app_cu"), 3_400, 10),
        (listing(100, 10, "ops_cu"), 100, 10),
    ],
)
def test_only_a_listing_that_could_see_the_same_keys_lowers_the_count(later, total, expected):
    assert count_asymmetric([listing(3_400, 3_300, "ops_cu", "app_cu"), later], total).listed == expected
