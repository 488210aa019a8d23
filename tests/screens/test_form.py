"""Forms of shell commands can be filled in, refused, corrected, confirmed and run."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.screens.stage import Stage, opened, staged
from support.world import World, aes
from textual.events import Key
from textual.widgets import Input

from hsmctl.app import forms
from hsmctl.app.form_fields import Field, FieldKind, Form, FormAnswer, command_arguments, command_line
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.screens.state.commands.command import UiCommand
from hsmctl.screens.views.key.screen import KEYS
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from hsmctl.screens.widgets.field_controls import Choice
from hsmctl.screens.widgets.form_window import FormWindow

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("command", [command for command in KEYS if command.form], ids=lambda each: each.name)
def test_a_form_has_what_the_command_takes_and_changes_only_what_that_changes(command: UiCommand) -> None:
    form = forms.form(command.form)
    assert form.changes == command.changes
    assert form.help
    assert not {"dry_run", "confirm", "break_glass", "context", "output"} & {field.name for field in form.fields}


def test_there_is_no_form_of_what_is_no_command() -> None:
    for path in (("key", "nothing"), ("key",), ("cluster", "init", "nothing")):
        with pytest.raises(Conflict):
            forms.form(path)


def test_values_are_never_taken_for_options() -> None:
    key, label = _field("key", required=True), _field("label", option="--label")
    form = Form(path=("key", "rename"), help="", fields=(key, label), changes=True, plans=True)
    assert command_arguments(form, {"key": ["--all"], "label": ["-x"]}) == ("--label=-x", "--", "--all")
    assert command_line(form, {}, ("--lab",)) == "hsmctl --lab key rename KEY"
    with pytest.raises(UsageError, match="required"):
        command_arguments(form, {"label": ["x"]})


async def test_the_button_says_what_the_form_does(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        await stage.app.push_screen(FormWindow(forms.form(("key", "csr")), {}, lambda _: FormAnswer()))
        await stage.sees("^j create")


def test_standard_input_is_nobodys() -> None:
    with pytest.raises(UsageError, match="standard input"):
        forms.fill(World().hsmctl(), forms.form(("key", "sign")), {"key": ["a"], "file": ["-"]})


def test_what_was_typed_for_a_command_that_refuses_is_asked_again() -> None:
    connection, asked = World().hsmctl(), list[str]()

    def ask(prompt: str) -> Secret:
        asked.append(prompt)
        return Secret("wrong")

    connection.ask = ask
    for _ in range(2):
        connection.logins.secret_for_change(Prompt(PromptKind.PASSPHRASE, "ca.key"), None)
        with pytest.raises(UsageError):
            forms.fill(connection, forms.form(("cluster", "init", "sign")), {"ca_key": ["a"], "ca_key_out": ["b"]})
    assert asked == ["passphrase of ca.key"] * 2


async def test_no_field_runs_into_what_it_is_called(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        form, typed = forms.form(("cluster", "init", "sign")), {"ca_passphrase_file": ["secret"]}
        stage.app.push_screen(FormWindow(form, {}, lambda _: FormAnswer(), typed=typed))
        await stage.sees_line("CA passphrase file     secret")


async def test_the_word_that_is_chosen_can_be_read_in_every_theme(tmp_path: Path) -> None:
    async with staged(World().hsmctl(folder=tmp_path)) as stage:
        stage.app.push_screen(FormWindow(forms.form(("key", "generate")), {}, lambda _: FormAnswer()))
        await stage.pilot.pause()
        choice = stage.app.screen.query(Choice).first()
        choice.focus()
        for theme in ("hsmctl", "hsmctl-contrast", "textual-light"):
            stage.app.theme = theme
            await stage.pilot.pause()
            _, _, background, colour = choice.children[0].colors
            assert abs(background.brightness - colour.brightness) > 0.4, theme


@pytest.mark.usefixtures("every_frame")
@pytest.mark.usefixtures("form_commands")
async def test_the_screen_behind_a_form_follows_a_resize() -> None:
    async with _at_keys(World()) as stage:
        screen = stage.app.screen
        await stage.enter("import")
        await stage.sees("key import")
        await stage.pilot.resize_terminal(200, 55)
        await stage.until(lambda: "Help" in stage.text.splitlines()[54], "the footer")
        screen.list_panel.entitle("Laid out after the first frame")
        await stage.sees("Laid out after the first frame")


async def test_nothing_is_made_before_arming() -> None:
    async with opened() as stage:
        await stage.press("K")
        for name in ("generate", "delete", "import", "wrap", "rotate"):
            await stage.enter(name)
            await stage.sees("Allow changes for 10 min?")
            await stage.pilot.press("escape")


@pytest.mark.usefixtures("form_commands")
async def test_a_key_is_made_with_what_was_corrected() -> None:
    world = World()
    async with _at_keys(world) as stage:
        await stage.enter("generate")
        await stage.sees("key generate", "$ hsmctl --lab key generate")
        await _fill(stage, label="db-kek-000")
        await stage.sees("▲ A key with this label exists")
        await stage.sees_line("$ hsmctl --lab key generate aes cluster-a2b3c4d5e6f --label db-kek-000")
        await stage.pilot.press("ctrl+j")
        await stage.sees_line("×", "is already in use")
        await _fill(stage, label="brand-new")
        await stage.pilot.press("ctrl+j")
        await stage.sees("✓ Done: Created brand-new", "Present on", "esc close")
        await stage.pilot.press("escape")
        await stage.misses("esc close")
        await stage.sees("6 secret keys", "brand-new")


@pytest.mark.usefixtures("form_commands")
async def test_the_choices_follow_the_cluster_and_the_type() -> None:
    async with _at_keys(World()) as stage:
        await stage.enter("generate")
        await stage.sees("● AES", "○ Elliptic curve", "○ Key wrapping", "CKA_LABEL", "► Advanced")
        assert not {"X25519", "ML-DSA", "--for"} & set(stage.text.split())
        await stage.pilot.press("down", "right", "right", "right")
        await stage.sees_line("Curve", "● P-256", "○ P-384")
        await stage.sees("● Signing", "○ TLS server")
        await stage.misses("Key wrapping")
        await stage.pilot.click(stage.app.screen.controls["purpose"].children[1])
        await stage.sees_line("$ hsmctl", "generate ec", "--for tls")


@pytest.mark.usefixtures("form_commands")
async def test_keys_that_are_typed_ahead_go_where_they_were_meant() -> None:
    async with _at_keys(World()) as stage:
        for key in (":", *"generate", "enter", "q", "down", "r", "down", "right"):
            stage.app.post_message(Key("colon" if key == ":" else key, key if len(key) == 1 else None))
        await stage.sees_line("$ hsmctl", "generate rsa", "--label q --size 3072")


async def test_a_form_asks_again_when_the_time_for_changes_is_over() -> None:
    world = World()
    async with _at_keys(world) as stage:
        await stage.enter("generate")
        await stage.sees("aes-data")
        await _fill(stage, label="late")
        stage.app.session.arming.disarm()
        await stage.pilot.press("ctrl+j")
        await stage.sees("Allow changes for 10 min?")
        await stage.pilot.press("escape")
        await stage.sees("nothing was changed")
        assert all(len(held) == 5 for held in world.tokens.held.values())
        await stage.pilot.press("ctrl+j")
        await stage.sees("Allow changes for 10 min?")
        await stage.pilot.press("enter")
        await stage.sees("✓ Done: Created", "Present on")


async def test_what_is_missing_is_said_and_escape_does_nothing() -> None:
    world = World()
    async with _at_keys(world) as stage:
        await stage.enter("generate")
        await stage.sees("aes-data")
        await stage.pilot.press("backspace", "ctrl+j")
        await stage.sees_line("× Label: a value is required")
        await stage.pilot.press("escape", "escape")
        await stage.misses("Generate key")
        assert all(len(held) == 5 for held in world.tokens.held.values())


async def test_marks_are_what_a_change_is_about_and_the_plan_names_them() -> None:
    world = World([aes("a-one"), aes("b-two"), aes("c-three")])
    async with _at_keys(world) as stage:
        await stage.pilot.press("space", "space")
        stage.app.clear_notifications()
        await stage.sees("2 marked", "•✓ a-one", "•✓ b-two", " ✓ c-three")
        await stage.enter("rename")
        await stage.sees("rename takes one key")
        await stage.enter("disable")
        await stage.sees("Disable 2 keys", "a-one", "b-two", "Cancel")
        assert isinstance(stage.app.screen, ConfirmWindow)


async def test_all_that_a_filter_keeps_is_marked_and_again_none() -> None:
    async with _at_keys(World([aes("tls-1"), aes("tls-2"), aes("kek")])) as stage:
        await stage.press("slash", *"tls", "enter", "asterisk", "slash", "escape")
        await stage.sees("2 marked")
        await stage.press("asterisk")
        await stage.sees("3 marked")
        await stage.press("asterisk")
        await stage.misses("marked")


@pytest.mark.usefixtures("form_commands")
async def test_a_label_that_looks_like_markup_or_an_option_is_a_label_in_a_form() -> None:
    async with _at_keys(World([aes("[/x] --all")])) as stage:
        await stage.enter("rename")
        await stage.sees("[/x] --all  AES-256 secret key", "object=[%2Fx]%20--all")
        await stage.press("escape")
        await stage.enter("delete")
        await stage.sees("Delete [/x] --all", "What happens")


@pytest.mark.usefixtures("form_commands")
async def test_what_uses_a_key_needs_no_arming_and_says_what_the_command_says(tmp_path: Path) -> None:
    file = tmp_path / "message"
    file.write_text("words")
    async with opened(World([aes("mac-key")]), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.enter("mac")
        await stage.sees("key mac", "AES-256 secret key")
        await _fill(stage, file=str(file), out=str(tmp_path / "mac.bin"))
        await stage.pilot.press("ctrl+j")
        await stage.sees("✓ Saved mac.bin", "CMAC")
        assert (tmp_path / "mac.bin").exists()


async def test_what_speaks_against_a_key_stands_beside_it() -> None:
    async with opened(World([aes("leaky", extractable=True), aes("fine")]), size=(120, 40)) as stage:
        await stage.press("K")
        await stage.sees_line("▲ leaky", "extractable")
        await stage.sees("This key is extractable", "▲ ADVICE", "✓ fine")
        assert "KY-" not in stage.text


@asynccontextmanager
async def _at_keys(world: World) -> AsyncIterator[Stage]:
    """The key screen, with changes allowed."""
    async with opened(world, size=(120, 40)) as stage:
        await stage.enter("arm")
        await stage.press("K")
        yield stage


def _field(name: str, option: str = "", *, required: bool = False) -> Field:
    return Field(name=name, option=option, kind=FieldKind.TEXT, required=required)


async def _fill(stage: Stage, **values: str) -> None:
    """Type into the fields with these names."""
    window = stage.app.screen
    assert isinstance(window, FormWindow)
    for name, value in values.items():
        control = window.controls[name]
        assert isinstance(control, Input)
        control.value = value
    await stage.pilot.pause()
