"""A change that the UI runs can be stopped, `x` finds it, and `f` waits for the first readings after a start."""

from dataclasses import replace
from threading import Event

import pytest
from support.changes.stand_in_steps import altered
from support.screens.held_changes import HeldChanges
from support.screens.stage import NEVER, PATIENCE, opened, staged
from support.world import CLUSTER, NOW, World, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.base.clock import SystemClock, stoppable
from hsmctl.base.errors import Unreachable
from hsmctl.change.rules.event import AfterPause, StepDone
from hsmctl.change.rules.operation import StepState
from hsmctl.change.storage import Hold
from hsmctl.cluster.hsms import Hsms
from hsmctl.screens.state.facts.fleet_state import FleetState
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.session import context_session
from hsmctl.screens.state.session.status_reads import read_status
from hsmctl.screens.state.session.stop_effects import StopEffects
from hsmctl.screens.widgets import stop_window
from hsmctl.status.rules.problem import Cause

pytestmark = pytest.mark.extended

HOLD = Hold(cluster_id=CLUSTER, reason="audit", set_at=NOW, set_by="ann")


def test_a_stop_ends_one_sleep_and_lets_the_clean_up_wait():
    request = Event()
    request.set()
    with stoppable(request):
        with pytest.raises(KeyboardInterrupt):
            SystemClock().sleep(NEVER)
        SystemClock().sleep(0)


@pytest.mark.parametrize("during_checks", [False, True])
def test_no_step_is_started_after_a_stop(during_checks, tmp_path):
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    plan = connection.use(Hsms).plan_add(world.plane.held[CLUSTER], ["eu-central-1a"], {})
    playbook = playbook_of(connection, plan.noun)
    request = Event()
    prepared = []

    def before(*_):
        prepared.append(True)
        request.set()
        return {}

    wait = plan.steps[1].action
    playbook = replace(playbook, actions={**playbook.actions, wait: altered(playbook.actions[wait], before=before)})

    def run():
        for event in connection.operations.apply(plan, playbook):
            if isinstance(event, StepDone) and not during_checks:
                request.set()

    with stoppable(request), pytest.raises(KeyboardInterrupt):
        run()
    (operation,) = connection.operations.all()
    assert [record.state for record in operation.steps] == [StepState.DONE, StepState.PLANNED]
    assert bool(prepared) is during_checks
    assert connection.operations.holder(operation) is None


@pytest.mark.parametrize(
    ("message", "fresh_checks", "is_changed"),
    [(AfterPause("approved"), False, False), ("calling DeleteHsm", True, False), ("half done", False, True)],
)
def test_a_step_that_has_begun_stops_only_before_its_change(message, fresh_checks, is_changed, tmp_path):
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    plan = connection.use(Hsms).plan_add(world.plane.held[CLUSTER], ["eu-central-1a"], {})
    playbook = playbook_of(connection, plan.noun)
    request = Event()
    changes = []

    def change(*_):
        request.set()
        yield message
        changes.append(True)
        return {}

    action = plan.steps[0].action
    kind = altered(playbook.actions[action], run=change, fresh_checks=fresh_checks)
    playbook = replace(playbook, actions={**playbook.actions, action: kind})
    with stoppable(request), pytest.raises(KeyboardInterrupt):
        list(connection.operations.apply(plan, playbook))
    assert bool(changes) is is_changed


async def add_hsm(stage, held):
    earlier_runs = len(stage.app.session.fleet.runs)
    await stage.enter("add eu-central-1b")
    await stage.sees("Create an HSM")
    await stage.pilot.press("ctrl+j")
    await stage.until(lambda: len(stage.app.session.fleet.runs) > earlier_runs, "the change")
    assert await held.is_held(stage)


async def finish(stage, held):
    while await held.is_held(stage):
        held.go_on()
    await stage.settle()


