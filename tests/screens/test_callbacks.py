"""Textual can call a function whose annotations name what only the type checker imports."""

from typing import TYPE_CHECKING

from hsmctl.screens.widgets.base_app import BaseApp

if TYPE_CHECKING:
    from textual.widgets import Input


async def test_annotations_of_a_callback_are_not_evaluated():
    received = []

    def callback(event: Input.Changed) -> None:
        received.append(event)

    app = BaseApp("", ascii_only=False)
    async with app.run_test() as pilot:
        app.call_later(callback, "typed")
        await pilot.pause()
    assert received == ["typed"]
