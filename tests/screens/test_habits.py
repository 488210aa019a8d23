"""Enter sends a form, escape returns from a jump, and screens are offered by the names on their tabs."""

from dataclasses import replace

import pytest
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, HSMS, World, three_hsms

from hsmctl.app.form_fields import Field, FieldKind, Form, FormAnswer
from hsmctl.aws.cluster import HsmState
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.frame.unavailable_command import find_command
from hsmctl.screens.state.commands.command import completions
from hsmctl.screens.state.commands.command_list import COMMON, NOUNS
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.table import Table

pytestmark = pytest.mark.extended

NAME = Field(name="name", label="Name")
SIZE = Field(name="size", label="Size", kind=FieldKind.CHOICE, choices=("small", "large"), required=True)
MANY = Field(name="size", label="Size", kind=FieldKind.CHOICE, choices=tuple(f"size-{number}" for number in range(20)))


@pytest.mark.parametrize(
    ("last_field", "keys", "is_sent"),
    [
        (Field(name="note", label="Note"), ("a", "enter"), False),
        (Field(name="note", label="Note"), ("a", "enter", "enter"), True),
        (SIZE, ("a", "enter", "space", "enter"), True),
        (MANY, ("a", "enter", *"e-7", "enter"), True),
        (MANY, ("a", "enter", *"size-7", "enter"), True),
    ],
)
async def test_enter_in_the_last_field_sends_a_form_that_has_a_plan(last_field, keys, is_sent):
    sent = []

    def run(values):
        sent.append(values)
        return FormAnswer()

    form = Form(path=("key", "generate"), title="Make", help="", fields=(NAME, last_field), changes=True, plans=True)
    async with opened() as stage:
        await stage.app.push_screen(FormWindow(form, {}, run))
        await stage.press(*keys)
        await stage.settle()
    assert len(sent) == is_sent


@pytest.mark.parametrize(
    ("keys", "way_back"),
    [
        (("enter",), ["overview", "fleet"]),
        (("7", "x"), ["backups", "overview"]),
        (("2", "enter", "x"), ["hsm", "cluster", "overview"]),
        (("exclamation_mark", "enter"), ["attention", "overview"]),
        (("x", "7"), ["overview"]),
        (("7", "2"), ["overview"]),
        (("7", "2", "minus"), ["overview"]),
        (("7", "x", "l", "x"), ["backups", "overview"]),
    ],
)
async def test_escape_returns_from_a_jump_and_goes_up_from_a_tab(keys, way_back):
    world = World()
    world.estate.sick = {HSMS[2]}
    async with staged(world.hsmctl(), start_on="overview", every=NEVER) as stage:
        await stage.sees("Problems (")
        for key in keys:
            await stage.press(key)
            await stage.settle()
        for noun in way_back:
            await stage.press("escape")
            assert stage.noun == noun


async def test_escape_returns_from_a_screen_whose_name_was_typed():
    async with staged(World().hsmctl(), start_on="backups", every=NEVER) as stage:
        await stage.settle()
        await stage.enter("events")
        await stage.shows("timeline")
        await stage.press("escape")
        assert stage.noun == "backups"


@pytest.mark.parametrize("screen", NOUNS, ids=lambda screen: screen.name)
def test_a_screen_is_offered_by_the_name_on_its_tab_and_keeps_its_old_one(screen):
    tab_name = screen.title.lower()
    assert screen.offered_name == tab_name
    assert tab_name in completions("", COMMON, list)
    assert find_command(tab_name, COMMON) is screen
    assert find_command(screen.name, COMMON) is screen
    assert not [command for _, command in commands_by_screen() if command.name == tab_name and not command.noun]


def test_an_old_name_is_completed_only_when_it_is_typed():
    assert "timeline" not in completions("", COMMON, list)
    assert completions("tim", COMMON, list) == ("timeline",)


async def test_help_and_the_command_line_know_the_names_on_the_tabs():
    async with opened(size=(140, 60)) as stage:
        await stage.press("question_mark")
        await stage.sees(":events", ":clusters", ":problems", ":initialization")
        assert ":timeline" not in stage.text
        await stage.press("escape")
        await stage.enter("evnets")
        await stage.sees("did you mean events?")


async def test_a_theme_needs_no_prefix_and_an_unknown_one_is_named():
    async with opened() as stage:
        await stage.enter("theme light")
        await stage.until(lambda: stage.app.theme == "hsmctl-light", "the light theme")
        await stage.enter("theme pink")
        await stage.sees("There is no theme pink")


@pytest.mark.parametrize(("selected", "afterwards"), [("a", "a"), ("c", "z")])
async def test_a_row_that_becomes_the_worst_comes_into_sight(selected, afterwards):
    table = Table((TableColumn(heading=(), text=str, width=5),), str, id="rows")
    table.styles.height = 2
    async with opened() as stage:
        await stage.app.screen.mount(table, before="KeyLine")
        table.show("abcz")
        table.reveal_new_first_row()
        await stage.settle()
        table.select(selected)
        table.show("zabc")
        table.reveal_new_first_row()
        await stage.settle()
        assert table.scroll_offset.y == 0
        assert table.current == afterwards


async def test_the_overview_does_not_count_an_unhealthy_hsm_as_active():
    world = World()
    *others, last = three_hsms().hsms
    world.plane.held = {
        CLUSTER: replace(three_hsms(), hsms=(*others, replace(last, state=HsmState.CREATE_IN_PROGRESS)))
    }
    world.estate.sick = {HSMS[0]}
    async with staged(world.hsmctl(), start_on="overview", every=NEVER) as stage:
        await stage.sees("× HSMs")
