"""A form runs the command line that it shows, guesses nothing, and hides no field that is needed."""

import shlex
import threading
from dataclasses import replace
from importlib import import_module

import pytest
from click.exceptions import Exit
from support.screens.stage import PATIENCE, Stage, opened
from support.world import CLUSTER, World, aes, aws_context, made_keys, three_hsms

from hsmctl.app import forms
from hsmctl.app.form_fields import Field, Form, FormAnswer, Pick, command_arguments, prepare_initial_form
from hsmctl.app.root import MODULES
from hsmctl.base.errors import UsageError
from hsmctl.base.marks import Mark
from hsmctl.cli.verb import Noun, Verb
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.registry import JOBS, layout_for
from hsmctl.screens.frame.command_form import context_options
from hsmctl.screens.frame.unavailable_command import is_shell_only
from hsmctl.screens.state.commands.command import ArgumentKind
from hsmctl.screens.state.content.key_rows import NOT_COMPARED, KeyGroupRow
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.base_app import BaseApp
from hsmctl.screens.widgets.field_controls import Choice
from hsmctl.screens.widgets.form_window import FormAdvice, FormWindow
from hsmctl.screens.widgets.picker import Picker
from hsmctl.token.rules.key import SIZES, KeyKind, KeySpec, ObjectClass
from hsmctl.token.rules.key_name import KeyName, choose
from hsmctl.token.rules.key_pairs import KeyGroup
from hsmctl.token.rules.pkcs11_uri import uri_of

pytestmark = pytest.mark.extended

SUGGESTED = {
    "key generate label": "a free name",
    "key wrap out": "a free name",
    "key generate kind": "the new key's label names it, and all types are in sight",
    "key encrypt algorithm": "the safe choice for a new file, and all others are in sight",
    "user create role": "the role with fewer rights, which the plan repeats",
}
"""The values that a command requires and its form suggests, each with the reason why that is no guess."""


def paths_below(command, path):
    if isinstance(command, Noun):
        for name in command.list_commands(None):
            yield from paths_below(command.get_command(None, name), (*path, name))
    elif not is_shell_only(" ".join(path)):
        yield path


def all_paths():
    return [path for name, module in MODULES.items() for path in paths_below(import_module(module).noun, (name,))]


def situation_of(path):
    """A cluster and a key are selected, and every list has two entries."""
    form = forms.form(path)
    key = aes("data")
    rows = [KeyGroupRow(KeyGroup(key), Mark.REPORTED, "", NOT_COMPARED, (), (None,))]
    selected = {"cluster": CLUSTER, "first": CLUSTER}
    if path[0] == "key":
        selected |= dict.fromkeys(("key", "keys"), uri_of(key.identity))
    connection = World().hsmctl()
    connection.aws.regions = lambda: ["eu-west-1", "eu-west-2"]
    return FormSituation(
        form=form,
        connection=connection,
        cluster=three_hsms(),
        clusters=(three_hsms(),),
        filled={name: (value,) for name, value in selected.items() if form.field(name)},
        selected=rows,
        rows=rows,
        listed=dict.fromkeys(ArgumentKind, ("partner1", "partner10")),
    )


def shown_words(stage):
    area = stage.app.screen.query_one(".line").content_region
    lines = [line[area.x : area.right] for line in stage.text.splitlines()[area.y : area.bottom]]
    return shlex.split(" ".join(lines).rpartition("&&")[2].removeprefix("$"))


async def fill_and_submit(stage, situation):
    """Return the words that were shown when the form was submitted, with another entry of a list highlighted."""
    window = FormWindow(
        situation.form,
        situation.filled,
        lambda values: forms.fill(situation.connection, situation.form, values),
        layout=layout_for(situation),
    )
    await stage.app.push_screen(window)
    for name, control in window.controls.items():
        field = window._fields.form[name]
        if field.required and not field.hidden and not control.value:
            if isinstance(control, Choice):
                control.choose(field.choices[0])
            else:
                control.value = "partner1"
            await stage.pilot.pause()
    lists = [
        control
        for control in window.focus_chain
        if isinstance(control, Choice) or (isinstance(control, Picker) and control.field.offered)
    ]
    if lists:
        window.set_focus(lists[0])
        if isinstance(lists[0], Picker):
            await stage.pilot.press("end", "right")
    await stage.pilot.pause()
    window.query("PickList").set(display=False)  # it may cover the command line
    await stage.pilot.pause()
    words = shown_words(stage)
    await stage.press("ctrl+j")
    await stage.until(lambda: stage.app.screen is not window, f"the end of {words}")
    return words


@pytest.mark.parametrize("is_own", [True, pytest.param(False, marks=pytest.mark.slow)], ids=["own", "generated"])
@pytest.mark.usefixtures("form_commands")
async def test_every_form_runs_what_it_shows(is_own, monkeypatch, tmp_path):
    ran = []

    def record(_, name, arguments, **__):
        ran.append([*name.split(), *arguments])
        raise Exit

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Verb, "make_context", record)
    app = BaseApp("", ascii_only=False)
    app.key_queue.reaction_seconds = 0.0
    async with app.run_test(size=(96, 30)) as pilot:
        for path in all_paths():
            if (path in JOBS) == is_own:
                situation = situation_of(path)
                words = await fill_and_submit(Stage(app, pilot), situation)
                assert ran.pop() == words
                assert {value for (value,) in situation.filled.values()} <= set(words)


