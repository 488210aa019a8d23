"""Each command does the same by key, from the palette and after `:`."""

from collections.abc import Awaitable
from functools import partial
from itertools import chain
from threading import Event
from typing import cast

import pytest
from support.screens.stage import Stage, opened
from support.world import CLUSTER, World
from textual.binding import Binding
from textual.command import DiscoveryHit
from textual.events import Key
from textual.widgets import Input

from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.command_palette import CommandProvider
from hsmctl.screens.state.commands.command import UiCommand, completions
from hsmctl.screens.state.commands.command_list import ALL_KEYS, CHECK, COMMON, COPY, DESCRIBE, NOUNS, SYNC
from hsmctl.screens.views.cluster.screen import ClusterScreen
from hsmctl.screens.views.fleet.screen import FleetScreen
from hsmctl.screens.views.initialization.screen import InitializationScreen
from hsmctl.screens.views.key.screen import KeyScreen
from hsmctl.screens.views.lab import LabScreen
from hsmctl.screens.views.log import LogScreen
from hsmctl.screens.views.net.screen import NetScreen
from hsmctl.screens.views.operation import OperationScreen
from hsmctl.screens.views.sync.screen import SyncScreen
from hsmctl.screens.views.timeline.screen import TimelineScreen
from hsmctl.screens.views.user import UserScreen
from hsmctl.screens.widgets.prompt import CommandLine

pytestmark = pytest.mark.extended

SCREENS = (
    FleetScreen,
    ClusterScreen,
    SyncScreen,
    KeyScreen,
    NetScreen,
    UserScreen,
    InitializationScreen,
    TimelineScreen,
    OperationScreen,
    LabScreen,
    LogScreen,
)


async def test_each_command_of_each_screen_is_one_action_by_key_by_palette_and_by_name() -> None:
    async with opened() as stage:
        stage.app.session.arming.arm()
        for noun in NOUNS:
            screen = await _arrive(stage, noun.name)
            active, palette = screen.active_bindings, dict(await _palette(screen))
            assert len(screen.main_commands) <= 7
            for command in screen.menu.available_commands():
                method = "action_go" if command.noun else f"action_{'form' if command.form else command.name}"
                assert callable(getattr(stage.app if command.of_app else screen, method)), command.name
                assert palette[command.offered_name].args == (command,)
                assert completions(command.name, screen.menu.available_commands(), screen.arguments)[0] == command.name
                for binding in Binding.make_bindings([command.binding()] if command.key else []):
                    older = (noun.name, binding.key) == ("sync", "a")
                    assert active[binding.key].binding.action == (ALL_KEYS if older else command).binding().action
                    assert active[binding.key].enabled


@pytest.mark.parametrize(
    ("noun", "command"), [("fleet", CHECK), ("fleet", SYNC), ("cluster", DESCRIBE), ("sync", ALL_KEYS), ("key", COPY)]
)
async def test_a_command_does_the_same_by_key_by_palette_and_by_name(noun: str, command: UiCommand) -> None:
    effects = []
    for way in ("key", "palette", "name", "nothing"):
        async with opened() as stage:
            effects.append(await _effect(stage, noun, command, way))
    assert effects[0] == effects[1] == effects[2] != effects[3]


async def test_every_command_says_what_it_does_and_none_shares_a_key_with_another() -> None:
    for screen in SCREENS:
        keys = list(chain.from_iterable(command.key.split(",") for command in screen.commands if command.key))
        assert len(keys) - len(set(keys)) == (screen is SyncScreen)  # there `a` shows all keys, and `.` the actions
        assert all(command.help for command in screen.commands)
        assert len({command.name for command in screen.commands}) == len(screen.commands)


async def test_the_help_names_every_command_of_the_screen_and_every_sign() -> None:
    async with opened(size=(120, 140)) as stage:
        await stage.press("s", "question_mark")
        screen = stage.app.screen_stack[-2]
        assert isinstance(screen, BaseScreen)
        await stage.sees("?  unknown", *(f":{command.offered_name}" for command in screen.menu.available_commands()))


async def test_the_help_stands_in_two_columns_once_there_is_room() -> None:
    async with opened(size=(80, 60)) as stage:
        await stage.press("s", "question_mark")
        assert stage.line("This screen").strip("│ ") == "This screen"
        await stage.pilot.resize_terminal(200, 60)
        await stage.sees_line("This screen", "Tables and refresh")


async def test_the_palette_finds_a_command_by_what_it_does() -> None:
    async with opened() as stage:
        await stage.press("ctrl+p")
        await stage.sees_line("4 s ", "sync", "show whether every HSM has every key")
        await stage.press(*"every HSM has every key and", "enter")
        await stage.shows("sync")


async def test_the_line_completes_names_and_clusters_and_refuses_what_there_is_not() -> None:
    async with opened() as stage:
        await stage.press("colon", "s", "y", "tab", "space", "c", "tab", "enter")
        await stage.shows("sync")
        await stage.enter("nonsense")
        await stage.sees("unknown command")
        await stage.press("escape")
        await stage.enter("remove")
        await stage.sees("Allow changes for 10 min?")
        await stage.press("escape")
        await stage.enter("keys nobody")
        await stage.sees("there is no cluster nobody")


