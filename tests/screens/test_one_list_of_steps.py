"""At every moment of a change, all places that name a step name the same one. A change can be stopped and resumed."""

import re
from contextlib import contextmanager
from functools import partial

import pytest
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.model.faulty_hsm import lacks_key, with_fault
from support.model.judge import Change
from support.routine.world import RoutineWorld
from support.screens.held_changes import HeldChanges
from support.screens.stage import NEVER, staged

from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.screens.state.facts.step_counter import counted_steps

pytestmark = pytest.mark.extended

SIZE = (120, 40)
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


async def test_the_time_of_a_plan_includes_its_wait_for_the_copy(tmp_path):
    with repair(tmp_path) as (connect, line):
        async with staged(connect(), SIZE, start_on="overview", every=NEVER) as stage:
            await stage.enter("arm")
            await stage.enter(line)
            await stage.sees_line("Wait until", "about 2 min")
            await stage.sees_line("Time", "about 13 min")


@pytest.mark.parametrize(
    ("change", "nouns", "stopped_in", "effects"),
    [
        (repair, ("overview", "sync", "attention"), ClusterAction.CREATE_HSM, ("stays on hold", "billed by the hour")),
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
                    await stage.sees("Stop this change?", *effects, "press x and then f")
                    await stage.pilot.press("ctrl+j")
                    await stage.sees("stopping")
                held.go_on()
            await stage.sees("Stopped. To continue")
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
