"""At every moment of a change, all places that name a step name the same one. A change can be stopped and resumed."""

import re
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

import pytest
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.model.faulty_hsm import lacks_key, with_fault
from support.model.judge import Change
from support.model.timeline import MachineClock
from support.routine.world import RoutineWorld
from support.screens.held_changes import HeldChanges
from support.screens.stage import NEVER, staged
from support.world import HSMS, NOW, World, three_hsms

from hsmctl.base.clock import raise_if_stopped
from hsmctl.change.rules.event import OperationFinished, OperationStarted, StepDone
from hsmctl.change.rules.plan import Step
from hsmctl.cluster.hsm_actions import remove_steps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.step_counter import counted_steps
from hsmctl.screens.state.facts.watched_repairs import with_running_plan
from hsmctl.screens.state.session.stop_effects import StopEffects
from hsmctl.screens.widgets.stop_window import _effect_lines
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.repair_checklist import Repair, RepairRow
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

pytestmark = pytest.mark.extended

SIZE = (120, 40)
FINISH = Step(action=ClusterAction.FINISH_REPAIR, says="check the cluster")
MOST_READS = 10
COUNT = re.compile(r"[Ss]tep (\d+) of (\d+)")
CURRENT_ROW = re.compile(r"│ ?[●▲] +(\d+) +(\w+(?: \w+)?)")


@contextmanager
def repair(_):
    with with_fault(lacks_key, "plain") as scene:
        scene.run("sync check orders")
        machine = scene.machine
        scene.judge.change = Change(machine, scene.repair_line, scene.cloud.timeline.now)
        yield lambda: machine.hsmctl(machine.context, folder=machine.folder), "fix"


@contextmanager
def scale(folder):
    yield RoutineWorld(folder, shares_state=False).hsmctl, "scale 5"


@contextmanager
def bring_up(folder):
    yield partial(EmptyRegion(folder).hsmctl, context=CONTEXT, folder=folder), "up orders"


async def confirm(stage):
    await stage.sees("What happens")
    if asked := re.search(r"Type (\S+) to confirm", stage.text):
        await stage.pilot.press(*asked[1])
    await stage.pilot.press("ctrl+j")


async def texts_of(stage, nouns):
    """Read everything anew, and return the text of each of these screens."""
    session = stage.app.session
    await session.look()
    await session.refresh_status(afresh=True)
    await session.read_unfinished()
    stage.app.clear_notifications()
    texts = {}
    for noun in nouns:
        stage.app.go(noun, None if noun == "ceremony" else session.fleet.cluster("orders"))
        await stage.shows(noun)
        await stage.pilot.pause()
        for _ in range(MOST_READS):  # news that arrives during a pause starts another read
            if not stage.app.current_screen.busy:
                break
            await stage.until(lambda: not stage.app.current_screen.busy, "its data")
            await stage.pilot.pause()
        texts[noun] = stage.text
    return texts


def assert_one_step(texts, plan):
    """Return the number of the step that all these screens name."""
    steps = counted_steps(plan)
    shown = "\n".join(texts.values())
    rows = [row for text in texts.values() if (row := CURRENT_ROW.search(text))]
    counts = COUNT.findall(shown)
    numbers = {int(row[1]) for row in rows} | {int(number) for number, _ in counts}
    assert len(numbers) == 1, shown
    (number,) = numbers
    assert {int(total) for _, total in counts} <= {len(steps)}, shown
    assert all(steps[number - 1].title.lower().startswith(row[2].lower()) for row in rows), shown
    assert max(len(COUNT.findall(text)) for text in texts.values()) <= 2, shown
    assert "Release the hold" not in shown, shown
    return number


def removal(*later_steps):
    """A plan that deletes the first HSM."""
    cluster = three_hsms()
    steps = remove_steps(cluster, cluster.hsms[:1], (), {})
    return World().hsmctl().plan("cluster", "delete", cluster, (*steps, *later_steps))


@pytest.mark.parametrize(
    ("later_steps", "subject", "action", "shown"),
    [
        ((FINISH,), "kek", StepAction.REPLACE, f"Delete {HSMS[0]}"),
        ((FINISH,), HSMS[0], StepAction.REPLACE, f"Delete {HSMS[0]}"),
        ((FINISH,), HSMS[1], StepAction.REPLACE, "Wait until the running change"),
        ((), "kek", StepAction.REPLACE, "Wait until the running change"),
        ((), "kek", StepAction.HOLD, "Its own step"),
        ((FINISH,), "", StepAction.REPLACE, "Its own step"),
    ],
)
def test_a_repair_shows_only_the_steps_of_its_own_plan(later_steps, subject, action, shown):
    faulty_ids = (subject if subject in HSMS else HSMS[0],)
    due = NextStep(action, "Its own step", "", due=True)
    checklist = Repair(subject=subject, faulty_ids=faulty_ids, rows=(RepairRow("", False),), current=0, due=due)
    problem = Problem(
        topic=StatusTopic.HSM,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.STATE,
        brief="",
        says="",
        remedy=Remedy(repair=checklist),
    )
    run = RunningChange(plan=removal(*later_steps), began=NOW)
    assert with_running_plan(problem, [run]).remedy.repair.due.title.startswith(shown)