async def test_enter_keeps_a_change_running_and_x_opens_on_the_one_that_runs(tmp_path):
    connection = World().hsmctl(folder=tmp_path)
    held = HeldChanges(connection)
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await add_hsm(stage, held)
        await stage.sees("^x Stop change")
        await stage.enter("halt")
        await stage.sees("Stop this change?")
        await stage.pilot.press("enter")
        await stage.misses("Stop this change?")
        await finish(stage, held)
        assert stage.app.session.fleet.runs[0].error is None
        await stage.press("x", "1")
        await stage.enter("arm")
        await add_hsm(stage, held)
        await stage.pilot.press("x")
        await stage.until(lambda: stage.app.screen.table.current.running, "the running change")
        await stage.pilot.press("ctrl+x")
        await stage.sees("Stop this change?")
        await finish(stage, held)
        await stage.misses("Stop this change?")


@pytest.mark.parametrize("is_answered", [True, False])
async def test_a_stop_waits_for_its_warning_but_not_for_ever(is_answered, monkeypatch, tmp_path):
    answers = Event()

    def slow_effects(*_):
        answers.wait(PATIENCE)
        return StopEffects(risk="lab is open to takeover")

    monkeypatch.setattr(stop_window, "read_stop_effects", slow_effects)
    monkeypatch.setattr(stop_window, "_PATIENCE_SECONDS", NEVER if is_answered else 0.01)
    connection = World().hsmctl(folder=tmp_path)
    held = HeldChanges(connection)
    async with staged(connection, start_on="overview", every=NEVER) as stage:
        await stage.enter("arm")
        await add_hsm(stage, held)
        request = stage.app.session.fleet.runs[0].stop_request
        await stage.pilot.press("ctrl+x")
        if is_answered:
            await stage.pilot.press("ctrl+j")
            assert not request.is_set()
            answers.set()
        await stage.sees("open to takeover" if is_answered else "What it leaves behind is unknown")
        await stage.pilot.press("ctrl+j")
        assert request.is_set()
        answers.set()
        await finish(stage, held)


async def test_without_a_change_there_is_nothing_to_stop():
    async with opened() as stage:
        await stage.press("ctrl+x")
        await stage.sees("No change with steps is running")


async def test_a_command_that_was_given_ctrl_x_keeps_it():
    async with staged(World().hsmctl(), keymap={"sync": "ctrl+x"}, every=NEVER) as stage:
        await stage.press("ctrl+x")
        assert stage.app.screen.noun == "sync"


async def test_f_waits_for_the_first_status(monkeypatch):
    world = World()
    world.estate.held[CLUSTER] = HOLD
    answers = Event()

    def slow_status(connection, **options):
        answers.wait(PATIENCE)
        return read_status(connection, **options)

    monkeypatch.setattr(context_session, "read_status", slow_status)
    async with staged(world.hsmctl(), (120, 40), settled=False, start_on="overview", every=NEVER) as stage:
        await stage.sees("Checking whether the hold is still needed")
        assert "Release the hold" not in stage.text
        await stage.pilot.press("f")
        await stage.sees("Reading the cluster, to find the next step")
        answers.set()
        await stage.sees("Allow changes for 10 min?")


async def test_f_releases_no_hold_after_the_first_status_has_failed(monkeypatch):
    world = World()
    world.estate.held[CLUSTER] = HOLD

    def failed_status(_, **__):
        raise Unreachable("AWS", "no answer", "")

    monkeypatch.setattr(context_session, "read_status", failed_status)
    async with staged(world.hsmctl(), (120, 40), start_on="overview", every=NEVER) as stage:
        await stage.sees("Problems (2)")
        (hold,) = (problem for problem in stage.app.sessions.problems if problem.cause is Cause.HELD)
        assert stage.app.current_screen.table.select(hold.identity)
        await stage.sees("Keep the hold: what it protects could not be read")
        await stage.press("f")
        assert "Allow changes" not in stage.text
        assert "Release the hold" not in stage.text


@pytest.mark.parametrize(
    ("holds", "check", "waits"),
    [
        ({CLUSTER: HOLD}, SyncCheck(running=True), True),
        ({}, SyncCheck(running=True), False),
        ({CLUSTER: HOLD}, SyncCheck(running=True, ended=NOW), False),
        ({CLUSTER: HOLD}, SyncCheck(), False),
    ],
)
def test_only_a_hold_waits_for_the_first_check(holds, check, waits):
    fleet = FleetState(account="", region="", status_read_at=NOW, holds=holds, checks={CLUSTER: check})
    assert fleet.awaits_first_readings(three_hsms()) is waits
