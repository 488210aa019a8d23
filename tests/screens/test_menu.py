"""One grammar: typing filters a menu, the arrows move, and ^j applies as enter does."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, World

from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.commands.command import Offer, UiCommand
from hsmctl.screens.state.commands.menu_search import begins_an_entry, matching_offers

pytestmark = pytest.mark.extended

OFFERS = (
    Offer(UiCommand("drill", "restore it in a temporary cluster", label="test a restore"), ("T",), ""),
    Offer(UiCommand("undelete", "restore a deleted backup", label="restore deleted"), (), "it is not deleted"),
    Offer(UiCommand("from_backup", "make a cluster from it", label="restore"), (), ""),
    Offer(UiCommand("refresh", "read it again"), ("r",), ""),
    Offer(UiCommand("operation", "show changes", aliases=("jobs",)), ("x",), ""),
)


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("", ["drill", "undelete", "from_backup", "refresh", "operation"]),
        ("r", ["refresh", "from_backup", "drill", "undelete"]),
        ("REST", ["from_backup", "drill", "undelete"]),
        ("clu rest", ["drill", "from_backup"]),
        ("jobs", ["operation"]),
        ("x", ["operation"]),
        ("store", []),
    ],
)
def test_the_entry_of_a_key_comes_first_and_then_the_best_name_that_can_run(typed, names):
    assert [offer.command.name for offer in matching_offers(OFFERS, typed)] == names


def test_only_a_small_letter_that_begins_a_name_is_no_shortcut():
    assert [character for character in "rTtx+" if begins_an_entry(OFFERS, character)] == ["r", "t"]


async def test_typing_filters_a_menu_and_its_keys_still_run():
    async with opened() as stage:
        await stage.press("2", "9", *"recx")
        await stage.sees("/ recx", "Nothing matches")
        await stage.press("backspace", "ctrl+j")
        await stage.shows("recovery")
        await stage.press("9", "x")
        await stage.shows("operation")
        await stage.press("9", "q", "9", "slash", "A", "ctrl+u", "A")
        await stage.shows("posture")


async def test_the_arrows_move_while_a_filter_is_typed_and_ctrl_j_ends_a_line():
    async with opened() as stage:
        await stage.press("colon", "k", "e", "y", "ctrl+j")
        await stage.sees("db-kek")
        await stage.press("slash", "d", "b", "down", "ctrl+j")
        table = stage.app.current_screen.table
        assert (table.rows.query, table.cursor, table.has_focus) == ("db", 1, True)


async def test_a_click_opens_a_tab():
    async with opened() as stage:
        await stage.press("2")
        await stage.pilot.click(offset=(stage.line("4 Sync").index("Sync"), 1))
        await stage.shows("sync")


def test_no_label_spells_an_abbreviation_as_a_word():
    words = {word for _, command in commands_by_screen() for word in command.title.split()}
    assert not [word for word in words if word.upper() in ("CA", "CSR", "HSM", "KMS", "MAC") and not word.isupper()]


async def test_no_hsm_takes_the_place_of_the_selected_one():
    world = World()
    async with opened(world) as stage:
        await stage.press("2")
        cluster = world.plane.held[CLUSTER]
        world.plane.held[CLUSTER] = replace(cluster, hsms=cluster.hsms[1:])
        await stage.press("r")
        await stage.sees("↑↓ select a row")
        await stage.press("down")
        await stage.misses("↑↓ select a row")


@pytest.mark.parametrize("no_color", ["", "1"])
async def test_the_entry_that_enter_runs_stands_out(no_color, monkeypatch):
    if no_color:
        monkeypatch.setenv("NO_COLOR", no_color)
    async with opened() as stage:
        await stage.press("full_stop", "slash", *"show")
        menu = stage.app.screen.query_one("#actions")
        styles = [stage.app.screen.get_style_at(menu.region.x + 2, menu.region.y + row) for row in (0, 1)]
        selected_look, other_look = ((style.bgcolor, bool(style.reverse)) for style in styles)
        assert selected_look != other_look
