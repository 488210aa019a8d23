"""A change is planned, shown with its conditions, confirmed, and applied while other screens are open."""

from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from threading import Event

import pytest
from support.screens.operation_world import BEGUN, with_operation
from support.screens.stage import Stage, staged
from support.status.timeline_world import event
from support.world import CLUSTER, HSMS, World
from textual.events import Key
from textual.widgets import Button

from hsmctl.app.plans import playbook_of
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.change.rules.event import StepDone, StepProgress, StepStarted
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.facts.running_change import RunningChange, with_event
from hsmctl.screens.state.facts.step_counter import counted_steps
from hsmctl.screens.views.operation import OperationEntry, OperationScreen, step_lines
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.operation_strip import progress_line

pytestmark = pytest.mark.extended


async def test_nothing_changes_before_arming(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        await stage.press("enter")
        await stage.enter("add")
        await stage.sees("Allow changes for 10 min?")
        await stage.press("escape")
        assert not stage.app.session.arming.armed
        await stage.pilot.press("plus", "enter")
        await stage.sees("Balanced")
        await stage.pilot.press("down", "down", "ctrl+j")
        await stage.sees("Add 1 HSM to", "Create an HSM in eu-central-1b")
        assert stage.app.session.arming.armed


async def test_an_hsm_is_added_through_the_plan_that_was_shown(tmp_path: Path) -> None:
    world = World()
    world.trail.events = [event("DeleteHsm", CLUSTER, minutes=4)]
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        await stage.enter("add eu-central-1b")
        await stage.sees("Add 1 HSM to", "Create an HSM in eu-central-1b", "► IAM permissions")
        await stage.sees("called DeleteHsm 6 min ago")
        assert stage.app.focused is None
        await stage.pilot.press("right", "enter")
        await stage.settle()
        assert len(world.plane.held[CLUSTER].hsms) == 4
        await stage.press("x")
        await stage.sees_line("Done: Add 1 HSM to", "2/2")
        await stage.sees("Write the addresses of all HSMs to app1, app2", "─ Add 1 HSM to", "d Show, copy, save")
        await stage.press("d")
        await stage.sees("IAM          cloudhsm:CreateHsm")


async def test_what_was_typed_for_one_change_is_not_used_for_the_next(tmp_path: Path) -> None:
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    asked: list[str] = []
    connection.ask = partial(_answer, asked)
    async with staged(connection) as stage:
        await _armed_at_cluster(stage)
        for hsms in (4, 5):
            connection.logins.secret_for_change(Prompt(PromptKind.NEW_PASSWORD, "ann"), None)
            await stage.enter("add")
            await stage.sees("What happens")
            await stage.press("right", "enter")
            await stage.until(partial(_has_ended_with, hsms, world, stage), "the end of the change")
            await stage.settle()
    assert asked == ["password of crypto_user", "new password of ann", "new password of ann"]


async def test_cancel_and_escape_change_nothing(tmp_path: Path) -> None:
    world = World()
    async with staged(world.hsmctl(folder=tmp_path)) as stage:
        await _armed_at_cluster(stage)
        for keys in (("right", "left", "enter"), ("escape",)):
            await stage.enter("add")
            await stage.sees("Create an HSM")
            await stage.pilot.press(*keys)
            await stage.misses("Create an HSM")
        assert len(world.plane.held[CLUSTER].hsms) == 3
        assert stage.app.session.fleet.runs == ()


async def test_what_goes_on_again_begins_where_it_stood(tmp_path: Path) -> None:
    connection = World().hsmctl(folder=tmp_path)
    plan = connection.use(Hsms).plan_add(connection.account.cluster_or_only(None), ["eu-central-1a"], {})
    events = connection.operations.apply(plan, playbook_of(connection, "cluster"))
    next(each for each in events if isinstance(each, StepDone))
    events.close()  # type: ignore[attr-defined]
    async with staged(connection, (100, 34)) as stage:
        (operation,) = connection.operations.all()
        started: list[int] = []
        stage.app.changed.subscribe(stage.app.screen, lambda fleet: started.extend(run.done for run in fleet.runs))
        await stage.app.session.resume(operation, playbook_of(connection, "cluster"), operation.plan)
        assert started[0] == 1


async def test_an_operation_that_is_open_already_stands_in_the_way_and_is_named_before_anything_is_typed(
    tmp_path: Path,
) -> None:
    world = with_operation(World(), CLUSTER)
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        await stage.enter("add")
        await stage.sees_line("× Another operation is open on lab")
        await stage.sees(" f  Resume", BEGUN)
        await stage.sees("1 failed check cannot be waived")
        assert not stage.app.screen.query("#apply")


async def test_an_operation_on_no_listed_cluster_is_a_problem_and_abandoning_it_says_what_stays(tmp_path: Path) -> None:
    async with staged(with_operation(World()).hsmctl(folder=tmp_path), (80, 24)) as stage:
        await stage.sees("Failed: Add 1 HSM to")
        await stage.enter("arm")
        stage.app.screen.navigation.open_problem(stage.app.sessions.problems[-1])
        await stage.sees_line("Failed: Add 1 HSM to")
        await stage.enter("abandon not needed")
        await stage.sees("Left behind:")
        await stage.press("escape", "escape")
        await stage.misses("Failed: Add 1 HSM to")


async def test_a_reload_does_not_cancel_the_abandoning_of_an_operation(tmp_path: Path) -> None:
    async with staged(with_operation(World()).hsmctl(folder=tmp_path), (80, 24)) as stage:
        await stage.sees("Failed: Add 1 HSM to")
        await stage.enter("arm")
        stage.app.screen.navigation.open_problem(stage.app.sessions.problems[-1])
        await stage.sees_line("Failed: Add 1 HSM to")
        screen = stage.app.screen
        screen.abandon(screen.current, "not needed")
        screen.read()
        await stage.sees("Left behind:")


async def test_what_cannot_be_undone_takes_the_end_of_the_id() -> None:
    async with staged(World().hsmctl()) as stage:
        gone = Step(action=ClusterAction.DELETE_CLUSTER, says="delete the cluster", effect=Effect.DESTROY)
        plan = replace(_plan(), cluster_id=CLUSTER, steps=(gone,))
        answers: list[Plan | None] = []
        await stage.app.push_screen(ConfirmWindow(plan), answers.append)
        await stage.pilot.press(*"wrong!", "enter")
        await stage.sees("wrong! does not match")
        assert stage.app.screen.query_one("#apply", Button).disabled
        await stage.pilot.press(*(["backspace"] * 6), *CLUSTER[-6:])
        assert not stage.app.screen.query_one("#apply", Button).disabled
        await stage.pilot.press("enter")
        await stage.pilot.pause()
        assert answers == [plan]


async def test_keys_pressed_while_a_plan_is_made_reach_its_window(tmp_path: Path) -> None:
    world, go = World(), Event()
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        read = world.trail.cloudhsm_changes
        world.trail.cloudhsm_changes = lambda *args: (go.wait(10), read(*args))[1]  # type: ignore[method-assign]
        await stage.enter("remove")
        await stage.sees("Checking what the change needs")
        await stage.pilot.press(*HSMS[0][-6:], "enter")
        go.set()
        await stage.sees("✓ matches", "Not applied")
        assert not stage.app.session.fleet.runs
        await stage.pilot.press("ctrl+j")
        await stage.settle()
        assert len(world.plane.held[CLUSTER].hsms) == 2
        assert len(stage.app.screen_stack) == 2


async def test_keys_of_one_burst_reach_the_window_that_the_first_ones_open(tmp_path: Path) -> None:
    world = World()
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        for key in (":", *"remove", "enter", *HSMS[0][-6:], "enter"):
            stage.app.post_message(Key({":": "colon"}.get(key, key), key if len(key) == 1 else None))
        await stage.sees("✓ matches", "Not applied")
        assert not stage.app.session.fleet.runs
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: stage.app.session.fleet.runs, "the operation")
        await stage.settle()
        assert len(world.plane.held[CLUSTER].hsms) == 2


