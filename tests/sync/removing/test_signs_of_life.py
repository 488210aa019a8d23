"""A deletion counts only the HSMs that show life, and one that has gone mute can be repaired."""

from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.model.faulty_hsm import is_dead, is_mute
from support.model.last_copies import has_no_host, playing, waits
from support.model.team import FIRST_HOST, SECOND_HOST, Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.sample_cluster import HSMS, three_hsms

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.cluster.rules.staying import HealthReports, HostView, HsmLife, judge_life
from hsmctl.net.client_paths import ClientPathReader

A, B, C = HSMS
UNEQUAL = "--allow-unequal test"
PARK = "cluster scale orders --to 0 --allow-outage test"
CONFIRM = "--confirm 4d5e6f"


def reports(*, unhealthy=(), stopped=(), new=(), unreported=()):
    return HealthReports(
        healthy_ids=frozenset(HSMS).difference(unhealthy, stopped, new, unreported),
        unhealthy_ids=frozenset(unhealthy),
        stopped_ids=frozenset(stopped),
        new_ids=frozenset(new),
    )


@pytest.mark.parametrize(
    ("health", "connected", "life"),
    [
        pytest.param(reports(stopped=[A]), 3, HsmLife(), id="a host reaches an HSM without metrics"),
        pytest.param(reports(unhealthy=[A]), 2, HsmLife(unhealthy_ids={A}), id="AWS explains what it misses"),
        pytest.param(reports(), 2, HsmLife(unnamed_count=1), id="it misses one more"),
        pytest.param(reports(stopped=[A]), 2, HsmLife(mute_ids={A}), id="it misses as many as have stopped"),
        pytest.param(reports(new=[A]), 2, HsmLife(unnamed_count=1), id="a new HSM has not stopped"),
        pytest.param(reports(stopped=[A]), 1, HsmLife(doubtful_ids={A}, unnamed_count=1), id="it misses more"),
        pytest.param(reports(stopped=[A, B]), 2, HsmLife(unnamed_count=1), id="it misses fewer"),
        pytest.param(reports(stopped=[A]), None, HsmLife(doubtful_ids={A}), id="no host, and no metric"),
        pytest.param(reports(new=[A]), None, HsmLife(), id="no host, and a new HSM"),
        pytest.param(reports(unreported=HSMS), None, HsmLife(has_source=False), id="no source"),
    ],
)
def test_the_signs_of_life(health, connected, life):
    view = None if connected is None else HostView("app1", connected)
    assert replace(judge_life(three_hsms(), health, view), doubt="") == life


@pytest.mark.parametrize("state", [HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS])
def test_no_hsm_is_mute_while_another_joins_or_leaves(state):
    cluster = three_hsms()
    cluster = replace(cluster, hsms=(*cluster.hsms, replace(cluster.hsms[0], hsm_id="hsm-other", state=state)))
    life = judge_life(cluster, reports(stopped=[A]), HostView("app1", 2))
    assert not life.mute_ids
    assert life.doubtful_ids == {A}


def test_scaling_keeps_two_hsms_while_one_may_be_dead():
    with playing("plain") as scene:
        is_mute(scene)
        refused = scene.run(f"cluster scale orders --to 2 {UNEQUAL} {CONFIRM}")
        assert refused.code == ExitCode.CONFLICT
        assert "reaches 2 of 3 HSMs, so 1 may be dead" in refused.err


def test_the_overrides_remain_the_way_on():
    with playing("plain") as scene:
        is_mute(scene)
        overrides = f"{UNEQUAL} --allow-outage test --allow-single-az test"
        assert scene.run(f"cluster scale orders --to 2 {overrides} {CONFIRM}").code == ExitCode.OK


def test_an_hsm_that_dies_after_the_plan_stops_the_deletion():
    with playing("plain") as scene:
        *_, last_id = scene.cluster.hsms
        scene.cloud.after_record = lambda kind, _: kind == "operation-started" and is_mute(scene)
        assert "may be dead" in scene.run(f"hsm remove {last_id} {UNEQUAL} {CONFIRM}").err


@pytest.mark.parametrize("events", [(), (has_no_host,)])
@pytest.mark.parametrize("place", [0, 2])
def test_scaling_takes_a_mute_hsm_first(place, events):
    with playing("plain", *events) as scene:
        scene.faulty = list(scene.cluster.hsms)[place]
        is_mute(scene)
        waits(20 * MINUTE)(scene)
        assert scene.run(f"cluster scale orders --to 2 {UNEQUAL} {CONFIRM}").code == ExitCode.OK
        assert scene.faulty not in scene.cluster.hsms


@pytest.mark.parametrize("silence", [20 * MINUTE, 3 * DAY])
def test_a_mute_hsm_is_repaired_without_an_override(silence):
    with playing("plain", is_mute, waits(silence)) as scene:
        assert scene.run(f"{scene.repair_line} {CONFIRM}").code == ExitCode.OK
        assert scene.faulty not in scene.cluster.hsms


