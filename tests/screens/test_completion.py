"""Completion works in form fields as after `:`, and typed text and running commands are not lost silently."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from threading import Event

import pytest
from support.screens.stage import Stage, opened
from support.world import CLUSTER, World, aes
from textual.widgets import Input

from hsmctl.app import forms
from hsmctl.app.form_fields import FieldValues, Form, FormAnswer
from hsmctl.connection import Connection
from hsmctl.screens.state.commands.completion import MAX_MATCHES, Completion, _list_matching_paths, paths
from hsmctl.screens.widgets import form_window as windows
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.quit_window import QuitWindow

pytestmark = pytest.mark.extended


def test_tab_goes_through_what_fits_and_ends_where_it_is_whole() -> None:
    completion = Completion(lambda typed: [each for each in ("tls-a", "tls-b", "kek") if each.startswith(typed)])
    assert [completion.next("tls"), completion.next("tls-a"), completion.next("tls-b")] == ["tls-a", "tls-b", "tls-a"]
    assert completion.offer("tls-a") == ("tls-a", "tls-b")
    assert Completion(lambda _: ["kek"]).next("kek") is None
    assert Completion(lambda _: []).next("x") is None


def test_files_complete_through_folders_and_hide_what_is_hidden(tmp_path: Path) -> None:
    (tmp_path / "certs").mkdir()
    (tmp_path / "certs" / "ca.pem").touch()
    (tmp_path / ".secret").touch()
    assert paths(f"{tmp_path}/") == (f"{tmp_path}/certs/",)
    assert paths(f"{tmp_path}/certs/c") == (f"{tmp_path}/certs/ca.pem",)
    assert paths(f"{tmp_path}/.") == (f"{tmp_path}/.secret",)
    assert paths(f"{tmp_path}/nothing/x") == ()


async def test_a_field_completes_keys_seen_files_and_ids(tmp_path: Path) -> None:
    (tmp_path / "message.bin").touch()
    wrappers = [replace(aes(label), attributes=frozenset({"wrap", "unwrap"})) for label in ("tls-1", "tls-2")]
    async with _at_keys(World([aes("kek", extractable=True), *wrappers])) as stage:
        await stage.enter("wrap")
        by = await _focus(stage, "by")
        await stage.pilot.press(*"tls")
        await stage.sees("► tls-1", "  tls-2")
        await stage.pilot.press("tab", "tab")
        assert by.value == "tls-2"
        out = await _focus(stage, "out")
        out.value = f"{tmp_path}/mess"
        await stage.pilot.press("tab")
        assert out.value == f"{tmp_path}/message.bin"
        on = await _focus(stage, "on")
        await stage.pilot.press(*"hsm-b", "tab")
        assert on.value == "hsm-bbbbbbbbbbb"
        await stage.pilot.press("tab")
        assert stage.app.focused is not on


async def test_what_was_typed_is_dropped_only_when_that_is_asked_for_twice() -> None:
    async with _at_keys(World()) as stage:
        await stage.enter("generate")
        label = await _focus(stage, "label")
        await stage.pilot.press(*"db", "escape")
        await stage.sees("Press esc again to discard what you typed")
        await stage.pilot.press("x", "escape")
        assert label.value == "dbx"
        assert isinstance(stage.app.screen, FormWindow)
        await stage.pilot.press("escape")
        await stage.pilot.pause()
        assert not isinstance(stage.app.screen, FormWindow)


async def test_who_does_not_confirm_the_plan_is_back_in_the_form_with_what_was_typed() -> None:
    async with _at_keys(World([aes("kek")])) as stage:
        await stage.enter("rename")
        await _focus(stage, "label")
        await stage.pilot.press(*"new-name", "ctrl+j")
        await stage.sees("Cancel", "What happens")
        await stage.pilot.press("escape")
        await stage.sees_line("Label", "new-name")
        assert isinstance(stage.app.screen, FormWindow)


@pytest.mark.parametrize("seconds", [0.05, 300.0], ids=["waited long enough", "left"])
async def test_a_command_that_was_sent_off_goes_on_counts_and_is_answered(
    seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow = Slow()
    monkeypatch.setattr(forms, "fill", slow.fill)
    monkeypatch.setattr(windows, "FORM_SECONDS", seconds)
    async with _at_keys(World()) as stage:
        await stage.enter("generate")
        await stage.sees("aes-data")
        await stage.pilot.press("k", "ctrl+j")
        assert slow.began.wait(10)
        if seconds > 1:
            await stage.pilot.press("escape")
        await stage.sees("key generate is still running")
        await stage.sees_line("● Key generate", "no answer yet")
        await stage.enter("stop")
        await stage.pilot.press("q")
        await stage.sees("1 change still running", "no answer yet", "Check before you repeat them")
        assert isinstance(stage.app.screen, QuitWindow)
        await stage.pilot.press("enter")
        slow.go.set()
        await stage.settle()
        await stage.sees("made at last")
        await stage.misses("no answer yet")


class Slow:
    """A command that waits for a signal before it returns."""

    def __init__(self) -> None:
        self.began, self.go = Event(), Event()

    def fill(self, connection: Connection, form: Form, filled: FieldValues) -> FormAnswer:
        self.began.set()
        assert self.go.wait(20)
        return FormAnswer(lines=("made at last",))


@asynccontextmanager
async def _at_keys(world: World) -> AsyncIterator[Stage]:
    """The keys of the lab's cluster in a wide window, with changes allowed."""
    async with opened(world, size=(120, 44)) as stage:
        await stage.enter("arm")
        await stage.enter(f"key {CLUSTER}")
        await stage.sees("crypto_user")
        await stage.settle()
        yield stage


async def _focus(stage: Stage, name: str) -> Input:
    """Put the cursor into a field."""
    await stage.until(lambda: isinstance(stage.app.screen, FormWindow), "a form")
    window = stage.app.screen
    control = window.controls[name]
    assert isinstance(control, Input)
    control.focus()
    await stage.pilot.pause()
    return control


def test_the_last_file_of_a_large_folder_is_completed(tmp_path):
    for number in range(MAX_MATCHES + 1):
        (tmp_path / f"{number}.pem").touch()
    *_, last = tmp_path.iterdir()
    assert _list_matching_paths(str(last.with_suffix(".p"))) == (str(last),)
