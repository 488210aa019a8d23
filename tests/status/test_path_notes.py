"""What hsmctl can never see of a path is a note. Any other doubt, and any fault beside it, is a problem."""

import asyncio
import re

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import SHAPES
from support.healthy.workers import WORKERS, block_workers, start_worker
from support.net.connectivity import row
from support.net.network_rows import ANYWHERE, entry
from support.world import CLUSTER, NOW

from hsmctl.base.errors import ExitCode
from hsmctl.base.evidence import Ok
from hsmctl.base.marks import Mark
from hsmctl.host.rules.probe import ProbeAnswer, ProbePair, ProbeResult, ProbeTarget
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.past_probe import probes_to_store
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.cluster_verdict import area_marks
from hsmctl.screens.views.overview.panels import client_rows
from hsmctl.state.remember import store

BRIEFS = {"firewall": "firewall", "group-at-zero": "no hosts", "eks-with-leak": "pod address"}


@pytest.fixture(params=WORKERS)
def world(request, tmp_path):
    return ShapedWorld(SHAPES[request.param], tmp_path)


@pytest.fixture
def firewall(tmp_path):
    return ShapedWorld(SHAPES["firewall"], tmp_path)


@pytest.fixture
def idle(tmp_path):
    return ShapedWorld(SHAPES["group-at-zero"], tmp_path)


def network_row(world, section, identifier):
    return row({"snapshot": world.network.snapshot}, section, identifier)


def finding_of_workers(world):
    (cluster,) = world.run("status", "-o", "json").document["data"]["clusters"]
    (finding,) = (finding for finding in cluster["findings"] if finding["about"] == "workers")
    return finding


def test_a_note_is_shown_without_a_tick(world):
    ran = world.run("status")
    assert ran.code == ExitCode.OK
    assert re.search(r"(?m)^\? orders: .*workers", ran.out), ran.out


def test_a_note_has_a_cause_and_no_grade(world):
    finding = finding_of_workers(world)
    assert (finding["severity"], finding["cause"], finding["grade"]) == ("ok", "not-visible", None)


def test_the_network_column_of_the_cluster_has_no_tick(world):
    (line,) = (
        line for line in world.run("status", "-o", "wide").out.splitlines() if "ACTIVE" in line and "3/3" in line
    )
    assert f"? {BRIEFS[world.shape.workers]}" in line


def test_nagios_is_told_what_was_not_seen(firewall):
    assert "Cannot see all of the path from workers" in firewall.run("status", "-o", "nagios").out


def test_clients_with_the_same_note_share_it(firewall):
    firewall.run("config", "set", "clients.second.source", "10.0.21.5")
    out = firewall.run("status").out
    assert out.count("vpce-1") == 1
    assert re.search(r"Likewise (second|workers)\.", out)


def test_the_metrics_have_the_note_and_no_problem(world):
    metrics = world.run("metrics", "write", "-").out
    assert re.search(r'(?m)^hsmctl_note_info\{about="workers"', metrics)
    assert "hsmctl_problem_info" not in metrics


def test_only_a_client_without_hosts_keeps_its_earlier_alert(world):
    spot = re.search(r'(?m)^hsmctl_blind_spot\{about="workers"', world.run("metrics", "write", "-").out)
    assert bool(spot) == (world.shape.workers == "group-at-zero")


def test_the_overview_has_the_note_and_no_tick(world):
    async def read():
        session = ContextSession(world.hsmctl(world.context, folder=world.folder / "state"), lambda _: None)
        await session.look()
        await session.refresh_status()
        return session.fleet

    fleet = asyncio.run(read())
    first, *_ = client_rows(fleet.statuses[world.cluster.cluster_id], fleet.known_problems(world.cluster))
    assert (first.name, first.mark, first.state) == ("workers", Mark.UNPROVEN, BRIEFS[world.shape.workers])
    assert (Mark.UNPROVEN, "Network") in area_marks(world.cluster, fleet)


def test_an_audit_does_not_pass_what_was_not_seen(firewall):
    assert firewall.run("posture", "check", "--rule", "AV-06").code == ExitCode.PARTIAL


def test_a_degraded_path_beside_a_firewall_is_a_warning(firewall):
    network_row(firewall, "NetworkAcls", "acl-workers")["Entries"].append(entry(10, "deny", ANYWHERE, (40_000, 41_000)))
    assert finding_of_workers(firewall)["severity"] == "warning"


def test_a_doubt_beside_a_firewall_is_a_problem_that_names_it(firewall):
    firewall.network.denied.add(NetworkKind.VPC_ENDPOINTS)
    finding = finding_of_workers(firewall)
    assert finding["severity"] == "unknown"
    assert "PERMISSION_GAP" in finding["says"]


def test_a_doubt_about_one_hsm_is_not_hidden_by_the_firewall_of_another(firewall):
    network_row(firewall, "NetworkAcls", "acl-h")["Associations"].remove({"SubnetId": "sn-h3"})
    assert finding_of_workers(firewall)["severity"] == "unknown"


def test_a_route_to_an_unknown_kind_of_target_is_a_problem(firewall):
    for route in network_row(firewall, "RouteTables", "rtb-workers")["Routes"][2:]:
        route["GatewayId"] = "new-1"
    assert finding_of_workers(firewall)["cause"] == "path"


def test_a_failed_probe_through_a_firewall_is_a_problem(firewall):
    hsm, *_ = firewall.cluster.hsms
    target = ProbeTarget(hsm.hsm_id, hsm.address, 2223)
    outcome = Ok(ProbeResult(target=target, answer=ProbeAnswer.TIMED_OUT))
    observations = probes_to_store([(ProbePair("workers", target), outcome)], [], NOW)
    store(firewall.history, CLUSTER, list(observations))
    assert firewall.run("status").code == ExitCode.NO


def test_a_group_that_does_not_exist_is_a_problem(idle):
    idle.network.snapshot["SecurityGroups"].remove(network_row(idle, "SecurityGroups", "sg-workers"))
    assert finding_of_workers(idle)["severity"] == "unknown"


def test_a_group_is_judged_once_it_has_a_host(idle):
    block_workers(idle.network.snapshot)
    assert idle.run("status").code == ExitCode.OK
    start_worker(idle.network.snapshot)
    assert finding_of_workers(idle)["severity"] == "critical"
