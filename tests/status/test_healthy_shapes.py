"""A healthy cluster of any shape can be made green without cost, stays green, and still raises its alarms.

Every shape runs by default, with the pairs that have shown a fault; all other pairs are marked `slow`.
"""

import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support.healthy import checks
from support.healthy.checks import AUDITS, CRON_LINE, METRICS, UI_HEADER, checks_of, run_check, state_intent
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import PAIRS, SHAPES, Shape
from support.healthy.workers import block_workers, start_worker

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.skipped_hosts import HostDown
from hsmctl.posture.rules.judge import EVERY_RULE

pytestmark = pytest.mark.extended

SHORT_FORM = (*SHAPES, "no-host+second-cluster", "parked-by-aws-cli+joining-hsm", "parked-by-hsmctl+new-state-folder")
CASES = [
    pytest.param(shape, id=name, marks=() if name in SHORT_FORM else pytest.mark.slow)
    for name, shape in (SHAPES | PAIRS).items()
]
TAKES_AWAY = re.compile(r"hsmctl (hsm remove|\w+ delete|cluster scale .*--per-az)|revoke-security-group")
MONITORS = ("status", METRICS, UI_HEADER)
UNSEEN_PATH_CODES = {"net explain": (ExitCode.UNKNOWN,), checks.AVAILABILITY_RULES: (ExitCode.PARTIAL,)}
"""The exit codes of the checks that never pass a path which they have not seen."""


def test_the_exceptions_are_checks_of_the_command_tree() -> None:
    assert {*checks.NOT_RUN, *AUDITS} <= {*checks.IN_THE_TREE}


def test_the_nagios_lines_of_the_manual_are_found() -> None:
    assert len(checks.NAGIOS_LINES) >= 3


@pytest.mark.parametrize("shape", CASES)
def test_a_healthy_cluster_is_green_stays_green_and_is_not_blind(shape: Shape, tmp_path: Path) -> None:
    world = ShapedWorld(shape, tmp_path)
    if shape.has_joining_hsm:
        reach_green(world, "status")
        world.order_hsm()
    codes = {check: reach_green(world, check) for check in checks_of(shape)}
    for check in reversed(codes):
        ran = run_check(world, check)
        assert ran.code == codes[check], f"{check} changed its answer\n{ran.out}{ran.err}"
    accept_weaknesses(world)
    for check in add_fault(world):
        ran = run_check(world, check)
        assert ran.code != ExitCode.OK, f"{check} is blind\n{ran.out}{ran.err}"


class StoppedHosts:
    """Stands in for client hosts to which no SSH connection comes about."""

    def connect(self, name: str, deadline: float, **_: object) -> None:
        raise HostDown(name, "timed out")

    def probe(self, *_: object) -> None:
        pytest.fail("a stopped host cannot probe")


def test_a_probe_from_a_stopped_host_leaves_the_status_green(tmp_path: Path) -> None:
    world = ShapedWorld(SHAPES["stopped-host"], tmp_path)
    world.prober = StoppedHosts()
    assert world.run("net", "probe", "--client", "app1").code == ExitCode.UNKNOWN
    assert world.run("status").code == ExitCode.OK


def reach_green(world: ShapedWorld, check: str) -> int:
    """Run a check, and again after stating what it offers to state; returns its exit code."""
    ran = run_check(world, check)
    assert not TAKES_AWAY.search(ran.out + ran.err), f"{check} advises taking something away\n{ran.out}"
    if ran.code and state_intent(world, ran):
        ran = run_check(world, check)
    allowed = (ExitCode.OK, ExitCode.NO, ExitCode.PARTIAL) if check in AUDITS else (ExitCode.OK,)
    if world.shape.workers and not world.shape.parked_by:
        allowed = UNSEEN_PATH_CODES.get(check, allowed)
        if (world.shape.workers, check) == ("group-at-zero", "net links"):
            allowed = (ExitCode.UNKNOWN,)
    assert ran.code in allowed, f"{check} is not green\n{ran.out}{ran.err}"
    return ran.code


def accept_weaknesses(world: ShapedWorld) -> None:
    """Waive every rule. The audits must then pass, and the waivers must not silence the alarms that follow."""
    waivers = (
        f'[[context.prod.waivers]]\nrule = "{rule}"\nreason = "known"\nuntil = 2027-06-01\n' for rule in EVERY_RULE
    )
    world.config.write_text("\n".join([world.config.read_text(), *waivers]))
    for check in checks.WAIVABLE:
        if check in checks_of(world.shape):
            ran = run_check(world, check)
            assert ran.code == ExitCode.OK, f"{check} cannot be accepted\n{ran.out}{ran.err}"


def add_fault(world: ShapedWorld) -> tuple[str, ...]:
    """Break what this shape depends on most, and return the checks that must notice, in their order."""
    shape = world.shape
    if shape.parked_by:
        world.plane.backup_list = tuple(
            replace(backup, created=backup.created - timedelta(days=88))
            if backup.cluster_id == world.cluster.cluster_id
            else backup
            for backup in world.plane.backup_list
        )
        return *MONITORS, CRON_LINE, "backup check"
    if shape.workers:
        block_workers(world.network.snapshot)
        if shape.workers == "group-at-zero":
            start_worker(world.network.snapshot)
        return MONITORS
    first, *others = world.cluster.active_hsms
    if not (others and shape.has_keys):
        world.estate.sick.add(first.hsm_id)
        world.contents.connected.remove(first.hsm_id)
        return MONITORS
    lost, *kept = world.contents.keys
    world.contents.keys = (replace(lost, coverage="inconsistent"), *kept)
    if not (shape.hosts and shape.keeps_state):  # then only a lasting gap in the counts can tell the monitors
        count = world.estate.keys[first.hsm_id][-1]
        world.estate.keys |= {hsm.hsm_id: [count] * 30 for hsm in others} | {first.hsm_id: [count - 1] * 30}
    return CRON_LINE, *MONITORS
