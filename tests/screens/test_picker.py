"""Values are picked with the keyboard: from a list, from a folder, from a column of choices."""

from pathlib import Path

import pytest
from support.screens.stage import opened

from hsmctl.app.form_fields import Field, FieldKind, Form, FormAnswer, Pick
from hsmctl.screens.widgets.form_window import FormWindow

pytestmark = pytest.mark.extended


async def test_picking_with_the_keyboard(tmp_path: Path) -> None:
    (tmp_path / "certs").mkdir()
    (tmp_path / "certs" / "ca.pem").touch()
    fields = (
        Field(name="host", label="Host", required=True, picks=(Pick("app1"), Pick("db1", meaning="10.0.0.7"))),
        Field(name="role", label="Role").as_choice((Pick("a", meaning="first"), Pick("b", meaning="second"))),
        Field(name="file", label="File", kind=FieldKind.FILE),
        Field(name="out", label="Out", kind=FieldKind.FILE, written=True, suggested=f"{tmp_path}/new.csr"),
        Field(name="subnets", label="Subnets", several=True, picks=(Pick("a"), Pick("b"), Pick("c"))),
    )
    form = Form(path=("try",), title="Try", help="", fields=fields, changes=False, plans=False)
    async with opened(size=(100, 40)) as stage:
        window = FormWindow(form, {}, lambda _: FormAnswer(), typed={"file": (f"{tmp_path}/",)})
        await stage.app.push_screen(window)
        await stage.sees("app1", "10.0.0.7")
        await stage.pilot.press("7", "enter")
        assert window.filled["host"] == ("db1",)
        await stage.pilot.press("down", "down")
        assert window.filled["role"] == ("a",), "passing through a column changes nothing"
        await stage.pilot.press("up", "down", "enter", "right", "down", "enter", "down", "enter")
        assert (window.filled["role"], window.filled["file"]) == (("b",), (f"{tmp_path}/certs/ca.pem",))
        await stage.pilot.press("right", "down", "enter", "escape")
        assert window.filled["out"] == (f"{tmp_path}/certs/new.csr",)
        assert not window.controls["out"].matches
        await stage.pilot.press("enter", "right", "enter", "down", "enter")
        assert window.filled["subnets"] == ("a", "b")
