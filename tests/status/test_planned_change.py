"""What a running operation has planned is pending until it stops, dies or takes too long. It excuses nothing else."""

from contextlib import suppress
from dataclasses import replace

import pytest
from support.changes.scenes import END, REMOVE
from support.healthy.checks import CRON_LINE
from support.model.cloud import Killed
from support.model.timeline import HOUR, MINUTE
from support.routine.jobs import MAY_BE_PARKED, PARK, UNPARK, old_addresses_are_taken, perform
from support.routine.world import RoutineWorld
from support.world import CLUSTER, HSMS

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

REMOVAL = f"{REMOVE} --update-clients"
LEVELS = frozenset(EvidenceLevel)


@pytest.fixture
def world(tmp_path):
    return RoutineWorld(tmp_path)


def during(world, line, when, *actions):
    """Run a change until `when` holds, do these on another machine, and kill it. Returns the last one's result."""
    results = []

    def meanwhile():
        if when(world):
            results.extend(action() if callable(action) else world.type(action, "monitor") for action in actions)
            raise Killed

    world.meanwhile = meanwhile
    with suppress(Killed):
        pytest.fail(f"the moment never came: {world.type(line)}")
    world.meanwhile = None
    return results[-1]


def one_is_active(world):
    return len(world.orders.active_hsms) == 1


def two_are_active(world):
    return len(world.orders.active_hsms) == 2


def one_is_joining(world):
    return any(hsm.state is HsmState.CREATE_IN_PROGRESS for hsm in world.orders.hsms)


def hosts_are_updated(world):
    return len(world.clients.hosts["app1"]) == 2


def delete_outside(world, *hsm_ids):
    for hsm_id in hsm_ids:
        world.plane.start_deletion(CLUSTER, hsm_id)
    world.clock.sleep(10 * MINUTE)


def test_status_shows_a_planned_single_hsm_as_pending(world):
    assert (
        "● orders: single HSM while an operation is running (scale" in during(world, PARK, one_is_active, "status").out
    )


def test_a_check_says_what_it_could_not_list_and_why(world):
    assert "Keys were not listed, because an operation is running" in during(world, PARK, one_is_active, CRON_LINE).out


def test_a_dead_operation_explains_no_size(world):
    during(world, PARK, one_is_active, "status")
    assert "if it fails, the cluster is down" in world.type("status", "monitor").out
    assert world.type(CRON_LINE, "monitor").code == ExitCode.PARTIAL


def test_a_dead_operation_explains_no_address(world):
    during(world, REMOVAL, hosts_are_updated, "status --all")
    assert "missing: 127.16.1.10" in world.type("status --all", "monitor").out


@pytest.mark.parametrize(("seconds", "code"), [(HOUR - MINUTE, ExitCode.OK), (HOUR + MINUTE, ExitCode.NO)])
def test_a_step_has_an_hour(world, seconds, code):
    assert during(world, PARK, one_is_active, lambda: world.clock.sleep(seconds), "status").code == code


def test_a_finished_operation_explains_nothing(world):
    perform(world, "config set cluster.orders.min_hsms 3")
    perform(world, REMOVAL)
    assert world.type("status", "monitor").code == ExitCode.NO


def test_a_guard_gets_no_excuse(world):
    report = during(world, PARK, one_is_active, lambda: world.hsmctl().use(EvidenceChecks).check(world.orders, LEVELS))
    assert report.exit_code == ExitCode.PARTIAL


@pytest.mark.parametrize("setting", ["min_hsms", "min_azs"])
def test_an_hsm_that_somebody_else_deletes_is_missed(world, setting):
    perform(world, f"config set cluster.orders.{setting} 3")
    ran = during(world, REMOVAL, hosts_are_updated, lambda: delete_outside(world, HSMS[1]), "status")
    assert f"{setting} is 3" in ran.out


def test_adding_hsms_does_not_excuse_the_outage_that_it_is_to_end(world):
    delete_outside(world, *HSMS)
    assert "no HSM is active" in during(world, UNPARK, one_is_joining, "status").out


@pytest.mark.parametrize("line", ["hsm add --update-clients", "cluster up orders --hsms 2 --confirm orders"])
def test_adding_a_second_hsm_does_not_excuse_that_applications_are_down(world, line):
    delete_outside(world, *HSMS[1:])
    assert "every key is refused" in during(world, line, one_is_joining, "status --all").out


