"""A result can be copied and saved, and a running operation is one line."""

import os
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.screens.operation_world import with_operation
from support.screens.stage import opened
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World, aes
from textual.widgets import Input

from hsmctl.app import forms
from hsmctl.app.form_fields import FormAnswer
from hsmctl.app.key_results import key_result
from hsmctl.base.errors import UsageError
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.key.commands.data_key import DataKeyFiles
from hsmctl.key.commands.file_output import KeyWritten
from hsmctl.key.commands.generate import KeyMade
from hsmctl.key.commands.key_table import key_row
from hsmctl.screens.frame.command_form import show_answer
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.widgets.answer_text import answer_lines
from hsmctl.screens.widgets.glyph import TextRole
from hsmctl.screens.widgets.operation_strip import strip_lines
from hsmctl.screens.widgets.result_window import ResultWindow, suggested_name

pytestmark = pytest.mark.extended

PEM = f"-----BEGIN PUBLIC KEY-----\n{'A' * 200}\n-----END PUBLIC KEY-----\n"


async def test_a_result_is_copied_and_saved_whole_and_replaces_no_file(tmp_path: Path) -> None:
    taken = tmp_path / "taken"
    taken.write_text("mine")
    async with opened() as stage:
        window = ResultWindow("Export key", [((line, TextRole.PLAIN),) for line in PEM.splitlines()])
        await stage.app.push_screen(window)
        await stage.pilot.press("y", "ctrl+s")
        assert stage.app.clipboard == PEM
        await stage.sees("Sent to the terminal's clipboard, if it has one")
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
    run = RunningChange(plan=plan, began=NOW, cluster_name="pay", operation_id="01KAT", step_began=NOW, done=1)
    lines = strip_lines([run] * 3, ["sync check"], NOW + timedelta(minutes=3), width)
    first, others = ("".join(text for text, _ in line) for line in lines)
    assert " ".join(first.split()) == "● Add 1 HSM to pay step 2 of 2: wait 3 min, usually 6 min"
    assert len(first) == width
    assert others == "● 3 more operations running"


@pytest.mark.parametrize(
    ("holder", "shown"), [(os.getpid() + 1, [1]), (os.getpid(), []), (None, [])], ids=["other", "own", "none"]
)
async def test_an_operation_of_another_process_is_shown_while_it_is_known_to_run(holder, shown) -> None:
    world = with_operation(World(), CLUSTER)
    connection = world.hsmctl()
    connection.locks = SimpleNamespace(holder=lambda *_: holder, holder_elsewhere=lambda _: "")
    session = ContextSession(connection, lambda _: None)
    await session.look()
    await session.read_unfinished()
    assert [run.done for run in session.running] == shown
    world.clock.sleep(121)
    assert session.running == ()


def test_no_result_holds_a_plain_data_key() -> None:
    values = {"key": ["db-kek-000"], "file": ["dump.key"], "plaintext": ["-"]}
    with pytest.raises(UsageError, match="standard"):
        forms.fill(World().hsmctl(), forms.form(("key", "data-key", "decrypt")), values)


def laid_out(summary) -> list[str]:
    lines = answer_lines(FormAnswer(summary=summary), 74)
    return ["".join(text for text, _ in line).rstrip() for line in lines]


def test_lint_is_advice_in_words() -> None:
    world = World(keys=(aes("export-1", extractable=True), aes("export-2", extractable=True)))
    lines = laid_out(forms.fill(world.hsmctl(), forms.form(("key", "lint")), {}).summary)
    assert lines[0] == "▲ Advice on 2 keys"
    assert "▲ Each of 2 keys is extractable" in lines
    assert "KY-" not in "".join(lines)


def test_the_inventory_is_a_table_with_numbers_on_the_right() -> None:
    world = World(keys=(aes("export-1", extractable=True), aes("data")))
    lines = laid_out(forms.fill(world.hsmctl(), forms.form(("key", "inventory")), {}).summary)
    assert lines[-2] == "  Type      Class        Objects   Extractable"
    assert lines[-1] == "  AES-256   secret key         2             1"


def test_a_plain_data_key_comes_with_a_warning() -> None:
    files = DataKeyFiles(key="kek", bits=256, encrypted="/data/dump.key", plaintext="/run/key")
    lines = laid_out(key_result("generate", files))
    assert lines[0] == "✓ Created a 256-bit data key"
    assert lines[-1] == "▲ Delete the plain key after use."


async def test_a_pem_is_shown_below_its_facts_and_copied_alone() -> None:
    written = KeyWritten(key="web", format="pem", written_to="", bytes=len(PEM), text=PEM)
    async with opened() as stage:
        answer = FormAnswer(summary=key_result("export", written))
        show_answer(stage.app.current_screen, forms.form(("key", "export")), answer)
        await stage.sees("Format", "-----BEGIN PUBLIC KEY-----")
        await stage.pilot.press("y")
        assert stage.app.clipboard == PEM


def test_a_narrow_strip_keeps_the_id_at_the_start_of_a_title() -> None:
    title = "replace hsm-abcdefghijk of payments because it lacks the key pin-block-004"
    steps = (Step(action="a", says="wait", usual=timedelta(minutes=6)),)
    plan = Plan(title=title, region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=steps)
    run = RunningChange(plan=plan, began=NOW, operation_id="01KAT", step_began=NOW)
    line, _ = strip_lines([run, run], [], NOW, 80)
    assert "Replace hsm-abcdefghijk of" in "".join(text for text, _ in line)
    alone = "".join(text for line in strip_lines([run], [], NOW, 80) for text, _ in line)
    assert "pin-block-004  step 1 of 1: wait" in alone


@pytest.mark.parametrize(("attributes", "answer"), [({"extractable"}, "yes"), (set(), "no")])
def test_a_new_key_is_shown_as_extractable_or_not(attributes, answer) -> None:
    row = key_row(replace(aes("new"), attributes=frozenset(attributes)))
    made = KeyMade(keys=(row,), made_on="a", seen_on=("a",), missing_on=(), coverage=None)
    assert ("Extractable", answer) in key_result("generate", made).facts
