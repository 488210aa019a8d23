"""Proves that the `lab` commands create, show and delete a lab, and need no context."""

import io
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, ENDPOINT, HSMS, World

from hsmctl.app.commands.ui import start_missing_lab
from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
from hsmctl.lab_client.lab import LabRunner
from hsmctl.lab_client.values import DEMO, LabFault, LabOptions


def without_lab() -> World:
    world = World()
    world.lab.reset()
    world.lab.running = False
    world.tokens.held.clear()
    return world


def test_up_narrates_on_standard_error_and_answers_with_time_and_memory(tmp_path: Path) -> None:
    world = without_lab()
    ran = hsmctl(world, "lab", "up", "--hsms", "4", "--seed-keys", "3", "--delay", "0", "-o", "wide", folder=tmp_path)

    assert ran.code == ExitCode.OK
    assert ran.err.splitlines()[0] == f"AWS endpoint of the lab: {ENDPOINT}"
    assert "is ACTIVE with 4 HSMs" in ran.out
    assert ran.out.splitlines()[-1] == "next: hsmctl --lab ui, or hsmctl --lab status"
    assert "11.7 / 11.7 / 11.7 MiB (min/median/max)" in ran.out
    assert world.lab.options == LabOptions(hsms=4, seed_keys=3)
    assert [world.lab.equipped] == list(world.plane.held)


@pytest.mark.parametrize(
    ("typed", "has_lab", "starts"), [({"lab": True}, False, True), ({"lab": True}, True, False), ({}, False, False)]
)
def test_the_ui_starts_a_lab_only_if_asked_for_one_that_does_not_exist(tmp_path: Path, typed, has_lab, starts) -> None:
    world = without_lab()
    if has_lab:
        (tmp_path / "context.toml").touch()
    environ = {"HSMCTL_STATE_HOME": str(tmp_path), "HSMCTL_LAB_HOME": str(tmp_path)}
    session = Session(
        age=lambda: 0.0,
        out=Output(stdout=io.StringIO(), stderr=io.StringIO(), environ=environ),
        environ=environ,
        connect=lambda *_: world.hsmctl(folder=tmp_path),
        typed=typed,
    )
    start_missing_lab(session)
    assert (world.lab.running, bool(world.lab.equipped)) == (starts, starts)


def test_two_labs_of_one_home_come_up_at_once(tmp_path: Path) -> None:
    first_world = without_lab()
    second_world = without_lab()
    second_world.journal = first_world.journal
    runs = []
    for name, world in (("first", first_world), ("second", second_world)):
        connection = world.hsmctl(folder=tmp_path)
        connection.settings = replace(connection.settings, lab_home=tmp_path / name)
        run = connection.use(LabRunner).up(LabOptions(hsms=1))
        next(line for line in run if line.startswith("bring up lab"))
        runs.append(run)
    for run in runs:
        list(run)
    assert [operation.state for operation in connection.operations.all()] == ["finished", "finished"]


def test_up_empty_makes_no_cluster() -> None:
    ran = hsmctl(world := without_lab(), "lab", "up", "--empty")
    assert (ran.code, world.lab.equipped) == (ExitCode.OK, "")
    assert "The lab is ready (0.0 s), without a cluster" in ran.out


def test_up_demo_sets_the_options_of_a_new_lab_only() -> None:
    assert hsmctl(without_lab(), "lab", "up", "--demo", "--empty").code == ExitCode.USAGE
    assert hsmctl(new := without_lab(), "lab", "up", "--demo", "--seed-keys", "3").code == ExitCode.OK
    assert new.lab.options == replace(DEMO, seed_keys=3)
    existing = World()
    existing.lab.options = LabOptions(seed_keys=7)
    assert hsmctl(existing, "lab", "up", "--demo").code == ExitCode.OK
    assert existing.lab.options == LabOptions(seed_keys=7)


def test_up_keeps_the_options_of_an_existing_lab() -> None:
    world = World()
    world.lab.options = LabOptions(hsms=3, zones=2, seed_keys=7)
    assert hsmctl(world, "lab", "up").code == ExitCode.OK
    assert hsmctl(world, "lab", "up", "--azs", "2").code == ExitCode.OK
    assert hsmctl(world, "lab", "up", "--azs", "3").code == ExitCode.CONFLICT


def test_up_does_not_wait_for_an_hsm_whose_process_has_ended() -> None:
    world = World()
    world.lab.options = LabOptions(hsms=4)
    world.plane.stuck = True
    world.lab.dead.add("hsm-new00000003")
    ran = hsmctl(world, "lab", "up", "--hsms", "4")
    assert ran.code == ExitCode.UNKNOWN
    assert "not every HSM of the lab is running: hsm-new00000003 is dead" in ran.err
    again = hsmctl(world, "lab", "up", "--hsms", "4")
    assert (again.code, len(world.plane.held[CLUSTER].hsms)) == (ExitCode.UNKNOWN, 4)