def test_shrinking_to_one_hsm_does_not_excuse_that_applications_are_down(world):
    line = f"cluster scale --to 1 --update-clients --allow-single-az test --allow-outage test {END}"
    assert during(world, line, one_is_active, CRON_LINE).code == ExitCode.PARTIAL


def test_addresses_that_the_plan_will_not_update_are_reported(world):
    assert "missing: " in during(world, "hsm add", one_is_joining, "status --all").out


def test_a_host_that_loses_its_only_address_early_in_a_parking_is_reported(world):
    def strand():
        (leaving,) = (hsm for hsm in world.orders.hsms if hsm.state is HsmState.DELETE_IN_PROGRESS)
        world.clients.hosts["app2"] = (leaving.address,)
        world.clock.sleep(5 * MINUTE)

    assert "none of the configured addresses" in during(world, PARK, two_are_active, strand, "status --all").out


def test_hosts_that_are_down_fail_the_check(world):
    def stop_hosts():
        world.clients.errors = {host: HostDown(host, "timed out") for host in world.clients.hosts}

    assert during(world, PARK, one_is_active, stop_hosts, CRON_LINE).code == ExitCode.UNKNOWN


def test_a_refused_password_fails_the_check(world):
    def change_password():
        for users in world.contents.users.values():
            users["ann"] = replace(users["ann"], password="another")

    assert during(world, PARK, one_is_active, change_password, CRON_LINE).code == ExitCode.PARTIAL


def test_a_degraded_hsm_fails_the_check(world):
    def degrade():
        world.plane.set_state(CLUSTER, world.orders.active_hsms[0].hsm_id, HsmState.DEGRADED)

    perform(world, MAY_BE_PARKED)
    perform(world, PARK)
    old_addresses_are_taken(world)
    assert during(world, UNPARK, two_are_active, degrade, CRON_LINE).code == ExitCode.UNKNOWN


def test_a_check_that_lists_no_keys_closes_no_problem(world):
    def find_difference():
        world.contents.changes[world.contents.keys[0].reference] = {"differing": ("check-value",)}
        world.type(CRON_LINE, "monitor")
        delete_outside(world, world.orders.active_hsms[0].hsm_id)

    ran = during(world, PARK, two_are_active, find_difference, CRON_LINE, "status")
    assert ran.code != ExitCode.OK
    assert "data" in ran.out


def test_an_hsm_that_is_deleted_during_a_check_is_left_out(world):
    described = world.orders
    report = during(
        world, REMOVAL, two_are_active, lambda: world.hsmctl().use(SyncChecks).check_cluster(described, LEVELS)
    )
    assert report.exit_code == ExitCode.OK
    assert report.headline.endswith("on 2 HSMs")


def test_a_cluster_that_is_being_deleted_needs_no_further_check(world):
    delete_outside(world, *HSMS)
    world.type(CRON_LINE)
    world.plane.delete_cluster(CLUSTER)
    assert world.type("status").code == ExitCode.OK


def test_a_planned_size_asks_for_no_further_hsm(world):
    ran = during(world, PARK, one_is_active, lambda: world.clock.sleep(10 * MINUTE), "status")
    assert "next: hsmctl operation show" in ran.out
    assert "hsm add" not in ran.out


def test_a_check_of_hosts_says_that_it_has_not_judged_them(world):
    ran = during(world, PARK, one_is_active, "client check --cluster orders")
    assert "Checked app1, app2 only in part" in ran.out
    assert "Key operations are possible" not in ran.out


def test_addresses_that_are_not_judged_close_no_problem(world):
    world.clients.hosts["app2"] = world.clients.hosts["app2"][1:]
    world.type("status --all", "monitor")
    during(world, REMOVAL, hosts_are_updated, "status --all")
    assert "app2" in world.type("status", "monitor").out


@pytest.mark.parametrize("earlier", [(), (PARK, UNPARK)])
def test_an_outage_does_not_become_planned_with_its_first_new_hsm(world, earlier):
    for line in earlier:
        perform(world, line)
    delete_outside(world, *(hsm.hsm_id for hsm in world.orders.hsms))
    assert during(world, UNPARK, one_is_active, "status --all").code == ExitCode.NO


def test_a_cluster_that_another_tool_has_parked_comes_up_quietly(world):
    perform(world, MAY_BE_PARKED)
    delete_outside(world, *HSMS)
    assert during(world, UNPARK, one_is_active, "status --all").code == ExitCode.OK
