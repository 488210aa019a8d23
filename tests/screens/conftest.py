"""Settings for all tests of the terminal UI."""

import gc
from collections.abc import Iterator

import pytest
import textual.screen
from support.screens.idle import wait_only_for_work
from textual._compositor import Compositor
from textual.widgets import Input

from hsmctl.screens.widgets.base_app import BaseApp

_render_update = Compositor.render_update
_FRAME_SECONDS = textual.screen.UPDATE_PERIOD


@pytest.fixture(autouse=True)
def _still(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop the cursor from blinking, and hide the caller's NO_COLOR from the app."""
    monkeypatch.setattr(Input, "_toggle_cursor", lambda _: None)
    monkeypatch.delenv("NO_COLOR", raising=False)


@pytest.fixture(autouse=True)
def _collected_between_tests(request: pytest.FixtureRequest) -> Iterator[None]:
    """Free the last test's app now: a collection during a test would search the running app again and again."""
    gc.collect(0)
    if not request.node.get_closest_marker("slow"):
        gc.disable()
    yield
    gc.enable()


@pytest.fixture(autouse=True)
def _no_sleeps(monkeypatch: pytest.MonkeyPatch) -> None:
    wait_only_for_work(monkeypatch)


@pytest.fixture(autouse=True)
def _drawn_when_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """Draw the screen only when a test reads it, and when its app ends: the frames in between go to no terminal.

    It is laid out when the pilot waits, and otherwise only twice a second.
    """

    def render_update(compositor: Compositor, full: bool = False, **options):
        if full:
            return _render_update(compositor, full, **options)
        compositor._dirty_regions.clear()
        return None

    monkeypatch.setattr(Compositor, "render_update", render_update)
    monkeypatch.setattr(textual.screen, "UPDATE_PERIOD", 0.5)


@pytest.fixture
def form_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let forms show their shell command, as they do after ^l."""
    monkeypatch.setattr(BaseApp, "shows_form_commands", True)


@pytest.fixture
def every_frame(monkeypatch: pytest.MonkeyPatch, _drawn_when_read: None) -> None:
    """Draw as in a terminal."""
    monkeypatch.setattr(Compositor, "render_update", _render_update)
    monkeypatch.setattr(textual.screen, "UPDATE_PERIOD", _FRAME_SECONDS)
