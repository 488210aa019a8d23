"""The first frame is complete and does not wait for data."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.screens.stage import opened
from support.world import World
from textual.screen import Screen

from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.frame.base_screen import BaseScreen

pytestmark = pytest.mark.extended


class Watched(HsmctlApp):
    """The app, which records the first screen before it is drawn."""

    CSS_PATH = str(Path(str(BaseScreen.CSS_PATH)).with_name("hsmctl.tcss"))
    born: frozenset[str] = frozenset()

    def get_default_screen(self) -> Screen[None]:
        screen = super().get_default_screen()
        self.born = screen.classes
        return screen


async def test_the_first_frame_has_the_layout_of_its_size() -> None:
    for size, classes in (((80, 24), {"-narrow", "-short"}), ((160, 48), {"-wide", "-tall"})):
        app = Watched(World().hsmctl(), every=3_600.0)
        async with app.run_test(size=size):
            assert app.born == app.screen.classes == classes


def test_nothing_of_the_domain_is_read_for_it() -> None:
    code = "import sys, hsmctl.app.root, hsmctl.app.commands.ui, hsmctl.screens.app; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "hsmctl.screens.views.fleet.screen" in modules
    assert not [name for name in modules if ".rules" in name or name in ("hsmctl.aws.cluster", "hsmctl.base.fanout")]


async def test_the_style_sheets_of_what_is_opened_next_are_read_after_it() -> None:
    sheet = Path(str(BaseScreen.CSS_PATH))
    async with opened() as stage:
        for each in (sheet, sheet.with_name("window.tcss")):
            assert stage.app.stylesheet.has_source(str(each))