@pytest.mark.parametrize(
    ("keys", "plans", "ran"),
    [
        (["ctrl+j"], False, ["partner"]),
        (["down", "ctrl+j"], False, []),
        (["down", "ctrl+j", "ctrl+j"], False, ["partner10"]),
        (["down", "ctrl+j"], True, ["partner10"]),
        (["down", "backspace", "ctrl+j"], False, ["partne"]),
    ],
)
async def test_an_entry_counts_if_the_user_has_moved_there_and_is_shown_before_it_runs(keys, plans, ran):
    field = Field(name="key", label="Key", picks=(Pick("partner1"), Pick("partner10")))
    form = Form(path=("try",), title="Try", help="", fields=(field,), changes=False, plans=plans)
    submitted = []
    async with opened() as stage:
        await stage.app.push_screen(
            FormWindow(form, {}, lambda values: submitted.extend(values["key"]) or FormAnswer())
        )
        await stage.sees("Key")
        for key in (*"partner", *keys):
            await stage.press(key)
        await stage.settle()
    assert submitted == ran


def test_no_form_guesses_what_its_command_requires():
    suggested = set()
    for path in all_paths():
        situation = situation_of(path)
        form = prepare_initial_form(layout_for(situation), situation.filled)
        required = {field.name for field in situation.form.fields if field.required}
        suggested |= {" ".join((*path, field.name)) for field in form.shown if field.name in required and field.preset}
    assert suggested == set(SUGGESTED)


def test_the_command_line_names_the_region_in_use():
    context = replace(aws_context(), name="prod", profile=None, region="eu-west-1")
    assert context_options(context) == ("-c", "prod", "--region", "eu-west-1")


@pytest.mark.usefixtures("form_commands")
async def test_the_command_line_has_the_reason_for_changing_a_protected_context(monkeypatch):
    ran = []
    may_end = threading.Event()

    def record(_, __, arguments, **___):
        ran.extend(arguments)
        may_end.wait(PATIENCE)
        raise Exit

    monkeypatch.setattr(Verb, "make_context", record)
    async with opened(context=replace(aws_context(), name="prod", protect=True)) as stage:
        stage.app.session.arming.arm("first")
        await stage.press("K")
        await stage.enter("generate")
        await stage.sees("--break-glass first")
        stage.app.session.arming.disarm()
        await stage.pilot.press("ctrl+j")
        await stage.sees("Allow changes")
        await stage.pilot.press(*"-b c", "enter")
        await stage.until(lambda: ran, "the run")
        await stage.sees("--break-glass=-b")
        assert shown_words(stage)[-len(ran) :] == ran
        may_end.set()


def test_a_command_that_changes_nothing_gets_no_reason():
    assert command_arguments(forms.form(("key", "list")), {}, "an outage") == ()


async def test_the_type_of_plain_bytes_comes_out_of_advanced(tmp_path):
    (tmp_path / "hmac.bin").write_bytes(bytes(range(128, 160)))
    async with opened() as stage:
        stage.app.session.arming.arm()
        await stage.press("K")
        await stage.enter("import")
        await stage.sees("► Advanced  Take")
        stage.app.screen.controls["file"].value = str(tmp_path / "hmac.bin")
        await stage.sees_line("Type *", "○ AES", "○ Generic")
        await stage.pilot.press("ctrl+j")
        await stage.sees("Type: a value is required")
        await stage.pilot.press("g")
        await stage.until(lambda: stage.app.screen.filled["kind"] == ("generic",), "the type")


async def test_a_field_that_an_error_names_comes_out_of_advanced():
    form = forms.form(("key", "generate"))
    advice = FormAdvice(WindowWording(options=form.fields), lambda _: (), None)
    error = UsageError("refused", "", "use --allow-duplicate")
    async with opened(size=(120, 50)) as stage:
        await stage.app.push_screen(FormWindow(form, {}, lambda _: FormAnswer(), refused=error, advice=advice))
        await stage.sees_line("Allow duplicate", "[ ]")
        assert "under Advanced" not in stage.text


@pytest.mark.parametrize(
    ("need", "is_folded"), [({}, True), ({"required": True}, False), ({"remark": (Mark.BAD, "no")}, False)]
)
async def test_advanced_hides_no_field_that_stops_the_form(need, is_folded):
    field = Field(name="size", label="Size", usual="in bits", rare=True, **need)
    form = Form(path=("try",), title="Try", help="", fields=(field,), changes=False, plans=False)
    async with opened() as stage:
        await stage.app.push_screen(FormWindow(form, {}, lambda _: FormAnswer()))
        await stage.sees("Size")
        assert ("in bits" not in stage.text) == is_folded
        if is_folded:
            await stage.pilot.click("CollapsibleTitle")
            await stage.sees("in bits")


@pytest.mark.parametrize("kind", [KeyKind.AES, KeyKind.RSA])
async def test_a_form_gets_the_selected_one_of_two_keys_with_the_same_label_and_id(kind):
    made = made_keys(KeySpec(kind=kind, size=SIZES[kind][0], label=b"twin", key_id=b""))
    keys = [replace(key, material=key.material._replace(digest=digest)) for digest in (b"abc", b"xyz") for key in made]
    async with opened(World(keys)) as stage:
        await stage.press("K")
        screen = stage.app.current_screen
        for move in "gG":
            await stage.press(move)
            (name,) = screen.form_values(forms.form(("key", "encrypt")))["key"]
            chosen = choose(KeyName.parse(name), keys, (ObjectClass.SECRET, ObjectClass.PUBLIC))
            assert chosen == screen.table.current.halves[-1]
