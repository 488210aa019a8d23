"""What `status` and `timeline` say of HSMs that AWS has replaced, and of time that has passed unwatched."""

from dataclasses import replace
from datetime import timedelta
from itertools import count

import pytest
from support.model.timeline import DAY, HOUR, MINUTE
from support.routine.jobs import MAY_BE_PARKED, PARK, UNPARK, perform
from support.routine.world import LAPTOP, RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import Certificates, ClusterState
from hsmctl.base.errors import ExitCode
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.state.remember import store
from hsmctl.state.rules.initialization import Initialization
from hsmctl.state.rules.noted_rosters import with_noted_rosters
from hsmctl.state.rules.notes import ROSTER
from hsmctl.state.rules.roster import Roster

pytestmark = pytest.mark.extended


@pytest.fixture
def world(tmp_path):
    return RoutineWorld(tmp_path, shares_state=False)


@pytest.fixture(params=["with state", "without state"])
def status(request, world):
    """Runs `status` on a monitor that keeps its state folder, or on a new one each time."""
    numbers = count(step=request.param == "without state")
    return lambda: world.type("status", f"monitor-{next(numbers)}")


def replace_first(world):
    world.plane.begin_replacement(CLUSTER, HSMS[0])
    return world.plane.successors[HSMS[0]]


def stop_metrics(world, hsm_id):
    world.plane.true[CLUSTER].hsms[hsm_id].measured_from = world.clock.monotonic() + DAY


def test_a_successor_has_half_an_hour_for_its_first_metrics(world, status):
    world.plane.first_metrics_after = DAY
    status()
    successor = replace_first(world)
    codes = []
    for minutes in (2, 4, 20, 12):
        world.clock.sleep(minutes * MINUTE)
        ran = status()
        codes.append(ran.code)
    assert codes == [0, 0, 0, ExitCode.PARTIAL]
    assert successor in ran.out


def test_an_old_hsm_whose_metrics_stop_is_reported_beside_a_successor(world, status):
    world.plane.first_metrics_after = 0
    status()
    replace_first(world)
    stop_metrics(world, HSMS[1])
    world.clock.sleep(12 * MINUTE)
    ran = status()
    assert ran.code == ExitCode.PARTIAL
    assert HSMS[1] in ran.out


def test_a_successor_that_came_during_a_long_pause_is_not_taken_for_new(world, status):
    world.plane.first_metrics_after = 9 * DAY
    status()
    replace_first(world)
    world.clock.sleep(3 * DAY)
    assert status().code == ExitCode.PARTIAL


def test_the_reading_of_any_command_makes_a_successor_known(world):
    world.plane.obstacles.add("logs denied")
    world.type("hsm list")
    replace_first(world)
    world.clock.sleep(8 * MINUTE)
    assert world.type("status").code == 0


def test_the_timeline_shows_the_replacement(world):
    world.type("hsm list")
    successor = replace_first(world)
    world.clock.sleep(8 * MINUTE)
    assert f"AWS replaced {HSMS[0]} with {successor}" in world.type("timeline orders -o json").out


def probe_and_replace(world, verdict, pause):
    """Store a test of the path to the first HSM, and let AWS begin to replace that after a pause."""
    world.type("hsm list")
    address = world.orders.hsms[0].address
    probe = PastProbe(
        client="app1", hsm_id=HSMS[0], address=address, at=world.clock.now(), verdict=verdict, answer="x", why="lost"
    )
    store(world.hsmctl().history, CLUSTER, [probe.to_observation()])
    world.clock.sleep(pause)
    return replace_first(world)


@pytest.mark.parametrize("ending", ["client check", "sync dismiss app1 --reason known"])
def test_a_maintenance_does_not_end_the_problem_of_a_failed_connection_test(world, ending):
    successor = probe_and_replace(world, NetVerdict.BLOCKED, 2 * HOUR)
    world.clock.sleep(20 * MINUTE)
    ran = world.type("status")
    assert ran.code == ExitCode.PARTIAL
    assert f"connection test from app1 to {successor} failed" in ran.out
    world.type(ending)
    assert world.type("status").code == 0


@pytest.mark.parametrize(("verdict", "pause"), [(NetVerdict.BLOCKED, 10 * MINUTE), (NetVerdict.REACHABLE, 2 * HOUR)])
def test_a_successor_inherits_neither_a_passed_test_nor_one_that_met_the_old_hsms_failure(world, verdict, pause):
    probe_and_replace(world, verdict, pause)
    world.clock.sleep(20 * MINUTE)
    assert world.type("status").code == 0


def test_a_successor_that_is_being_created_has_not_failed_a_connection_test(world):
    successor = probe_and_replace(world, NetVerdict.BLOCKED, 2 * HOUR)
    assert f"to {successor}" not in world.type("status -o json").out


def test_the_teams_roster_forgets_an_hsm_long_after_it_has_left(world):
    roster = Roster().after(world.orders, world.clock.now())
    successor = replace_first(world)
    world.clock.sleep(8 * MINUTE)
    later = world.clock.now() + timedelta(days=100)
    note = ROSTER.observation(Roster().after(world.orders, later).merged(roster).without_old(later), later)
    assert {seen.hsm_id for seen in with_noted_rosters(Roster(), [note]).hsms} == {successor, *HSMS[1:]}


def test_a_damaged_roster_is_done_without(world):
    world.type("hsm list")
    (file,) = (world.folder / LAPTOP / "rosters").iterdir()
    file.write_text('{"cluster": 1')
    assert world.type("status").code == 0


@pytest.mark.parametrize("machine", [LAPTOP, "monitor"])
def test_after_parking_the_limit_for_a_backup_counts_from_the_return(world, machine):
    for line in (MAY_BE_PARKED, PARK):
        perform(world, line)
    world.clock.sleep(3 * DAY)
    world.type("backup check", "monitor")
    perform(world, UNPARK)
    assert world.type("backup check", machine).code == 0
    assert "backup is 3" in world.type("status -o json", machine).out
    assert world.type("status", machine).code == 0
    world.clock.sleep(2 * DAY)
    assert world.type("backup check", machine).code == ExitCode.NO


def test_a_request_that_is_no_longer_the_clusters_is_reported(world):
    first_hsm, *_ = world.orders.hsms
    uninitialized = {"state": ClusterState.UNINITIALIZED, "certificates": Certificates(csr="new request")}
    world.plane.held[CLUSTER] = replace(world.orders, hsms=(first_hsm,), **uninitialized)
    assert world.type("status").code == 0
    world.hsmctl().initializations.save(Initialization(cluster_id=CLUSTER, csr_sha256="of the old request"))
    ran = world.type("status")
    assert ran.code == ExitCode.NO
    assert "--restart" in ran.out


@pytest.mark.parametrize("line", ["sync check --require-keys", "client check"])
@pytest.mark.parametrize("has_successor", [True, False])
def test_a_check_may_miss_an_hsm_that_makes_way_for_its_successor_meanwhile(world, line, has_successor):
    describe = world.plane.clusters

    def describe_and_hand_over(*ids):
        clusters = describe(*ids)
        world.plane.clusters = describe
        if has_successor:
            replace_first(world)
        world.plane.start_deletion(CLUSTER, HSMS[0])
        return clusters

    world.plane.clusters = describe_and_hand_over
    ran = world.type(line)
    assert ("2 of 3" not in ran.out) is has_successor, ran.out
    assert ran.code == 0 or not has_successor, ran.out
