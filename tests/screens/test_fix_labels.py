"""`f` opens what its label names, at every step of each kind of advice."""

import re
from dataclasses import replace
from functools import partial

import pytest
from support.model.cloud import Mishaps
from support.model.faulty_hsm import SETTINGS, FaultyScene, is_dead, is_degraded, lacks_key
from support.model.timeline import MINUTE
from support.model.walk import walking
from support.screens.stage import NEVER, staged
from support.world_faults import FAULTS, WITHOUT_EFFECT, allow_new_hsms, healthy
from textual.screen import ModalScreen

from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.wait_window import WaitWindow

pytestmark = pytest.mark.extended

CHECK = "a check of the keys"
READING = "a new reading of the status"
OPENS = {
    r"Read again": READING,
    r"(Check|Read each HSM).*": CHECK,
    r"Show the step|Copy the command": "Next step",
    r"Show the blocked hop|Test the connections": "the screen net",
    r"Check the host": "the screen clients",
    r"Ask AWS Support|Save a file for AWS Support": f"the screen sync|{CHECK}",
    r"Finish replacing (\S+)": r"Replace \1",
    r"Remove (hsm-\w+)": r"(Remove|Delete) \1",
    r"Switch this quorum off.*": "Set the quorum .* to off",
    r"Set \S+ to \S+": "Repair",
    r"Keep the role .*": "Repair user",
    r"Resume.*": "Replace|Add",
    r"Add (an|\d+) HSMs?.*": r"Add (an |\d+ )?HSM",
}
"""What opens, by label. Any other label begins with the same verb as the title of its window."""
UNLISTED = replace(SETTINGS["plain"], has_unlisted_owner=True)
NEEDS_CA = "client-ca"
"""Its plan cannot be made in this world, whose context has no CA."""
WITH_EFFECT = sorted(FAULTS.keys() - {name for names in WITHOUT_EFFECT.values() for name in names} - {NEEDS_CA})


def expected_of(label):
    for pattern, opens in reversed(OPENS.items()):
        if match := re.fullmatch(pattern, label):
            return match.expand(opens.replace(r"\d", "[0-9]"))
    return label.split()[0]


async def press_fix(stage):
    """Press `f`, return what has opened, and go back to the overview."""
    app = stage.app
    begun = []

    def noted(method, what, *arguments, **options):
        begun.append(what)
        return method(app, *arguments, **options)

    app.check = partial(noted, type(app).check, CHECK)
    app.look = partial(noted, type(app).look, READING)
    await stage.pilot.press("f")

    def opened():
        if isinstance(app.screen, WaitWindow):
            return ""
        if isinstance(app.screen, ModalScreen):
            if isinstance(app.screen, ConfirmWindow):
                return app.screen._frame._title
            return next((str(part.border_title) for part in app.screen.query("*") if part.border_title), "")
        if stage.noun != "overview":
            return f"the screen {stage.noun}"
        return next(iter(begun), "")

    await stage.until(opened, "what f opens")
    what = opened()
    while isinstance(app.screen, ModalScreen) or app.screen.query("CommandLine"):
        await stage.pilot.press("escape")
    await stage.press("1")
    app.clear_notifications()
    return what


async def labels_and_openings(connection, *keys):
    """Press `f` on each problem that offers it."""
    pairs = []
    async with staged(connection, (160, 50), start_on="overview", every=NEVER) as stage:
        if stage.noun != "overview":
            await stage.enter("overview orders")
        await stage.enter("arm")
        await stage.settle()
        await stage.press(*keys)
        await stage.settle()
        stage.app.clear_notifications()
        table = stage.app.current_screen.table
        for problem in list(table.rows.items):
            table.select(problem.identity)
            await stage.settle()
            if label := re.search(r"  f  (\S.*?)(?:    enter |  +│)", stage.text):
                pairs.append((label[1], await press_fix(stage)))
    return pairs


def assert_alike(pairs):
    for label, opened in pairs:
        assert re.match(expected_of(label), opened.removeprefix("Next step: ")), (
            f"f is labelled {label!r}, and opens {opened!r}"
        )


@pytest.mark.parametrize("fault", WITH_EFFECT)
async def test_the_first_step_of_each_fault(fault, tmp_path):
    world = healthy()
    allow_new_hsms(world)
    FAULTS[fault](world)
    assert_alike(await labels_and_openings(world.hsmctl(world.context, folder=tmp_path), "c"))


def lacks_key_under_hold(scene):
    """A repair in one plan would release this hold, so its release is advised first."""
    scene.run("sync hold set orders --reason audit")
    scene.cloud.timeline.sleep(60 * MINUTE)
    lacks_key(scene)


def steps_of_repair(scene):
    """Take a repair step by step, and pause after each."""
    yield scene.run("sync check orders")
    yield scene.run("sync hold set orders --reason differs")
    scene.cloud.timeline.sleep(20 * MINUTE)
    yield scene.run("sync check orders")
    yield scene.run("sync check orders --via each-hsm")
    yield scene.change("hsm add orders --allow-degraded failed")
    scene.cloud.timeline.sleep(20 * MINUTE)
    yield scene.run("sync check orders --via each-hsm")
    yield scene.run("sync hold release orders --reason replaced")
    yield scene.change(f"hsm remove {scene.faulty} --cluster orders --allow-last-copy accepted")


def stopped_repair(scene):
    def kill_after_purchase(_kind, fields):
        scene.cloud.mishaps.dies = int(fields.get("action") == "wait-hsm")

    scene.run("sync check orders")
    scene.cloud.after_record = kill_after_purchase
    scene.change(scene.repair_line)
    scene.cloud.after_record = lambda *_: None
    scene.cloud.mishaps = Mishaps()
    yield


@pytest.mark.parametrize(
    ("fault", "setting", "steps"),
    [
        pytest.param(lacks_key, UNLISTED, steps_of_repair, id="a password is not stored"),
        pytest.param(lacks_key, SETTINGS["plain"], steps_of_repair, id="missing key"),
        pytest.param(lacks_key_under_hold, SETTINGS["plain"], steps_of_repair, id="another hold"),
        pytest.param(is_dead, SETTINGS["key store"], steps_of_repair, id="dead"),
        pytest.param(is_degraded, SETTINGS["plain"], stopped_repair, id="stopped"),
    ],
)
async def test_every_step_of_a_repair(fault, setting, steps):
    pairs = []
    with walking(setting) as walk:
        scene = FaultyScene(walk)
        fault(scene)
        scene.cloud.timeline.sleep(12 * MINUTE)
        machine = scene.machine
        for _ in steps(scene):
            pairs += await labels_and_openings(machine.hsmctl(machine.context, folder=machine.folder))
    assert pairs
    assert_alike(pairs)
