"""No key, menu entry or fix changes anything before a plan, a form or a window has shown what."""

from pathlib import Path

import pytest
from support.screens.operation_world import BEGUN, with_operation
from support.screens.stage import Stage, staged
from support.suggested_commands import parsed
from support.world import CLUSTER, HSMS, World

from hsmctl.base.fix import Fix
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.fix import fix_action, open_fix
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.commands.command_list import COMMON
from hsmctl.screens.widgets.wait_window import WaitWindow
from hsmctl.sync.removing.holds import ClusterHolds

pytestmark = pytest.mark.extended

FIXES = {
    f"sync hold set {CLUSTER} --reason 'keys differ'": "keys differ",
    f"sync hold release {CLUSTER} --reason 'they agree'": "Release the hold on",
    f"operation resume {BEGUN}": "requested; the wait is left",
    f"operation abandon {BEGUN} --reason useless": "useless",
    "login reset crypto_user": "crypto_user",
    "key generate AES --label new": "Generate key",
    f"team unlock {CLUSTER} --reason stale": "stale",
    "lab fault clear --all": "[x]",
    "config init": "Config init",
    f"hsm remove {HSMS[0]}": "Step 2 cannot be undone",
}
"""A fix for each way in which a command is opened, and what is shown of it."""


def _state(world: World) -> object:
    keys = {hsm: len(held) for hsm, held in world.tokens.held.items()}
    hsms = [hsm.hsm_id for cluster in world.plane.held.values() for hsm in cluster.hsms]
    return list(world.journal.written), hsms, keys, list(world.faults.known)


async def _close(stage: Stage) -> None:
    """Leave all windows and lines, and wait for whatever was started."""
    await stage.pilot.pause()
    while not isinstance(stage.app.screen, BaseScreen) or stage.app.screen.query("CommandLine"):
        await stage.pilot.press("escape")
    await stage.settle()


async def test_no_command_without_arguments(tmp_path: Path) -> None:
    """That is how keys, menus and the palette run them. A form waits for a key unless its command is `at_once`."""
    world = with_operation(World())
    connection = world.hsmctl(folder=tmp_path)
    connection.use(ClusterHolds).put(CLUSTER, "keys differ")
    before = _state(world)
    homes = {command: noun for noun, command in commands_by_screen() if command not in COMMON}
    async with staged(connection) as stage:
        stage.app.session.arming.arm()
        for command, noun in homes.items():
            if command.form and not command.at_once:
                continue
            stage.app.go(noun, stage.app.session.fleet.cluster(CLUSTER))
            await stage.settle()
            await stage.app.current_screen.perform(command)
            await stage.until(lambda: not isinstance(stage.app.screen, WaitWindow), "the next window")
            await _close(stage)
            assert _state(world) == before, command.name


async def test_no_fix(tmp_path: Path) -> None:
    world = with_operation(World(), is_resumable=True)
    before = _state(world)
    async with staged(world.hsmctl(folder=tmp_path), (120, 40)) as stage:
        stage.app.session.arming.arm()
        for line, shown in FIXES.items():
            stage.app.go("cluster", stage.app.session.fleet.cluster(CLUSTER))
            await stage.settle()
            screen = stage.app.current_screen
            await open_fix(screen, screen.runner, fix_action(Fix(command=parsed(line))))
            await stage.sees(shown, "esc cancel")
            await _close(stage)
            assert _state(world) == before, line


async def test_a_hold_and_an_abandonment_are_confirmed_with_a_reason(tmp_path: Path) -> None:
    world = with_operation(World())
    async with staged(world.hsmctl(folder=tmp_path)) as stage:
        stage.app.session.arming.arm()
        await stage.press("s")
        await stage.enter("hold")
        await stage.pilot.press("ctrl+j")
        await stage.sees("deletes no HSM or key", "Type a reason first")
        await stage.pilot.press("a", "ctrl+j")
        await stage.sees("is on hold")
        await stage.press("x")
        await stage.pilot.press("ctrl+d")
        await stage.sees("Abandon: add 1 HSM", "Left behind")
        await stage.press("b", "enter")
    assert [(record["kind"], record["reason"]) for record in world.journal.written[-2:]] == [
        ("hold-set", "a"),
        ("operation-abandoned", "b"),
    ]
