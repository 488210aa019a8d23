"""Tabs, the names of screens, and the contrast of our themes."""

from dataclasses import replace

import pytest
from support.screens.stage import opened
from support.world import CLUSTER, World, aws_context, three_hsms
from textual.color import Color

from hsmctl.base.marks import Mark
from hsmctl.screens.widgets.tabs import ViewTabs
from hsmctl.screens.widgets.theme import THEMES, mixed_colours

pytestmark = pytest.mark.extended


async def test_digits_and_habitual_names_open_the_screens():
    async with opened() as stage:
        for key, noun in zip("12730", ("overview", "cluster", "backups", "key", "fleet"), strict=True):
            await stage.press(key)
            await stage.shows(noun)
        for line, noun in (("hsms", "cluster"), ("init", "ceremony"), ("events", "timeline"), ("clusters", "fleet")):
            await stage.enter(line)
            await stage.shows(noun)
        await stage.enter("ctx")
        await stage.sees("contexts: none")


async def test_tabs_that_do_not_fit_move_to_more():
    async with opened() as stage:
        await stage.press("1")
        await stage.sees_line("6 Users", "9 More")
        await stage.misses("7 Backups")
        await stage.press("9")
        await stage.sees_line("7", "Backups", "list a cluster's backups")
        await stage.press("escape")
        await stage.pilot.resize_terminal(120, 40)
        await stage.sees_line("7 Backups", "8 Events", "9 More")


@pytest.mark.parametrize("width", [80, 100])
async def test_the_last_tab_stays_whole_when_all_are_marked(width):
    async with opened(size=(width, 30)) as stage:
        await stage.press("1")
        await stage.sees_line("6 Users", "9 More")
        tabs = stage.app.current_screen.query_one(ViewTabs)
        tabs.mark(dict.fromkeys(("cluster", "key", "sync", "net", "user", "backups"), Mark.ATTENTION))
        names = tabs.render().plain.splitlines()[0]
        assert "9 More" in names
        assert len(names) <= width


async def test_the_header_leaves_out_other_parts_before_it_shortens_a_name():
    world = World()
    world.plane.held = {CLUSTER: replace(three_hsms(), tags={"Name": "payments-restored"})}
    async with opened(world, replace(aws_context(), name="rehearsal-frankfurt")) as stage:
        await stage.press("1")
        await stage.sees_line("rehearsal-frankfurt › payments-restored", "read-only")


async def test_a_tab_keeps_its_cursor():
    async with opened() as stage:
        await stage.press("2")
        await stage.press("down")
        selected = stage.app.current_screen.selected_id
        await stage.press("1", "2")
        assert (stage.app.current_screen.selected_id, stage.app.current_screen.table.cursor) == (selected, 1)


def _luminance(colour):
    """As WCAG 2 defines it."""
    parts = (each / 255 for each in Color.parse(colour).rgb)
    red, green, blue = (each / 12.92 if each <= 0.04045 else ((each + 0.055) / 1.055) ** 2.4 for each in parts)
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


@pytest.mark.parametrize("theme", THEMES, ids=lambda theme: theme.name)
def test_every_text_has_enough_contrast_on_every_background(theme):
    colours = theme.to_color_system().generate()
    colours |= mixed_colours(theme, colours)
    for text in ("foreground", "muted", "primary", "accent", "success", "warning", "error"):
        for ground in ("background", "surface", "panel", "row-cursor", "good-tint", "warn-tint", "bad-tint"):
            darker, lighter = sorted(_luminance(colours[each]) for each in (text, ground))
            assert (lighter + 0.05) / (darker + 0.05) >= 4.5, (text, ground)