async def test_a_sequel_may_have_more_steps_than_its_plan():
    plan = replace(removal(), steps=(FINISH,))
    connection = World().hsmctl()
    events = [OperationStarted("op-1", plan), OperationStarted("op-2", removal(FINISH)), StepDone(3, {})]
    events.append(OperationFinished("op-2", {}))
    async with staged(connection, every=NEVER) as stage:
        run = await stage.app.session._run_operation(plan, None, lambda: iter(events))
    assert run.done == 3


def test_a_stop_during_an_order_does_not_say_that_nothing_was_bought():
    ((says, _),) = next(_effect_lines(StopEffects(is_ordering=True)))
    assert says == "It is ordering an HSM, which may be billed even if you stop now."


async def test_a_repair_that_is_stopped_in_its_wait_is_started_again(monkeypatch, tmp_path):
    sleep = MachineClock.sleep

    def stoppable_sleep(clock, seconds):
        raise_if_stopped()
        sleep(clock, seconds)

    monkeypatch.setattr(MachineClock, "sleep", stoppable_sleep)
    with repair(tmp_path) as (connect, line):
        connection = connect()
        held = HeldChanges(connection)
        async with staged(connection, SIZE, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.enter(line)
            await confirm(stage)
            while await held.is_held(stage):
                if held.step.action == ClusterAction.WAIT_KEY_COPY:
                    await stage.pilot.press("ctrl+x")
                    await stage.sees(
                        "stay blocked by the hold", "created nothing that is billed", "start the change again"
                    )
                    await stage.pilot.press("ctrl+j")
                held.go_on()
            await stage.sees("Stopped: ", "start the change again")
            await stage.settle()
            assert connection.holds.all()
            await stage.enter("arm")
            await stage.enter(line)
            await confirm(stage)
            await stage.until(lambda: len(stage.app.session.fleet.runs) == 2, "the second repair")
            while await held.is_held(stage):
                held.go_on()
            assert stage.app.session.fleet.runs[-1].error is None
            assert not connection.holds.all()


async def test_a_repair_ends_although_the_status_is_older_than_its_last_check(tmp_path):
    with repair(tmp_path) as (connect, line):
        connection = connect()
        held = HeldChanges(connection)
        async with staged(connection, SIZE, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.enter(line)
            await confirm(stage)
            while await held.is_held(stage):
                if held.step.action == ClusterAction.FINISH_REPAIR:
                    await texts_of(stage, ())
                held.go_on()
            await stage.until(lambda: stage.app.session.fleet.finished_repairs, "the end of the repair")
            (finished,) = stage.app.session.fleet.finished_repairs.values()
            assert finished.says.startswith("Repaired kek-1")


async def test_the_time_of_a_plan_includes_its_wait_for_the_copy(tmp_path):
    with repair(tmp_path) as (connect, line):
        async with staged(connect(), SIZE, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.enter(line)
            await stage.sees_line("Wait until", "2 min")
            await stage.sees_line("What happens", "about 13 min")


@pytest.mark.parametrize(
    ("change", "nouns", "stopped_in", "effects"),
    [
        (
            repair,
            ("overview", "sync", "attention"),
            ClusterAction.CREATE_HSM,
            ("stay blocked by the hold", "billed by the hour"),
        ),
        (scale, ("cluster",), ClusterAction.CREATE_HSM, ("billed by the hour",)),
        (bring_up, ("ceremony",), ClusterAction.INITIALIZE, ("open to takeover", "1.60 USD per hour")),
    ],
)
async def test_all_places_name_the_same_step(change, nouns, stopped_in, effects, tmp_path):
    nouns = (*nouns, "operation")
    numbers = []
    with change(tmp_path) as (connect, line):
        connection = connect()
        held = HeldChanges(connection)
        async with staged(connection, SIZE, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.enter(line)
            await confirm(stage)
            while await held.is_held(stage):
                plan = stage.app.session.fleet.runs[-1].plan
                numbers.append(assert_one_step(await texts_of(stage, nouns), plan))
                if held.step.action == stopped_in:
                    await stage.pilot.press("ctrl+x")
                    await stage.sees("Stop this change?", *effects, "f resumes it")
                    await stage.pilot.press("ctrl+j")
                    await stage.sees("stopping")
                held.go_on()
            await stage.sees("Stopped: ", "x details, and resume")
            await stage.settle()
            texts = await texts_of(stage, nouns)
            stopped_at = assert_one_step(texts, plan)
            assert "Still billed: HSM" in texts["operation"]

        connection = connect()
        held = HeldChanges(connection)
        async with staged(connection, SIZE, start_on="overview", every=NEVER) as stage:
            assert assert_one_step(await texts_of(stage, nouns), plan) == stopped_at
            await stage.enter("arm")
            await stage.pilot.press("f")
            await confirm(stage)
            while await held.is_held(stage):
                texts = await texts_of(stage, nouns)
                numbers.append(assert_one_step(texts, plan))
                if held.step.action == ClusterAction.WAIT_CLUSTER:
                    assert "Waiting for AWS" in texts["ceremony"]
                held.go_on()
            await stage.settle()
            await texts_of(stage, nouns)
            assert stage.app.session.fleet.runs[-1].error is None
    assert numbers == sorted(numbers)
    assert set(numbers) == {step.number for step in counted_steps(plan)}