async def test_a_cancelled_change_says_so(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        await stage.enter("remove")
        await stage.sees(f"Remove {HSMS[0]} from lab", "to confirm")
        await stage.pilot.press("escape")
        await stage.sees("cancelled; nothing was changed")


async def test_it_goes_on_wherever_one_looks_and_the_strip_says_so(tmp_path: Path) -> None:
    world, go = World(), Event()
    wait = world.clock.sleep
    world.clock.sleep = lambda seconds: (go.wait(10), wait(seconds))[1]  # type: ignore[method-assign]
    create = world.plane.create_hsm
    world.plane.create_hsm = lambda *args: (go.wait(10), create(*args))[1]  # type: ignore[method-assign]
    async with staged(world.hsmctl(folder=tmp_path), (100, 34)) as stage:
        await _armed_at_cluster(stage)
        await stage.enter("add")
        await stage.sees("Create an HSM")
        await stage.pilot.press("right", "enter")
        await stage.sees_line("● Add 1 HSM to", "step 1 of 2")
        await stage.enter("stop")
        await stage.pilot.press("escape", "x")
        await stage.sees_line("● Running: Add 1 HSM")
        go.set()
        await stage.settle()
        await stage.sees_line("Done: Add 1 HSM")
        assert len(world.plane.held[CLUSTER].hsms) == 4
        await stage.press("escape")
        assert not stage.app.screen.query("OperationStrip")


async def test_a_plan_that_cannot_be_made_is_one_line() -> None:
    async with staged(World().hsmctl()) as stage:
        await _armed_at_cluster(stage)
        await stage.enter("add eu-nowhere-1a")
        await stage.sees("eu-nowhere-1a")
        assert not isinstance(stage.app.screen, ConfirmWindow)


async def test_an_empty_list_teaches() -> None:
    async with staged(World().hsmctl()) as stage:
        await stage.press("x")
        await stage.sees("Nothing was changed yet", "adds one")
        assert isinstance(stage.app.screen, OperationScreen)


def _answer(asked: list[str], prompt: str) -> Secret:
    """Record the request."""
    asked.append(prompt)
    return Secret("correct horse")


async def _armed_at_cluster(stage: Stage) -> None:
    await stage.enter("arm")
    await stage.press("2")
    await stage.sees(HSMS[0], "WRITE")


def _has_ended_with(hsms: int, world: World, stage: Stage) -> bool:
    is_running = any(run.running for run in stage.app.session.fleet.runs)
    return len(world.plane.held[CLUSTER].hsms) == hsms and not is_running


def _plan() -> Plan:
    world = World()
    connection = world.hsmctl()
    return connection.use(Hsms).plan_add(world.plane.held[CLUSTER], ["eu-central-1a"], {})


async def test_a_record_of_a_step_says_what_the_step_is_and_leads_to_its_operation(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path), (120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("enter")
        await stage.enter("add eu-central-1b")
        await stage.sees("Create an HSM")
        await stage.press("tab", "enter")
        await stage.settle()
        await stage.enter("log")
        await stage.sees_line("Step done", "1 create an HSM in eu-central-1b")
        await stage.misses("{")
        await stage.press("enter")
        await stage.sees_line("Done: Add 1 HSM to")


def test_the_current_step_shows_its_time_against_the_usual_one() -> None:
    began = World().clock.now()
    plan = replace(_plan(), steps=(Step(action=ClusterAction.WAIT_HSM, says="wait", usual=timedelta(minutes=6)),))
    run = RunningChange(plan=plan, began=began, step_began=began)
    for minutes, end in ((3, "━─"), (9, "longer than usual")):
        lines = step_lines(OperationEntry(operation_id="a", plan=plan, run=run), began + timedelta(minutes=minutes), 60)
        step, bar = ("".join(text for text, _ in line) for line in lines)
        assert step.rstrip().endswith(f"{minutes} min, usually 6 min")
        assert end in bar


def test_the_time_of_a_step_runs_while_its_safety_checks_wait() -> None:
    began = World().clock.now()
    run = with_event(RunningChange(plan=_plan(), began=began), StepDone(1, {}), began)
    assert run.time_spent(counted_steps(run.plan)[0], began + timedelta(minutes=2)) == timedelta(minutes=2)


def test_the_strip_shows_the_wait_of_a_safety_check_instead_of_the_deletion() -> None:
    now = World().clock.now()
    deletion = Step(action=ClusterAction.DELETE_HSM, says="delete hsm-a")
    run = RunningChange(plan=replace(_plan(), steps=(deletion,)), began=now)
    waiting = with_event(run, StepProgress(1, "waiting for CloudWatch", timedelta()), now)
    deleting = with_event(
        with_event(waiting, StepStarted(1, deletion), now), StepProgress(1, "calling", timedelta()), now
    )
    waiting_line, deleting_line = (
        "".join(text for text, _ in progress_line(each, now, 120)) for each in (waiting, deleting)
    )
    assert "of 1: waiting for CloudWatch" in waiting_line
    assert "of 1: delete hsm-a" in deleting_line.lower()
