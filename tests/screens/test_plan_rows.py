"""A plan has a row for each action, one counter, and each warning once; a form's command line is complete."""

import shlex
from dataclasses import replace

import pytest
from support.command_run import hsmctl
from support.initialization.empty_region import UP, EmptyRegion
from support.screens.stage import opened
from support.world import ZONES, World, three_hsms

from hsmctl.app.forms import form
from hsmctl.base.settings.loader import read
from hsmctl.change.rules.operation import StepState, operations
from hsmctl.change.rules.plan import Effect, Precondition, Step
from hsmctl.change.rules.plan_rows import plan_rows, row_state
from hsmctl.cluster.clusters import wait_cluster_step
from hsmctl.cluster.hsms import Hsms
from hsmctl.screens.state.facts.step_counter import numbered_rows, position_text
from hsmctl.screens.state.settings.typed_settings import CA_FILE, HOSTS, shell_line
from hsmctl.screens.state.words.alike_steps import merge_alike_rows
from hsmctl.screens.widgets.confirm_window import ConfirmWindow

pytestmark = pytest.mark.extended


def addition(zones):
    return World().hsmctl().use(Hsms).plan_add(three_hsms(), zones, {})


def test_the_text_joins_a_request_and_its_wait_and_json_does_not():
    line = ("hsm", "add", "--count", "2", "--dry-run")
    assert f"2 create an HSM in {ZONES[1]}  6 min" in hsmctl(World(), *line).out
    assert "4 wait until" in hsmctl(World(), *line, "-o", "wide").out
    assert len(hsmctl(World(), *line, "-o", "json").document["data"]["steps"]) == 4


def test_the_first_hsm_of_a_restore_is_one_row_with_both_its_waits():
    steps = (*addition(ZONES[:1]).steps, wait_cluster_step("active"))
    assert [row.step_numbers for row in plan_rows(steps)] == [(1, 2, 3)]
    assert row_state([StepState.DONE, StepState.FAILED, StepState.PLANNED]) is StepState.FAILED


def test_a_new_cluster_is_counted_in_the_ten_steps_of_its_view(tmp_path):
    region = EmptyRegion(tmp_path)
    region.run(*UP)
    plan = operations(region.journal.records())[0].plan
    assert not [row for row in numbered_rows(plan) if row.step.says.startswith("wait")]
    positions = dict.fromkeys(position_text(plan, done) for done in range(len(plan.steps) + 1))
    assert list(positions) == [f"step {number} of 10" for number in range(1, 11)]


@pytest.mark.parametrize("hsms", [1, 20])
async def test_a_warning_stands_once_wherever_the_plan_is_scrolled(hsms):
    plan = replace(addition(ZONES[:1] * hsms), warnings=("mind the gap", "mind the step", "mind the gap"))
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(plan))
        await stage.sees("Mind the gap")
        await stage.press("pagedown", "pagedown")
        await stage.sees("Mind the step")
        assert stage.text.count("Mind the gap") == 1


async def test_a_long_plan_keeps_its_final_step_in_sight():
    plan = addition(ZONES[:1])
    final = Step(action="erase", says="erase all", effect=Effect.DESTROY)
    other = Step(action="other", says="do something else")
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(replace(plan, steps=(final, *(*plan.steps, other) * 20))))
        await stage.sees("▲ Erase all", "Step 1 cannot be undone: erase all", "pgdn")
        await stage.press("pagedown")
        await stage.sees("Step 1 cannot be undone")


async def test_the_command_of_a_plan_has_the_typed_reason():
    check = Precondition(what="it is healthy", holds=False, waiver="--allow-degraded")
    async with opened(size=(120, 40)) as stage:
        window = ConfirmWindow(replace(addition(ZONES[:1]), preconditions=(check,)), command="hsmctl hsm add")
        await stage.app.push_screen(window)
        await stage.settle()
        await stage.press("w", "o", "k")
        window.query("Collapsible").last().collapsed = False
        await stage.sees("hsmctl hsm add --allow-degraded ok")


def test_the_command_line_saves_the_settings_of_the_form(tmp_path):
    (tmp_path / "config.toml").write_text('[context.prod]\nclients = [{ name = "app1", host = "app1" }]\n')
    values = {"name": ["a.b"], HOSTS: ["app1"], "host": ["app2"], "ssh": ["me@b"], "sudo": ["yes"], CA_FILE: ["ca.pem"]}
    setting, command = shell_line(form(("cluster", "up")), values, ("-c", "prod")).split(" && ")
    assert command == "hsmctl -c prod cluster up a.b"
    assert hsmctl(World(), *shlex.split(setting)[1:], folder=tmp_path).code == 0
    context = read(tmp_path / "config.toml")["prod"]
    assert context.clients[1].user == "me"
    assert context.cluster["a.b"].clients == ("app1", "app2")
    assert context.cluster["a.b"].customer_ca.name == "ca.pem"


async def test_growing_to_32_hsms_shows_the_size_the_time_and_the_limit_at_once():
    async with opened() as stage:
        stage.app.session.arming.arm()
        await stage.enter("scale 32")
        await stage.sees_line("1–29 Create 29 HSMs in 3 AZs", "2 h")
        await stage.sees("─ lab/eu-central-1 · Scale", "from 3 to 32", "about 2 h", "maximum of 28", "► Every step")
        assert "▼ more" not in stage.text


@pytest.mark.parametrize(
    ("sentences", "fields", "done", "shown"),
    [
        ([f"update app{number}" for number in range(4)], {}, (), ["update app0, app1, app2, app3"]),
        (["wait"] * 4, {}, (), ["wait (4 times)"]),
        (["wait"] * 3, {}, (), None),
        (["wait"] * 4, {}, (1,), None),
        (["wait"] * 4, {"effect": Effect.DESTROY}, (), None),
        (["wait"] * 4, {"group": "keys"}, (), None),
        ([f"allow {number} in {number}" for number in range(4)], {}, (), None),
        (["wait", "wait", "wait", "wait long"], {}, (), None),
    ],
)
def test_alike_steps_share_a_row_if_nothing_is_lost(sentences, fields, done, shown):
    rows = plan_rows([Step(action="a", says=says, **fields) for says in sentences])
    assert [row.step.says for row in merge_alike_rows(rows, done)] == (shown or sentences)


async def test_a_long_title_leaves_the_context_and_region_whole():
    plan = replace(addition(ZONES[:1]), title=f"add an HSM to {'long-' * 12}name")
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(plan, where="payments/ap-southeast-2"))
        await stage.sees("╭─ payments/ap-southeast-2 ─", "long-name")
