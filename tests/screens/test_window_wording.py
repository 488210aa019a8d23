"""No form and no plan shows a `config set` or the name of an option: it offers the field or the key."""

import re
import shlex
from contextlib import nullcontext
from dataclasses import replace
from decimal import Decimal

import pytest
from support.changes.ordinary_world import ordinary
from support.changes.scenes import SCENES, RealTokens, _Ids
from support.screens.stage import opened
from support.world import CLUSTER, World, aws_context

from hsmctl.app import forms
from hsmctl.app.form_fields import FormAnswer, prepare_initial_form
from hsmctl.app.plans import playbook_of, with_warnings
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.settings.hints import ADD_CLIENT, FILE, NUMBER, config_set, set_client
from hsmctl.change.rules.plan import Precondition
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.registry import layout_for
from hsmctl.screens.frame.command_form import typed_values
from hsmctl.screens.frame.registry import commands_by_screen
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.state.words.setting_advice import offered_settings
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.plan_text import plan_lines

pytestmark = pytest.mark.extended

FORM_PATHS = sorted({command.form for _, command in commands_by_screen() if command.form})
SHELL_COMMAND = re.compile(
    r"\b(hsmctl (?!config set\b)|aws |cloudhsm-cli |configure-\w+ |openssl |CreateCluster )[^;\n]*"
)
SHELL_WORDS = re.compile(r"(?<![\w-])--[a-z][a-z-]*|config set\b|price_per_hour")
ASKED_IN_THE_PLAN = re.compile(r" --(confirm \S+|save|no-update-clients)")
PRICE = config_set({"price_per_hour": NUMBER})


def lines_with_shell_words(lines):
    """Return those that name an option or a setting outside a whole command for a shell."""
    return [line for line in lines if SHELL_WORDS.search(SHELL_COMMAND.sub("", line))]


def test_the_help_of_every_form_names_fields():
    connection = World().hsmctl(replace(aws_context(), subnets=("subnet-1",)))
    lines = []
    for path in FORM_PATHS:
        form = prepare_initial_form(layout_for(FormSituation(form=forms.form(path), connection=connection)), {})
        texts = [form.help, form.note, *(f"{field.label}: {field.help} {field.usual}" for field in form.fields)]
        lines += [f"{' '.join(path)}: {text}" for text in texts]
    assert lines_with_shell_words(lines) == []


def shown_lines(scene, world):
    """Return the plan of a scene, or the error of its form."""
    words = shlex.split(ASKED_IN_THE_PLAN.sub("", scene.line.format_map(_Ids(world))))
    form = forms.form(forms.command_in(words))
    verb = " ".join(form.path)
    connection = world.hsmctl(getattr(world, "context", None), folder=world.folder)
    connection.outside |= getattr(world, "more_outside", {})
    try:
        plan = forms.fill(connection, form, typed_values(form, shlex.join(words[len(form.path) :]))).plan
        if plan is None:
            return []
        plan = connection.operations.with_preconditions(
            with_warnings(connection, plan), playbook_of(connection, plan.noun)
        )
    except HsmctlError as error:
        return [WindowWording(verb=verb, options=form.fields, context=connection.context).error_text(error)]
    wording = PlanWording(verb=verb, options=form.fields, context=connection.context)
    return ["".join(text for text, _ in line) for line in plan_lines(plan, wording, 1000)]


@pytest.mark.parametrize("every_scene", [False, pytest.param(True, marks=pytest.mark.slow)], ids=["refusals", "all"])
def test_every_plan_and_every_refusal_names_fields(every_scene, tmp_path):
    lines = []
    scenes = [scene for scene in SCENES if every_scene or (scene.refusal and scene.world is ordinary)]
    with RealTokens.opened(tmp_path) if every_scene else nullcontext():
        for number, scene in enumerate(scenes):
            with scene.set_up(tmp_path / str(number)) as world:
                lines += shown_lines(scene, world)
    assert len(lines) > 100
    assert lines_with_shell_words(lines) == []


@pytest.mark.parametrize(
    ("advice", "in_the_file", "outside_it"),
    [
        (PRICE, True, True),
        (set_client("app1", sudo="true"), True, False),
        (config_set({"crypto_users": "batch"}, add=True), True, False),
        (config_set({"price_per_hour": NUMBER}, context="other"), False, False),
        (config_set({"read_only": "false"}), False, False),
        (ADD_CLIENT, False, False),
    ],
)
def test_which_settings_the_key_offers(advice, in_the_file, outside_it):
    assert bool(offered_settings([advice], is_saved=True)) == in_the_file
    assert bool(offered_settings([advice], is_saved=False)) == outside_it


async def test_a_context_outside_the_file_gets_the_price_of_a_new_hsm_until_the_ui_ends():
    async with opened(context=aws_context()) as stage:
        stage.app.session.arming.arm()
        await stage.enter(f"hsm add {CLUSTER}")
        await stage.sees("billed by the hour; to see the amount: press ^s")
        await stage.pilot.press("ctrl+s")
        await stage.sees("Price per hour", "until you quit")
        await stage.pilot.press("2", "ctrl+j")
        await stage.sees("+2.00 USD per hour")
        assert stage.app.session.connection.context.price_per_hour == Decimal(2)
        assert not stage.app.config_file.exists()


async def test_the_error_of_a_form_offers_its_setting_and_adds_the_field_of_its_option(monkeypatch):
    def refuse(*_):
        raise Conflict("refused", "", "use --allow-degraded REASON, or " + config_set({"customer_ca": FILE}))

    monkeypatch.setattr(forms, "fill", refuse)
    async with opened(context=aws_context(), size=(120, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.pilot.press("2", "plus")
        await stage.sees("Review plan")
        assert "Allow degraded" not in stage.text
        await stage.pilot.press("ctrl+j")
        await stage.sees('fill in "Allow degraded", or press ^s')
        assert "allow_degraded" in stage.app.screen.controls
        await stage.pilot.press("ctrl+s")
        await stage.sees("Customer CA")
        await stage.pilot.press(*"/ca.pem", "ctrl+j")
        await stage.sees("^j tries again")
        assert str(stage.app.session.connection.context.customer_ca) == "/ca.pem"


async def test_escape_leads_to_the_field_that_a_plan_advises_although_the_form_was_skipped(monkeypatch):
    fix = Command("hsm add", cluster=CLUSTER, options={"--allow-degraded": Blank("REASON")}, repeats=True)
    check = Precondition(what="no HSM is degraded", holds=False, fix=fix)
    plan = World().hsmctl().plan("cluster", "add", None, (), (check,))
    monkeypatch.setattr(forms, "fill", lambda *_: FormAnswer(plan=plan))
    async with opened(size=(120, 40)) as stage:
        stage.app.session.arming.arm()
        await stage.enter(f"hsm add {CLUSTER}")
        await stage.sees('press esc and fill in "Allow degraded"')
        await stage.pilot.press("escape")
        await stage.sees("Allow degraded", "Review plan")
