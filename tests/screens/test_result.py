"""A result can be copied and saved, and a running operation is one line."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

import pytest
from hsmctl.screens.state.running_change import RunningChange
from hsmctl.screens.widgets.glyph import TextRole
from hsmctl.screens.widgets.operation_strip import strip_lines
from hsmctl.screens.widgets.result_window import ResultWindow, suggested_name
from support.screens.stage import opened
from support.world import ACCOUNT, CLUSTER, NOW, REGION
from textual.widgets import Input

from hsmctl.change.rules.plan import Plan, Step

PEM = f"-----BEGIN PUBLIC KEY-----\n{'A' * 200}\n-----END PUBLIC KEY-----\n"


async def test_a_result_is_copied_and_saved_whole_and_replaces_no_file(tmp_path: Path) -> None:
    taken = tmp_path / "taken"
    taken.write_text("mine")
    async with opened() as stage:
        window = ResultWindow("Export key", [((line, TextRole.PLAIN),) for line in PEM.splitlines()])
        await stage.app.push_screen(window)
        await stage.pilot.press("y", "ctrl+s")
        assert stage.app.clipboard == PEM
        await stage.sees("Save as", "export-key-")
        window.query_one(Input).value = str(taken)
        await stage.press("enter")
        await stage.sees("exists")
        window.query_one(Input).value = str(tmp_path / "new")
        await stage.press("ctrl+j")
        await stage.misses("Save as")
    assert taken.read_text() == "mine"
    assert (tmp_path / "new").read_text() == PEM
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o600


def test_the_suggested_name_fits_the_content() -> None:
    assert suggested_name("Export key", PEM, NOW) == f"export-key-{NOW:%Y%m%dT%H%M%SZ}.pem"
    assert suggested_name("../ü", "text\n", NOW) == f"result-{NOW:%Y%m%dT%H%M%SZ}.txt"


@pytest.mark.parametrize("width", [80, 200])
def test_the_strip_has_title_step_and_times(width: int) -> None:
    steps = (Step(action="a", says="create an HSM"), Step(action="b", says="wait", usual=timedelta(minutes=6)))
    plan = Plan(
        title=f"add 1 HSM to {CLUSTER}", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=steps
    )
    run = RunningChange(
        plan=plan, began=NOW, cluster_name="pay", operation_id="01KAT", number=2, step_began=NOW, done=1
    )
    lines = strip_lines([run] * 3, ["sync check"], NOW + timedelta(minutes=3), width)
    first, others = ("".join(text for text, _ in line) for line in lines)
    assert " ".join(first.split()) == "● Add 1 HSM to pay step 2/2 wait 3 min, usually 6 min"
    assert len(first) == width
    assert others == "● 3 more operations running"
