"""Settings for all tests of the terminal UI."""

from __future__ import annotations

import pytest
from support.screens.remembered_styles import remember_styles
from textual._compositor import Compositor
from textual.widgets import Input

_render_update = Compositor.render_update


@pytest.fixture(autouse=True)
def _still(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop the cursor from blinking, and hide the caller's NO_COLOR from the app."""
    monkeypatch.setattr(Input, "_toggle_cursor", lambda _: None)
    monkeypatch.delenv("NO_COLOR", raising=False)


@pytest.fixture(autouse=True)
def _remembered_styles(monkeypatch: pytest.MonkeyPatch) -> None:
    remember_styles(monkeypatch)


@pytest.fixture(autouse=True)
def _drawn_when_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """Draw the screen only when a test reads it, and when its app ends: the frames in between go to no terminal."""

    def render_update(compositor: Compositor, full: bool = False, **options):
        if full:
            return _render_update(compositor, full, **options)
        compositor._dirty_regions.clear()
        return None

    monkeypatch.setattr(Compositor, "render_update", render_update)


@pytest.fixture
def every_frame(monkeypatch: pytest.MonkeyPatch, _drawn_when_read: None) -> None:
    """Draw as in a terminal."""
    monkeypatch.setattr(Compositor, "render_update", _render_update)
