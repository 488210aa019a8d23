"""Removing the only HSM that a client reaches needs a waiver, and new HSMs go where the clients reach them."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.state.remembered import keep
from support.world import CLUSTER, HSMS, NOW, SilentNetwork
from support.world_faults import FAULTS, healthy

from hsmctl.access.reach_check import ReachCheck
from hsmctl.aws.cluster import ClusterState
from hsmctl.base.errors import Conflict, Denied, ExitCode
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.hsms import Hsms
from hsmctl.net.rules.aws_query import NetworkFailure, NetworkKind
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe

REACHED, OTHER, BLOCKED = HSMS
SMALL = "--allow-outage test --allow-single-az test"


@pytest.fixture
def world():
    """Two HSMs, of which the client reaches one: the transit gateway is not attached in the third zone."""
    world = healthy()
    FAULTS["net-zone-detached"](world)
    cluster = world.plane.held[CLUSTER]
    subnets = {hsm.zone: hsm.subnet_id for hsm in cluster.hsms}
    hsms = tuple(hsm for hsm in cluster.hsms if hsm.hsm_id != OTHER)
    world.plane.held[CLUSTER] = replace(cluster, subnets=subnets, hsms=hsms)
    return world


def planned(world, line):
    return hsmctl(world, *line.split(), "--dry-run", context=world.context)


def test_the_only_hsm_that_a_client_reaches_needs_a_waiver_of_its_own(world, tmp_path):
    assert planned(world, f"hsm remove {BLOCKED} {SMALL}").code == ExitCode.OK
    line = f"hsm remove {REACHED} {SMALL}"
    refused = planned(world, line)
    assert refused.code == ExitCode.CONFLICT
    assert "app1 would reach no HSM" in refused.out
    words = f"{line} --allow-unreachable test --confirm {CLUSTER[-6:]}".split()
    assert hsmctl(world, *words, context=world.context, folder=tmp_path).code == ExitCode.OK


@pytest.mark.parametrize("line", [f"hsm replace {REACHED}", f"cluster scale --to 1 {SMALL}", "cluster scale --to 0"])
def test_no_waiver_is_needed_if_a_reached_hsm_joins_or_stays_or_the_cluster_is_parked(world, line):
    assert "--allow-unreachable" not in planned(world, line).out


def test_a_plan_without_the_check_is_checked_when_it_runs(world, tmp_path):
    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [REACHED], {})
    with pytest.raises(Conflict, match="app1 would reach no HSM"):
        run(connection, plan.with_waivers({"--allow-outage": "test", "--allow-single-az": "test"}))


@pytest.mark.parametrize(
    ("denied", "says"), [(False, "cannot check that app1 will still reach an HSM"), (True, "not checked for app1")]
)
def test_a_failed_read_refuses_and_a_missing_permission_is_named(world, denied, says):
    read = world.network.read
    failure = NetworkFailure(action="ec2:DescribeSubnets", why="no answer", denied=denied)
    world.network.read = lambda query: failure if query.kind is NetworkKind.SUBNETS else read(query)
    ran = planned(world, f"hsm remove {REACHED} {SMALL}")
    assert says in ran.out
    assert ran.code == (ExitCode.OK if denied else ExitCode.CONFLICT)


def test_a_permission_that_is_lost_after_the_plan_is_named(world, tmp_path, caplog):
    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [BLOCKED], {})
    plan = connection.use(ReachCheck).add_reach_check(plan, {})
    world.network.read = SilentNetwork().read
    run(connection, plan.with_waivers({"--allow-outage": "test", "--allow-single-az": "test"}))
    assert "could not check again that no client is known to need" in caplog.text


def test_refused_credentials_are_no_missing_permission(world, tmp_path):
    def refuse():
        raise Denied("AWS credentials", "they have expired")

    connection = world.hsmctl(world.context, folder=tmp_path)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [BLOCKED], {})
    connection.account.caller = refuse
    (check,) = connection.use(ReachCheck).add_reach_check(plan, {}).steps[0].preconditions[-1:]
    assert (check.holds, check.why) == (False, "AWS credentials: they have expired")


def test_a_failed_connection_test_counts_for_a_client_without_a_source(world):
    world.source = ""
    line = f"hsm remove {REACHED} {SMALL}"
    assert "not checked for app1" in planned(world, line).out
    probe = PastProbe(
        client="app1", hsm_id=BLOCKED, address="10.0.3.10", at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    keep(world, probe.to_observation())
    assert "app1 would reach no HSM" in planned(world, line).out


def test_a_failed_connection_test_counts_for_the_successor_of_its_hsm(world, tmp_path):
    def plan_removal():
        words = f"hsm remove {REACHED} {SMALL} --dry-run".split()
        return hsmctl(world, *words, context=world.context, folder=tmp_path)

    world.source = ""
    world.consoles.cluster.connected = {REACHED}
    probe = PastProbe(
        client="app1", hsm_id=BLOCKED, address="10.0.3.10", at=NOW, verdict=NetVerdict.BLOCKED, answer="", why="lost"
    )
    keep(world, probe.to_observation())
    plan_removal()
    world.clock.sleep(2 * 3600)
    cluster = world.plane.held[CLUSTER]
    reached, blocked = cluster.hsms
    world.plane.held[CLUSTER] = replace(cluster, hsms=(reached, replace(blocked, hsm_id="hsm-successor")))
    assert "app1 would reach no HSM" in plan_removal().out


@pytest.mark.parametrize("line", ["hsm add", "cluster scale --to 1"])
def test_a_zone_that_a_client_cannot_reach_is_not_chosen(world, line):
    cluster = world.plane.held[CLUSTER]
    subnets = {"us-east-1a": "sn-h3", "us-east-1b": "sn-h2"}
    world.plane.held[CLUSTER] = replace(cluster, subnets=subnets, hsms=())
    ran = planned(world, line)
    assert "create an HSM in us-east-1b" in ran.out
    assert "will not reach" not in ran.out


def test_choosing_a_zone_costs_no_further_reading_of_the_network(world):
    queries = []
    read = world.network.read
    world.network.read = lambda query: queries.append(query) or read(query)
    planned(world, "hsm add --zone us-east-1a")
    with_named_zone = len(queries)
    planned(world, "hsm add")
    assert len(queries) == 2 * with_named_zone > 0


def test_a_zone_that_a_client_cannot_reach_gets_a_warning(world):
    ran = planned(world, "hsm add --zone us-east-1c")
    assert ran.code == ExitCode.OK
    assert "warning: app1 will not reach a new HSM in us-east-1c" in ran.out


def reach_checks(world, context, hsm_id):
    """Plan to remove an HSM, and return the checks of the clients' paths."""
    connection = world.hsmctl(context)
    plan = connection.use(Hsms).plan_remove(world.plane.held[CLUSTER], [hsm_id], {})
    steps = connection.use(ReachCheck).add_reach_check(plan, {}).steps
    return [check for step in steps for check in step.preconditions if check.key == SafetyCheck.REACH]


def test_a_cluster_without_clients_gets_no_check(world):
    assert reach_checks(world, replace(world.context, clients=()), REACHED) == []


def test_no_client_uses_a_cluster_before_its_activation(world):
    world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], state=ClusterState.INITIALIZED)
    assert reach_checks(world, world.context, REACHED) == []


def test_no_client_uses_an_hsm_that_aws_could_not_create(world):
    FAULTS["hsm-failed"](world)
    assert reach_checks(world, world.context, world.plane.held[CLUSTER].hsms[-1].hsm_id) == []


def test_the_last_hsm_is_deleted_although_a_client_reaches_it(world, tmp_path):
    cluster = world.plane.held[CLUSTER]
    world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[:1])
    words = f"cluster scale --to 0 {SMALL} --confirm {CLUSTER[-6:]}".split()
    hsmctl(world, *words, context=world.context, folder=tmp_path)
    assert not world.plane.held[CLUSTER].active_hsms
