"""A deletion counts only the HSMs that show life, and one that has gone mute can be repaired."""

from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta

import pytest
from support.changes.meanwhile import connect
from support.model.cloud import Mishaps
from support.model.faulty_hsm import is_dead, is_mute
from support.model.last_copies import has_no_host, playing, waits
from support.model.team import FIRST_HOST, SECOND_HOST, Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.sample_cluster import HSMS, NOW, ZONES, three_hsms
from support.world import CLUSTER

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import Denied, ExitCode
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.rules.staying import HealthReports, HostView, HsmLife, expect_life, judge_life
from hsmctl.net.client_paths import ClientPathReader
from hsmctl.sync.removing.removal_check import RemovalCheck

pytest_plugins = ["support.changes.fixtures"]
A, B, C = HSMS
UNEQUAL = "--allow-unequal test"
PARK = "cluster scale orders --to 0 --allow-outage test"
LAST_COPY = "--allow-last-copy test"
CONFIRM = "--confirm 4d5e6f"


def reports(*, unhealthy=(), stopped=(), new=(), unreported=(), late=()):
    """The last values of the `late` HSMs are from before NOW."""
    healthy_ids = frozenset(HSMS).difference(unhealthy, stopped, new, unreported)
    return HealthReports(
        healthy_at={hsm_id: NOW - timedelta(minutes=hsm_id in late) for hsm_id in healthy_ids},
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
    assert replace(judge_life(three_hsms(), health, view), doubt="", reported_at=None) == life


@pytest.mark.parametrize(
    ("health", "connected", "life"),
    [
        pytest.param(reports(), 0, HsmLife(), id="all have a metric since the miss"),
        pytest.param(
            reports(late=[A]),
            0,
            HsmLife(unnamed_count=1, missed_at=NOW, living_ids={*HSMS} - {A}),
            id="one has none yet",
        ),
        pytest.param(reports(late=HSMS), 2, HsmLife(unnamed_count=1, missed_at=NOW), id="the host reaches the others"),
        pytest.param(reports(stopped=[A]), 0, HsmLife(doubtful_ids={A}), id="no metric comes from a stopped one"),
        pytest.param(reports(unreported=HSMS), 0, HsmLife(unnamed_count=3), id="none can be awaited"),
    ],
)
def test_a_missed_hsm_lives_once_it_has_a_later_metric(health, connected, life):
    assert replace(judge_life(three_hsms(), health, HostView("app1", connected, since=NOW)), doubt="") == life


@pytest.mark.parametrize(
    ("health", "connected", "open_ids", "unnamed_count"),
    [
        pytest.param(reports(), 0, (), 0, id="the host reaches no HSM"),
        pytest.param(reports(), 1, HSMS, 0, id="it gets a TCP connection to each"),
        pytest.param(reports(), 1, (A, B), 1, id="it gets none to one"),
        pytest.param(reports(), 2, (A, B), 1, id="it gets one only to those that it reaches"),
        pytest.param(reports(new=[A]), 0, HSMS, 1, id="one has no recent metric"),
    ],
)
def test_when_a_plan_may_expect_a_metric(health, connected, open_ids, unnamed_count):
    view = HostView("app1", connected)
    life = judge_life(three_hsms(), health, view)
    assert expect_life(three_hsms(), health, view, life, open_ids).unnamed_count == unnamed_count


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
        line = f"cluster scale orders --to 2 {overrides} {CONFIRM}"
        assert "may be dead" in scene.run(line).err
        waits(10 * MINUTE)(scene)
        assert scene.run(f"{line} {LAST_COPY}").code == ExitCode.OK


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
        line = f"cluster scale orders --to 2 {UNEQUAL} {CONFIRM}"
        assert scene.run(line).code == ExitCode.CONFLICT
        assert scene.run(f"{line} {LAST_COPY}").code == ExitCode.OK
        assert scene.faulty not in scene.cluster.hsms


@pytest.mark.parametrize("silence", [20 * MINUTE, 3 * DAY])
def test_a_mute_hsm_gets_a_replacement_without_an_override(silence):
    with playing("plain", is_mute, waits(silence)) as scene:
        assert scene.run(f"{scene.repair_line} {CONFIRM}").code == ExitCode.PARTIAL
        assert scene.faulty in scene.cluster.hsms
        assert len(scene.cluster.hsms) == 4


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


@pytest.mark.parametrize("is_mute", [False, True])
def test_a_dead_only_hsm_is_not_parked_while_cloudwatch_is_late(is_mute):
    with team_of_orders(size=1) as (team, laptop):
        (hsm_id,) = team.orders.hsms
        team.orders.hsms[hsm_id].is_mute = is_mute
        team.orders.set_dead(hsm_id, is_dead=True)
        refused = laptop.run(f"{PARK} {CONFIRM}")
        assert refused.code == ExitCode.CONFLICT
        assert "does not connect to any HSM" in refused.err
        assert hsm_id in team.orders.hsms


def break_hosts(team, *faults):
    for host in team.hosts.values():
        host.faults.update(faults)


@pytest.mark.parametrize("fault", ["no route", "refused by TLS"])
def test_a_host_that_reaches_no_hsm_delays_a_parking_until_a_later_metric(fault):
    with team_of_orders(size=1) as (team, laptop):
        break_hosts(team, fault)
        began = team.cloud.timeline.now
        waits_before_deletion = []
        team.cloud.before_deletion = lambda *_: waits_before_deletion.append(team.cloud.timeline.now - began)
        assert laptop.run(f"{PARK} {CONFIRM}").code == ExitCode.OK
        assert MINUTE <= min(waits_before_deletion) <= 6 * MINUTE


@pytest.mark.parametrize(("has_dead_hsm", "code"), [(False, ExitCode.OK), (True, ExitCode.CONFLICT)])
def test_a_host_still_counts_after_the_leaving_address_was_removed_from_it(has_dead_hsm, code):
    with team_of_orders() as (team, laptop):
        break_hosts(team, "refused by TLS")
        leaving_id, staying_id, _ = team.orders.hsms
        team.orders.hsms[staying_id].is_mute = has_dead_hsm
        team.orders.set_dead(staying_id, is_dead=has_dead_hsm)
        assert laptop.run(f"hsm remove {leaving_id} --update-clients {UNEQUAL} {CONFIRM}").code == code
        assert (leaving_id in team.orders.hsms) == has_dead_hsm


@pytest.mark.parametrize("line", [PARK, "cluster scale orders --to 2 --no-update-clients --allow-stale-clients test"])
def test_a_host_that_lacks_other_addresses_stops_no_deletion_without_metrics(line):
    with team_of_orders() as (team, laptop):
        break_hosts(team, "refused by TLS")
        for host in team.hosts.values():
            host.addresses = host.addresses[:1]
        for hsm in team.orders.hsms.values():
            hsm.measured_from = team.cloud.timeline.now + DAY
        team.cloud.timeline.sleep(HOUR)
        ran = laptop.run(f"{line} {UNEQUAL} --allow-last-copy test {CONFIRM}")
        assert ran.code == ExitCode.OK, ran.err


def test_a_hold_that_is_set_during_that_wait_stops_the_deletion():
    with team_of_orders(size=1) as (team, laptop):
        break_hosts(team, "no route")
        team.cloud.timeline.later(30, lambda: laptop.run("sync hold set orders --reason wait"))
        assert "on hold" in laptop.run(f"{PARK} {CONFIRM}").err


def test_a_stale_client_stops_no_parking():
    with team_of_orders() as (team, laptop):
        break_hosts(team, "no discovery")
        for host in team.hosts.values():
            host.addresses = host.addresses[:1]
        assert laptop.run(f"{PARK} {UNEQUAL} {CONFIRM}").code == ExitCode.OK


def test_the_preview_of_a_resume_waits_for_no_metric():
    with team_of_orders() as (team, laptop):
        break_hosts(team, "no route")

        def die_after_first_deletion(kind, _):
            if kind == "step-done":
                team.cloud.mishaps.dies = team.cloud.mishaps.calls + 3

        team.cloud.after_record = die_after_first_deletion
        laptop.run(f"{PARK} {UNEQUAL} {CONFIRM}")
        team.cloud.after_record = lambda *_: None
        team.cloud.mishaps = Mishaps()
        team.cloud.timeline.sleep(HOUR)
        began = team.cloud.timeline.now
        (operation_id,) = team.cloud.open_operations
        assert laptop.run(f"operation resume {operation_id} --dry-run").code == ExitCode.OK
        assert team.cloud.timeline.now - began < MINUTE


def beside_key_store(team, laptop):
    store = KeyStore(store_id="cks-1", name="store", cluster_id=team.orders.cluster_id, state="connected")
    laptop.estate.stores = (store,)


def test_a_hosts_own_fault_stops_no_replacement_beside_a_key_store():
    with team_of_orders(size=2) as (team, laptop):
        beside_key_store(team, laptop)
        break_hosts(team, "refused by TLS")
        assert laptop.run(f"hsm replace {team.orders.reached[0]} {UNEQUAL} {CONFIRM}").code == ExitCode.OK


def test_a_doubt_does_not_advise_deleting_a_key_store():
    with team_of_orders(size=2) as (team, laptop):
        beside_key_store(team, laptop)
        break_hosts(team, "one route")
        refused = laptop.run(f"hsm replace {team.orders.reached[0]} {UNEQUAL} --dry-run")
        assert "find out which HSM does not answer" in refused.out
        assert "delete the key store" not in refused.out


@pytest.mark.parametrize("has_key_store", [False, True])
@pytest.mark.parametrize(("is_dead", "code"), [(True, ExitCode.OK), (False, ExitCode.CONFLICT)])
def test_only_a_working_hsm_covers_its_zone(has_key_store, is_dead, code):
    with team_of_orders(size=2) as (team, laptop):
        if has_key_store:
            beside_key_store(team, laptop)
        leaving_id, _ = team.orders.hsms
        team.cloud.add_hsm(team.orders.cluster_id, ZONES[1])
        team.cloud.timeline.sleep(HOUR)
        team.orders.set_dead(leaving_id, is_dead=is_dead)
        team.cloud.timeline.sleep(10 * MINUTE)
        assert laptop.run(f"hsm remove {leaving_id} {UNEQUAL} {LAST_COPY} --dry-run").code == code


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
        assert laptop.run(f"hsm remove {dead_id} {UNEQUAL} {LAST_COPY} --dry-run").code == ExitCode.OK


def test_another_host_can_show_that_all_hsms_live():
    with team_of_orders() as (team, laptop):
        team.hosts[FIRST_HOST].faults.add("one route")
        assert laptop.run(f"cluster scale orders --to 2 {UNEQUAL} --dry-run").code == ExitCode.OK


def test_without_any_source_the_last_hsm_needs_the_override():
    with team_of_orders(size=1) as (_, laptop):
        laptop.lacks |= {"VPN", "IAM role"}
        planned = laptop.run(f"{PARK} --dry-run")
        assert planned.code == ExitCode.CONFLICT
        assert "nothing shows that the last HSM works" in planned.out
        assert laptop.run(f"{PARK} {LAST_COPY} {CONFIRM}").code == ExitCode.OK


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
        assert ("note: could not check again that 2 ACTIVE HSMs will remain" in ran.err) == warns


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


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


class DeniedMetrics:
    def __getattr__(self, name):
        return failing(Denied("cloudwatch", "not authorized"))


@pytest.mark.extended
def test_an_hsm_is_not_taken_for_working_if_its_health_cannot_be_read(scene_world):
    connection = connect(scene_world)
    connection.outside |= {AwsMetrics: DeniedMetrics()}
    cluster = scene_world.plane.held[CLUSTER]
    with pytest.raises(Denied):
        connection.use(RemovalCheck).failed_ids(cluster, cluster.hsms[0])
