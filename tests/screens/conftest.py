"""Settings for all tests of the terminal UI."""

from __future__ import annotations

import pytest
from textual.css.stylesheet import Stylesheet
from textual.widgets import Input

_PARSED = {}


@pytest.fixture(autouse=True)
def _still(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop the cursor from blinking, and hide the caller's NO_COLOR from the app."""
    monkeypatch.setattr(Input, "_toggle_cursor", lambda _: None)
    monkeypatch.delenv("NO_COLOR", raising=False)


@pytest.fixture(autouse=True)
def _styles_parsed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Share parsed style sheets between all apps with the same theme, as Textual does within one app."""
    parse = Stylesheet._parse_rules

    def shared(sheet: Stylesheet, css: str, **options):
        name = css, frozenset(options.items()), frozenset(sheet._variables.items())
        if name not in _PARSED:
            _PARSED[name] = parse(sheet, css, **options)
        return _PARSED[name]

    monkeypatch.setattr(Stylesheet, "_parse_rules", shared)