@pytest.mark.parametrize("events", [(), (waits(HOUR), has_no_host)], ids=["too early", "no host"])
def test_nothing_is_bought_for_an_hsm_that_only_may_be_mute(events):
    with playing("plain", is_mute, *events) as scene:
        assert "not known to be faulty" in scene.run(f"{scene.repair_line} {CONFIRM}").err
        assert not scene.cloud.purchases


@contextmanager
def team_of_orders(size=3):
    with working_team(shares_state=False) as team:
        for hsm_id in list(team.orders.hsms)[size:]:
            team.cloud.start_deletion(team.orders.cluster_id, hsm_id)
        team.cloud.timeline.sleep(2 * HOUR)
        yield team, Member(team, "laptop")


def test_a_dead_only_hsm_is_not_parked_while_cloudwatch_is_late():
    with team_of_orders(size=1) as (team, laptop):
        team.orders.set_dead(*team.orders.hsms, is_dead=True)
        refused = laptop.run(f"{PARK} {CONFIRM}")
        assert refused.code == ExitCode.CONFLICT
        assert "reaches 0 of 1 HSM" in refused.err
        assert "restores them" not in refused.out + refused.err


@pytest.mark.parametrize("fault", ["silent", "wrong CA", "broken cli", "unknown cli"])
def test_a_host_that_is_off_or_wrong_stops_no_parking(fault):
    with team_of_orders(size=1) as (team, laptop):
        for host in team.hosts.values():
            host.faults.add(fault)
        assert laptop.run(f"{PARK} {CONFIRM}").code == ExitCode.OK


def test_a_host_that_the_network_blocks_stops_no_parking():
    class BlockedPaths(ClientPathReader):
        def blocked_clients(self, cluster):
            return {FIRST_HOST, SECOND_HOST}

    with team_of_orders(size=1) as (team, laptop):
        for host in team.hosts.values():
            host.faults.add("no route")
        usual = laptop.stand_in

        def stand_in(connection):
            usual(connection)
            connection.outside[ClientPathReader] = BlockedPaths(connection)

        laptop.stand_in = stand_in
        assert laptop.run(f"{PARK} {CONFIRM}").code == ExitCode.OK


def test_a_host_that_knows_only_a_dead_hsm_says_nothing_of_the_others():
    with team_of_orders() as (team, laptop):
        dead_id, *_ = team.orders.hsms
        team.orders.set_dead(dead_id, is_dead=True)
        for name in (FIRST_HOST, SECOND_HOST):
            team.hosts[name].addresses = team.addresses(team.orders, [dead_id])
        team.cloud.timeline.sleep(10 * MINUTE)
        assert laptop.run(f"hsm remove {dead_id} {UNEQUAL} --dry-run").code == ExitCode.OK


def test_another_host_can_show_that_all_hsms_live():
    with team_of_orders() as (team, laptop):
        team.hosts[FIRST_HOST].faults.add("one route")
        assert laptop.run(f"cluster scale orders --to 2 {UNEQUAL} --dry-run").code == ExitCode.OK


def test_without_any_source_the_plan_says_so_and_passes():
    with team_of_orders(size=1) as (_, laptop):
        laptop.lacks |= {"VPN", "IAM role"}
        planned = laptop.run(f"{PARK} --dry-run")
        assert planned.code == ExitCode.OK
        assert "nothing shows that the HSMs work" in planned.out


@pytest.mark.parametrize(
    ("obstacles", "warns"), [(["metrics denied"], False), (["metrics denied", "host down"], True)], ids=str
)
def test_a_removal_warns_if_no_sign_of_life_can_be_read_after_the_plan(obstacles, warns):
    with playing("plain") as scene:

        def obstruct(kind, _):
            if kind == "operation-started":
                scene.cloud.obstacles.update(obstacles)
                scene.cluster.obstacles.update(obstacles)

        scene.cloud.after_record = obstruct
        ran = scene.run(f"hsm remove {scene.faulty} {UNEQUAL} {CONFIRM}")
        assert ("could not check again that 2 ACTIVE HSMs will remain" in ran.err) == warns


def test_a_key_must_be_on_more_hsms_than_may_be_dead():
    with playing("plain") as scene:
        scene.cloud.add_hsm(scene.cluster.cluster_id, "eu-central-1a")
        waits(DAY)(scene)
        _, leaving_id, *others = scene.cluster.hsms
        scene.cluster.lose("kek-2", others)
        waits(HOUR)(scene)
        scene.run("sync check orders --via each-hsm")
        is_dead(scene)
        refused = scene.run(f"hsm remove {leaving_id} {UNEQUAL} --allow-single-az test --dry-run")
        assert "may hold the last copy" in refused.out
