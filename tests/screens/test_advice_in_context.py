"""A command that the UI advises reaches the UI's context from a shell."""

import pytest
from support.hostile_labels import hostile
from support.screens.operation_world import BEGUN, with_operation
from support.screens.stage import opened, staged
from support.world import CLUSTER, World, aws_context

from hsmctl.app import forms
from hsmctl.app.plans import playbook_of
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.change.rules.plan import Precondition, Step
from hsmctl.screens.frame.plan_change import confirm_and_apply, cover_and_run
from hsmctl.screens.state.words.plan_wording import PlanWording
from hsmctl.screens.widgets.plan_text import plan_lines

pytestmark = pytest.mark.extended


def test_the_error_of_a_form_names_the_context():
    with pytest.raises(Conflict) as raised:
        forms.fill(World().hsmctl(aws_context()), forms.form(("cluster", "show")), {"cluster": ("nowhere",)})
    assert "hsmctl cluster list --context prod" in raised.value.hint


def test_the_result_of_a_form_names_the_context():
    answer = forms.fill(hostile().hsmctl(), forms.form(("key", "lint")), {})
    assert {"--lab" in line for line in answer.lines if "hsmctl key set" in line} == {True}


@pytest.mark.parametrize("is_planning", [True, False])
async def test_the_error_of_a_change_names_the_context(is_planning):
    def refuse():
        raise Conflict("refused", "", Command("hsm add", cluster="orders"))

    async def change(window):
        if is_planning:
            await confirm_and_apply(screen, window, refuse)
        else:
            refuse()

    async with opened() as stage:
        screen = stage.app.current_screen
        cover_and_run(screen, change)
        await stage.sees("refused")
        assert "hsmctl hsm add orders --lab" in stage.messages


def refuse_with_advice(*_, **__):
    raise Conflict("refused", "", Command("doctor", cluster=None))


@pytest.mark.parametrize("keys", [("7",), ("7", "d")])
async def test_the_error_of_a_tab_names_the_context(keys):
    world = World()
    world.plane.backups = refuse_with_advice
    async with staged(world.hsmctl(aws_context()), (120, 40)) as stage:
        await stage.settle()
        for key in keys:
            await stage.press(key)
        await stage.sees("hsmctl doctor --context prod")


async def test_the_error_of_the_cluster_list_names_the_context():
    world = World()
    world.plane.clusters = refuse_with_advice
    async with staged(world.hsmctl(aws_context()), (120, 40)) as stage:
        await stage.sees("hsmctl doctor --context prod")


async def test_the_error_of_a_stopped_change_names_the_context():
    world = with_operation(World(), CLUSTER)
    connection = world.hsmctl()
    world.journal.append = refuse_with_advice
    async with staged(connection, (120, 40)) as stage:
        operation = connection.operations.find(BEGUN)
        run = await stage.app.session.resume(operation, playbook_of(connection, "cluster"), operation.plan)
        assert run.error.hint == "hsmctl doctor --lab"


async def test_a_toast_names_the_context():
    async with opened() as stage:
        stage.app.notify("run " + Command("doctor", cluster=None), markup=False)
        await stage.sees("run hsmctl doctor --lab")


def test_every_sentence_of_a_plan_names_the_context():
    advice = "see " + Command("doctor", cluster=None)
    check = Precondition(what="it is well", holds=False, why=advice)
    plan = World().hsmctl().plan("hsm", "add", None, (Step(action="a", says=advice),), (check,), warnings=(advice,))
    lines = plan_lines(plan, PlanWording(context=aws_context()), 200)
    assert "".join(text for line in lines for text, _ in line).count("hsmctl doctor --context prod") == 3
