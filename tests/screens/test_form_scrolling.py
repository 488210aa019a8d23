"""A form that is higher than the terminal keeps the field with the cursor in sight."""

import pytest
from support.screens.stage import opened

from hsmctl.app.form_fields import Field, FieldKind, Form, FormAnswer
from hsmctl.base.errors import UsageError
from hsmctl.screens.widgets.form_window import FormWindow

pytestmark = pytest.mark.extended


async def test_the_field_with_the_cursor_is_never_behind_the_help_and_the_buttons() -> None:
    fields = tuple(Field(name=f"f{number}", option=f"--f{number}", kind=FieldKind.TEXT) for number in range(20))
    form = Form(path=("key", "rename"), title="Rename key", help="", fields=fields, changes=True, plans=True)
    async with opened() as stage:
        stage.app.push_screen(FormWindow(form, {}, lambda _: FormAnswer()))
        await stage.sees("Review plan")
        await stage.press(*["down"] * 15)
        await stage.settle()
        assert stage.app.focused.region.bottom <= stage.app.screen.query_one(".foot").region.y


@pytest.mark.usefixtures("form_commands")
async def test_a_long_command_line_scrolls_to_its_end_and_leaves_the_field_in_sight() -> None:
    reason = Field(name="reason", label="Reason", option="--reason")
    form = Form(path=("key", "delete"), title="Delete", help="", fields=(reason,), changes=True, plans=True)
    async with opened() as stage:
        typed = {"reason": ("unused " * 250,)}
        stage.app.push_screen(FormWindow(form, {}, lambda _: FormAnswer(), typed=typed))
        await stage.sees("Reason", "$ hsmctl key delete", "pgdn scrolls down")
        await stage.press("pagedown", "pagedown", "pagedown")
        await stage.sees("Reason", "'", "pgup scrolls up")


async def test_a_long_error_does_not_cover_the_field_with_the_cursor() -> None:
    def refuse(_values) -> FormAnswer:
        raise UsageError("refused " * 30)

    fields = tuple(Field(name=f"f{number}", option=f"--f{number}", kind=FieldKind.TEXT) for number in range(20))
    form = Form(path=("key", "rename"), title="Rename key", help="", fields=fields, changes=True, plans=True)
    async with opened() as stage:
        stage.app.push_screen(FormWindow(form, {}, refuse))
        await stage.sees("Review plan")
        await stage.press(*["down"] * 15, "ctrl+j")
        await stage.sees("refused")
        foot = stage.app.screen.query_one(".foot")
        await stage.until(lambda: stage.app.focused.region.bottom <= foot.region.y, "the field in sight")
