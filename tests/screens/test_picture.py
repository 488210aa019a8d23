"""A screen can be saved as a picture without a terminal, and invalid requests are refused."""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import World

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.screens.app import HsmctlApp
from hsmctl.screens.picture import draw_screen
from hsmctl.screens.widgets.theme import DARK, SCREEN_CSS

pytestmark = pytest.mark.extended


async def test_a_screen_is_drawn_once_everything_has_answered() -> None:
    picture = await draw_screen(HsmctlApp(World().hsmctl()), "sync", (100, 30), [])
    assert picture.startswith("<svg")
    assert "No&#160;differences" in picture
    picture = await draw_screen(HsmctlApp(World().hsmctl()), "lab", (100, 30), ["down"])
    assert "hsm-aaaaaaaaaaa" in picture


async def test_nothing_is_called_so() -> None:
    with pytest.raises(UsageError, match="screen nonsense: it does not exist"):
        await draw_screen(HsmctlApp(World().hsmctl()), "nonsense", (80, 24), [])


@pytest.mark.parametrize("unknown", ["esc", "Enter", "ctrl-j", "ctrl+", "jj", "wait:long"])
async def test_a_key_that_does_not_exist_is_named(unknown: str) -> None:
    known = ["j", "+", "plus", "at", "exclamation_mark", "comma", "space", "f5", "ctrl+j", "alt+x", "wait:10"]
    with pytest.raises(UsageError) as refusal:
        await draw_screen(HsmctlApp(World().hsmctl()), "sync", (80, 24), [*known, unknown])
    assert str(refusal.value) == f"--press {unknown}: there is no such key"


@pytest.mark.parametrize(
    ("arguments", "code", "says"),
    [
        (["--screenshot", "fleet"], ExitCode.USAGE, "must be given together"),
        (
            ["--screenshot", "fleet", "-o", "FILE", "--size", "9x9"],
            ExitCode.USAGE,
            "not a size; give columns and lines",
        ),
        (["--screenshot", "fleet", "-o", "THERE"], ExitCode.CONFLICT, "the file exists"),
        (["--screenshot", "fleet", "-o", "/no/such/folder/x.svg"], ExitCode.USAGE, "folder does not exist"),
        (["--screenshot", "fleet", "-o", "/dev/null/x.svg"], ExitCode.USAGE, "folder does not exist"),
    ],
)
def test_what_makes_no_sense_is_refused(tmp_path: Path, arguments: list[str], code: ExitCode, says: str) -> None:
    (tmp_path / "there.svg").write_text("mine")
    named = {"FILE": str(tmp_path / "new.svg"), "THERE": str(tmp_path / "there.svg")}
    ran = hsmctl(World(), "ui", *(named.get(argument, argument) for argument in arguments))
    assert ran.code == code
    assert says in ran.err
    assert (tmp_path / "there.svg").read_text() == "mine"


def test_what_libraries_complain_of_goes_to_the_log(tmp_path: Path) -> None:
    world = World()
    clusters = world.plane.clusters

    def noisy(ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        logging.getLogger("botocore").warning("Connection pool is full")
        return clusters(ids)

    world.plane.clusters = noisy  # type: ignore[method-assign]
    ran = hsmctl(world, "ui", "--screenshot", "fleet", "-o", str(tmp_path / "fleet.svg"), folder=tmp_path)
    assert (ran.code, ran.err) == (ExitCode.OK, "")
    assert "Connection pool is full" in (tmp_path / "ui.log").read_text()


class _AppWithCancelledRead(HsmctlApp):
    """Cancels a read while the picture waits for it, as a newer read of the same data does."""

    CSS_PATH = SCREEN_CSS.with_name("hsmctl.tcss")

    def action_stop(self) -> None:
        self.cancelled_read = self.run_worker(asyncio.Event().wait)
        self.set_timer(1.0, self.cancelled_read.cancel)


async def test_a_screen_is_drawn_although_a_read_was_cancelled() -> None:
    app = _AppWithCancelledRead(World().hsmctl())
    picture = await draw_screen(app, "stop", (80, 24), [])
    assert app.cancelled_read.is_cancelled
    assert picture.startswith("<svg")


def test_a_picture_keeps_its_colours_with_no_color(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    picture = tmp_path / "fleet.svg"
    assert hsmctl(World(), "ui", "--screenshot", "fleet", "--out", str(picture)).code == ExitCode.OK
    assert DARK.background in picture.read_text()