@pytest.mark.parametrize(("typed", "seen"), [(":keys\r", "3 Keys"), ("/nothing", "no row matches")])
async def test_keys_that_come_in_one_burst_are_all_for_the_line_that_the_first_opens(typed: str, seen: str) -> None:
    async with opened() as stage:
        for character in typed:
            key = {"\r": "enter", ":": "colon", "/": "slash"}.get(character, character)
            stage.app.post_message(Key(key, character))
        await stage.sees(seen)
        assert len(stage.app.screen_stack) == 1 + ("Keys" in seen)


@pytest.mark.parametrize(
    ("typed", "seen"), [(":arm\rx", ("Operations", "WRITE")), (":arm\r:log\r", ("Journal", "WRITE"))]
)
async def test_what_is_typed_right_after_a_line_was_entered_is_for_what_comes_then(
    typed: str, seen: tuple[str, ...]
) -> None:
    async with opened() as stage:
        for character in typed:
            key = {"\r": "enter", ":": "colon"}.get(character, character)
            stage.app.post_message(Key(key, character))
        await stage.sees(*seen)


async def test_a_line_opened_before_its_screen_is_drawn_keeps_the_keyboard() -> None:
    async with opened() as stage:
        stage.app.push_screen(screen := LogScreen(stage.app.session))
        for character in ":arm":
            stage.app.post_message(Key({":": "colon"}.get(character, character), character))
        await stage.sees(":arm")
        screen.on_mount()
        await stage.pilot.pause()
        await stage.pilot.press("enter")
        await stage.sees_line("WRITE")


async def test_the_keys_that_open_a_line_are_letters_within_one() -> None:
    async with opened() as stage:
        await stage.press("slash", *"state", "colon", "slash")
        await stage.sees("state:/")


async def test_going_to_an_open_screen_goes_back_to_it() -> None:
    async with opened() as stage:
        for key, screen in (("s", "sync"), ("K", "key"), ("4", "sync")):
            await stage.press(key)
            await stage.shows(screen)
        assert [type(screen).__name__ for screen in stage.app.screen_stack] == ["FleetScreen", "SyncScreen"]
        await stage.enter("fleet")
        await stage.sees("No problems found in")
        assert len(stage.app.screen_stack) == 1


async def test_q_quits() -> None:
    async with opened() as stage:
        await stage.pilot.press("q")
        assert stage.app.return_code == 0


def test_completion_offers_screens_first() -> None:
    assert completions("s", COMMON, lambda _: ()) == ("sync", "shell", "sort", "save", "stop")
    assert completions("sync cl", COMMON, lambda takes: ["cluster-1"] if takes is SYNC.takes else []) == (
        "sync cluster-1",
    )
    assert completions("copy x", COMMON, lambda _: ["x"] if _ else []) == ()


async def _arrive(stage: Stage, noun: str) -> BaseScreen:
    """A screen opened on top of the fleet."""
    app = stage.app
    while len(app.screen_stack) > 1:
        await app.pop_screen()
    app.copy_to_clipboard("")
    app.clear_notifications()
    if noun != "fleet":
        app.go(noun, app.session.fleet.cluster(CLUSTER))
    await stage.settle()
    screen = app.screen
    assert isinstance(screen, BaseScreen)
    await screen.query("FilterLine, CommandLine").remove()
    screen.filter_rows("")
    screen.table.focus()
    return screen


async def _effect(stage: Stage, noun: str, command: UiCommand, way: str) -> object:
    """Return what changes on the screen when the command runs this way."""
    screen = await _arrive(stage, noun)
    clock = stage.app.session.connection.clock
    clock.sleep(1)
    began = clock.now()
    if way == "key":
        await stage.pilot.press(command.key.split(",")[0])
    elif way == "name":
        await stage.pilot.press("colon")
        screen.query_one(CommandLine).query_one(Input).value = command.name
        await stage.pilot.press("enter")
    elif way == "palette":
        await dict(await _palette(screen))[command.name]()
    await stage.settle()
    app = stage.app
    return (
        [type(screen).__name__ for screen in app.screen_stack],
        app.clipboard,
        screen.table.counts,
        app.session.fleet.checks[CLUSTER].ended == began,
    )


async def _palette(screen: BaseScreen) -> list[tuple[str, partial[Awaitable[None]]]]:
    """Return the commands that the palette offers on a screen, and how to run them."""
    hits = [hit async for hit in CommandProvider(screen).discover() if isinstance(hit, DiscoveryHit)]
    return [(str(hit.text), cast(partial[Awaitable[None]], hit.command)) for hit in hits]


@pytest.mark.parametrize(
    ("line", "seen"), [("ceremony lab", "ceremony"), ("sync", "sync"), ("keys nobody", "there is no cluster nobody")]
)
async def test_a_screen_asked_for_before_anything_is_known_opens_once_it_is(line: str, seen: str) -> None:
    world, go = World(), Event()
    clusters = world.plane.clusters
    world.plane.clusters = lambda ids=(): (go.wait(10), clusters(ids))[1]  # type: ignore[method-assign]
    async with opened(world, settled=False) as stage:
        await stage.enter(line)
        await stage.sees("when AWS has listed the clusters")
        go.set()
        await (stage.sees(seen) if " " in seen else stage.shows(seen))