@pytest.mark.parametrize(
    ("name", "state"), [("hsm-degraded", HsmState.DEGRADED), ("hsm-stuck", HsmState.CREATE_IN_PROGRESS)]
)
def test_up_does_not_wait_for_an_hsm_that_a_fault_keeps_inactive(name: str, state: HsmState) -> None:
    world = World()
    world.plane.stuck = True
    whole = world.plane.held[CLUSTER]
    kept = replace(whole, hsms=(replace(whole.hsms[0], state=state), *whole.hsms[1:]))
    world.plane.held[CLUSTER] = kept
    fault = world.faults.inject(LabFault(name=name), None)
    ran = hsmctl(world, "lab", "up")
    assert ran.code == ExitCode.CONFLICT
    assert f"{HSMS[0]} did not become ACTIVE: the fault {name} keeps it {state}" in ran.err
    assert f"hint: hsmctl lab fault clear {fault.fault_id}" in ran.err


def test_up_with_other_options_is_a_conflict() -> None:
    ran = hsmctl(World(), "lab", "up", "--hsms", "5")
    assert ran.code == ExitCode.CONFLICT
    assert "hint: hsmctl lab reset --yes" in ran.err


def test_status_answers_no_when_something_is_broken() -> None:
    world = World()
    assert hsmctl(world, "lab", "status").code == ExitCode.OK
    world.lab.dead.add(HSMS[1])
    broken = hsmctl(world, "lab", "status")
    assert broken.code == ExitCode.NO
    assert f"×  {HSMS[1]}  dead" in broken.out
    world.lab.stop()
    assert hsmctl(world, "lab", "status", "-o", "json", "--query", "running").out == "false\n"


def test_status_document_is_how_other_programs_find_the_lab() -> None:
    data = hsmctl(World(), "lab", "status", "-o", "json").document["data"]
    assert data["endpoint_url"] == data["env"]["AWS_ENDPOINT_URL"] == ENDPOINT
    assert [node["hsm_id"] for node in data["nodes"]] == list(HSMS)
    assert data["pss"] == {"minimum": 12_000, "median": 12_000, "maximum": 12_000}


def test_a_shell_that_evaluates_env_has_the_variables_and_loses_the_others() -> None:
    world = World()
    script = hsmctl(world, "lab", "env").out + 'echo "$AWS_ENDPOINT_URL ${AWS_PROFILE-gone} ${AWS_SESSION_TOKEN-gone}"'
    environ = {"AWS_PROFILE": "prod", "AWS_SESSION_TOKEN": "t", "PATH": "/usr/bin:/bin"}
    shell = subprocess.run(["sh", "-euc", script], env=environ, capture_output=True, text=True, check=True)
    assert shell.stdout == f"{ENDPOINT} gone gone\n"


def test_env_of_no_lab_is_a_conflict() -> None:
    ran = hsmctl(without_lab(), "lab", "env")
    assert (ran.code, ran.out) == (ExitCode.CONFLICT, "")
    assert "hint: hsmctl lab up" in ran.err


def test_reset_needs_a_yes() -> None:
    world = World()
    assert hsmctl(world, "lab", "reset").code == ExitCode.USAGE
    assert world.lab.exists
    assert hsmctl(world, "lab", "reset", "--yes").code == ExitCode.OK
    assert not world.lab.exists


def test_down_keeps_the_state_and_prints_nothing() -> None:
    world = World()
    ran = hsmctl(world, "lab", "down")
    assert (ran.code, ran.out) == (ExitCode.OK, "")
    assert (world.lab.running, world.lab.exists) == (False, True)


def test_logs_are_the_answer() -> None:
    assert hsmctl(World(), "lab", "logs").out == "supervisor ready\nhsm-aaaaaaaaaaa ready\n"


def test_the_cluster_has_the_mode_of_the_lab(tmp_path: Path) -> None:
    world = without_lab()
    assert hsmctl(world, "lab", "up", "--mode", "NON_FIPS", folder=tmp_path).code == ExitCode.OK
    assert [each.mode.upper() for each in world.plane.held.values()] == ["NON_FIPS"]


def test_up_leaves_a_cluster_that_it_did_not_create_as_it_is() -> None:
    world = World()
    cluster = world.plane.held[CLUSTER]
    orders = replace(cluster, tags={"Name": "orders"}, hsms=cluster.hsms[:2])
    world.plane.held[CLUSTER] = orders
    assert hsmctl(world, "lab", "up").code == ExitCode.OK
    assert [held.hsms for held in world.plane.held.values()] == [orders.hsms]
    assert not world.lab.equipped
