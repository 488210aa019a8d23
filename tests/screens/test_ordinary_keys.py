"""Escape, tab, enter and `c` do what they seem to do, and a label says what its key does now."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.screens.stage import NEVER, opened, staged
from support.world import CLUSTER, HSMS, NOW, World, aws_context, three_hsms
from support.world_faults import FAULTS, SICK, allow_new_hsms, healthy
from textual.geometry import Size

from hsmctl.app import forms
from hsmctl.app.form_fields import Field, FieldKind, Form, FormAnswer, Pick, prepare_initial_form
from hsmctl.aws.metrics import Sample
from hsmctl.base.command import Command
from hsmctl.base.errors import NothingTyped
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import PASSWORD_SOURCE
from hsmctl.screens.forms.advised_settings import settings_form, settings_layout
from hsmctl.screens.forms.job import FormSituation
from hsmctl.screens.forms.registry import layout_for
from hsmctl.screens.frame.fix import due_fix, fix_title
from hsmctl.screens.state.commands.check_arguments import check_options
from hsmctl.screens.state.facts.running_change import RunningChange
from hsmctl.screens.state.facts.watched_repairs import WatchedRepairs, _OpenRepair
from hsmctl.screens.state.words.window_wording import WindowWording
from hsmctl.screens.widgets.form_window import FormWindow
from hsmctl.screens.widgets.repair_text import OUR_ADVICE, repair_lines
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.own_check import with_reported_failures
from hsmctl.status.rules.status import cluster_status
from hsmctl.sync.rules.advice.repair_checklist import checklist_of_steps
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

pytestmark = pytest.mark.extended


def form_of(*fields, changes=False, plans=False):
    return Form(path=("try",), title="Try", help="", fields=fields, changes=changes, plans=plans)


async def test_a_declined_password_is_no_problem(tmp_path):
    world = healthy()
    connection = world.hsmctl(world.context, folder=tmp_path)

    def decline(prompt):
        raise NothingTyped(prompt, "no password was entered")

    async with staged(connection, every=NEVER) as stage:
        stage.app.session.connection.ask = decline
        await stage.press("c", "s")
        await stage.sees("INCOMPLETE", "The keys of crypto_user were not listed")
        assert not stage.app.sessions.problems
        assert "no problems" not in stage.text
        await stage.press("3", "enter")
        await stage.sees("Press enter to log in and read the keys", "Password of crypto_user", "Type it")


async def test_the_first_tab_keeps_a_whole_file_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("a.tar", "a.tar.old"):
        (tmp_path / name).touch()
    window = FormWindow(form_of(Field(name="file", label="File", kind=FieldKind.FILE)), {}, lambda _: FormAnswer())
    async with opened() as stage:
        await stage.app.push_screen(window)
        for keys in (
            (*"a.tar", "tab"),
            ("shift+tab", "tab"),
            ("shift+tab", "backspace", "tab", "backspace", "r", "tab"),
        ):
            await stage.pilot.press(*keys)
            assert window.controls["file"].value == "a.tar"
            assert not window.controls["file"].has_focus


async def test_what_check_offers_can_be_typed_as_it_is_shown():
    world = healthy()
    async with opened(world, world.context, (120, 40)) as stage:
        await stage.pilot.press(*":check ")
        await stage.sees("--via each-hsm")
        for offered in stage.line("--via each-hsm").split("   ")[0].strip().split("  "):
            assert check_options(offered, stage.app.session.connection)[0] == ""
        await stage.pilot.press(*"--via ")
        await stage.sees(" login  each-hsm")


async def test_a_running_check_shows_on_every_screen_and_what_it_finds_in_every_panel(tmp_path):
    world = healthy()
    allow_new_hsms(world)
    async with staged(world.hsmctl(world.context, folder=tmp_path), (80, 24), every=NEVER) as stage:
        await stage.press("c", "1")
        session = stage.app.session
        (cluster,) = session.fleet.clusters
        session._set_check(cluster, replace(session.fleet.check(cluster), running=True))
        await stage.until(lambda: "● checking" in stage.text.splitlines()[0], "the running check")
        session._set_check(cluster, replace(session.fleet.check(cluster), running=False))
        await stage.misses("checking")
        FAULTS["node-frozen"](world)
        session._reading_status = True  # as while a slow reading is on its way
        await session.check(cluster)
        assert session.fleet.facts(cluster).unhealthy_ids == [SICK]
        await stage.sees(f"× {SICK}", f"{SICK} is unhealthy")
        assert "should replace it" not in stage.text
        for noun in ("attention", "hsm"):
            stage.app.go(noun, cluster, SICK if noun == "hsm" else "")
            await stage.shows(noun)
            await stage.sees(f"{SICK} is unhealthy")
            assert "should replace it" not in stage.text


async def test_a_failure_that_is_inferred_keeps_its_evidence(tmp_path):
    world = healthy()
    allow_new_hsms(world)
    FAULTS["node-mute"](world)
    async with staged(world.hsmctl(world.context, folder=tmp_path), every=NEVER) as stage:
        await stage.press("c", "1")
        await stage.sees(f"{SICK} has failed", "its metrics have stopped", f"Replace {SICK}")


@pytest.mark.parametrize(
    ("values", "minutes_ago", "is_unhealthy"),
    [((0, 0), 0, True), ((1, 0), 0, False), ((0, 0), 2, False), ((1, *[0] * 15), 0, True), ((), 0, False)],
)
def test_the_metrics_decide_once_they_show_a_reported_failure_or_are_newer(values, minutes_ago, is_unhealthy):
    series = [Sample(NOW - timedelta(minutes=len(values) - index), value) for index, value in enumerate(values)]
    facts = Facts(cluster=three_hsms(), at=NOW, unhealthy=Ok({SICK: series}))
    reported_at = {SICK: NOW - timedelta(minutes=minutes_ago)}
    assert with_reported_failures(facts, reported_at).is_unhealthy(SICK) is is_unhealthy


async def test_a_form_shows_and_copies_its_command_on_request():
    async with opened() as stage:
        await stage.press("K")
        await stage.enter("mac")
        await stage.sees("AES-256 secret key", "^l show the command")
        assert "pkcs11:" not in stage.text
        await stage.pilot.press("ctrl+y")
        await stage.until(lambda: stage.app.clipboard.startswith("hsmctl --lab key mac"), "the copied command")
        await stage.pilot.press("ctrl+l")
        await stage.sees("$ hsmctl --lab key mac", "^l hide the command")


async def test_a_form_names_what_the_screen_has_filled_in():
    async with opened() as stage:
        stage.app.session.arming.arm()
        await stage.press("7")
        await stage.pilot.press("plus")
        await stage.sees("esc cancel", "Backup  backup-")


@pytest.mark.parametrize(
    ("changes", "plans", "submits"), [(False, False, True), (True, True, True), (True, False, False)]
)
async def test_enter_in_the_last_field_submits_unless_that_changes_something(changes, plans, submits):
    submitted = []
    form = form_of(Field(name="name", label="Name", required=True), changes=changes, plans=plans)
    async with opened() as stage:
        await stage.app.push_screen(FormWindow(form, {}, lambda values: submitted.append(values) or FormAnswer()))
        await stage.press("a", "enter")
        await stage.settle()
        assert bool(submitted) == submits
        if not submits:
            await stage.press("enter")
            await stage.until(lambda: submitted, "the run")


@pytest.mark.parametrize(("path", "name"), [(("cluster", "up"), "sink"), (("cluster", "activate"), "first")])
def test_a_password_is_typed_or_stored(path, name):
    situation = FormSituation(form=forms.form(path), connection=World().hsmctl(replace(aws_context(), passwords={})))
    layout = layout_for(situation)
    stored = prepare_initial_form(layout, {})
    assert [pick.title for pick in stored[f"{name} how"].picks] == ["Store it in", "Type it"]
    assert stored[name].preset.startswith("secretsmanager:")
    assert not any("prompt" in field.help + field.usual for field in stored.fields)
    for values in ({f"{name} how": ("type",)}, {name: ("prompt",)}):
        typed = prepare_initial_form(layout, values)
        assert typed[name].hidden
        assert typed.arguments(values)[name] == ("prompt",)


async def test_a_second_admin_whose_password_is_to_be_stored_needs_a_place():
    situation = FormSituation(form=forms.form(("cluster", "up")), connection=World().hsmctl())
    layout = layout_for(situation)
    submitted = []
    async with opened(size=(120, 40)) as stage:
        window = FormWindow(situation.form, {}, lambda values: submitted.append(values) or FormAnswer(), layout=layout)
        await stage.app.push_screen(window)
        await stage.pilot.press(*"orders")
        window.controls["second_sink how"].choose("store")
        await stage.sees_line("Second admin", "● Store it in")
        await stage.pilot.press("ctrl+j")
        await stage.until(lambda: window.controls["second_sink"].has_focus, "the cursor in the place")
    assert not submitted


@pytest.mark.parametrize("meaning", ["", "makes the choices stand below each other"])
async def test_space_keeps_the_choice_under_the_cursor(meaning):
    picks = [Pick(name, name, meaning) for name in ("aes", "rsa", "ec")]
    window = FormWindow(form_of(Field(name="type", label="Type").as_choice(picks)), {}, lambda _: FormAnswer())
    async with opened() as stage:
        await stage.app.push_screen(window)
        for keys, chosen in ((("space",), "aes"), (("right", "right", "space"), "ec")):
            await stage.pilot.press(*keys)
            assert window.controls["type"].value == chosen


def test_an_advised_password_can_be_typed():
    form = settings_form([Command("config set", "password", PASSWORD_SOURCE, cluster=None)])
    values = {"password how": ("type",)}
    assert settings_layout(form, values).arguments(values)["password"] == ("prompt",)


def test_the_key_of_a_later_check_says_that_it_checks_now():
    check = Command("sync check", cluster=CLUSTER)
    wait = checklist_of_steps((NextStep(StepAction.WAIT, "Check again at 19:30 UTC", "", check, due=True),))
    assert fix_title(due_fix(wait)) == "Check now"
    assert "Check now" in str(repair_lines(wait, Size(80, 0)))


async def test_the_key_for_a_host_that_the_group_does_not_allow_says_that_it_allows():
    world = healthy()
    FAULTS["net-group"](world)
    async with opened(world, world.context) as stage:
        await stage.press("5")
        await stage.sees("hsmctl client add app1", "f Allow the host")


def test_whose_advice_a_repair_is_stands_in_the_details():
    repair = checklist_of_steps((NextStep(StepAction.REPLACE, "Replace", f"{OUR_ADVICE} It lists keys.", due=True),))
    brief, full = (str(repair_lines(repair, Size(200, 0), in_full=in_full)) for in_full in (False, True))
    assert "It lists keys." in brief
    assert "AWS documents" not in brief
    assert "hsmctl's advice" in full


def test_a_window_names_the_key_that_disables():
    advice = "then " + Command("key disable", "old-kek", cluster=CLUSTER)
    assert WindowWording().reword(advice) == "then select old-kek in Keys and press D"


@pytest.mark.parametrize("was_stopped", [False, True])
def test_a_repair_is_not_done_after_a_stop_and_leaves_with_the_next_change(was_stopped):
    repair = checklist_of_steps((NextStep(StepAction.REPLACE, "Replace", "", due=True),))
    repair = replace(repair, subject=HSMS[0], faulty_ids=HSMS[:1], has_replacement=True)
    plan = World().hsmctl().plan("hsm", "replace", three_hsms(), ())
    own_run = RunningChange(plan=plan, began=NOW)
    repairs = WatchedRepairs()
    repairs._open[CLUSTER] = _OpenRepair(HSMS[0], repair, NOW)
    repairs.follow_changes([own_run])
    cluster = replace(three_hsms(), hsms=three_hsms().hsms[1:])
    repairs.watch(cluster_status(Facts(cluster=cluster, at=NOW)), NOW, was_stopped=was_stopped)
    repairs.follow_changes([own_run])
    assert (CLUSTER in repairs.finished) is not was_stopped
    repairs.follow_changes([replace(own_run, plan=replace(plan, title="remove"))])
    assert not repairs.finished
