"""Plans are numbered without gaps, fit a small terminal, take enter alike, and offer settings as fields."""

from dataclasses import replace
from decimal import Decimal

import pytest
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.screens.stage import opened, staged
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World

from hsmctl.base.errors import UsageError
from hsmctl.base.settings import ContextKind
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.hints import FILE, NAME, NUMBER, PASSWORD_SOURCE, config_set, set_token
from hsmctl.base.settings.loader import read
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.clusters import create_cluster_step, wait_cluster_step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.initialization.rules.up_steps import UpAction
from hsmctl.screens.forms.advised_settings import set_advised, settings_form
from hsmctl.screens.state.facts.step_counter import numbered_rows
from hsmctl.screens.widgets.confirm_window import ConfirmWindow

pytestmark = pytest.mark.extended

CREATE = Step(action=ClusterAction.CREATE_CLUSTER, says="create it")
PLAN = Plan(title="add", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=(CREATE,))


@pytest.mark.parametrize(("hsms", "numbers"), [(2, [1, 2, 2]), (11, [1, *[2] * 11])])
def test_a_plan_that_skips_phases_skips_no_number(hsms, numbers):
    more = (
        Step(action=ClusterAction.CREATE_HSM, says="", inputs={"name": str(name)}) for name in range(100, 100 + hsms)
    )
    plan = replace(PLAN, noun="cluster up", steps=(CREATE, *more))
    assert [row.number for row in numbered_rows(plan)] == numbers


async def test_a_new_cluster_fits_80x24_and_its_price_is_set_with_a_key(tmp_path, monkeypatch):
    path = tmp_path / "config.toml"
    path.write_text("[context.prod]\n")
    monkeypatch.setenv("HSMCTL_CONFIG", str(path))
    context = replace(CONTEXT, name="prod", price_per_hour=None)
    async with staged(EmptyRegion(tmp_path).hsmctl(context=context, folder=tmp_path)) as stage:
        stage.app.session.arming.arm()
        await stage.pilot.press("plus")
        await stage.sees("Review plan")
        await stage.pilot.press("o", "ctrl+j")
        await stage.sees("10 More AZs", "Steps 7 and 8 cannot be undone", "press ^s", "IAM permissions", "↑ details")
        assert "config set" not in stage.text
        await stage.pilot.press("ctrl+s")
        await stage.sees("Price per hour")
        await stage.pilot.press("2", "ctrl+j")
        await stage.sees("+4.00 USD per hour")
    assert read(path)["prod"].price_per_hour == Decimal(2)


def test_only_the_settings_that_are_filled_in_are_made(tmp_path):
    commands = [config_set({"price_per_hour": NUMBER}), config_set({"passwords.batch_cu": PASSWORD_SOURCE})]
    file = ConfigFile(tmp_path / "config.toml", "[context.prod]\n")
    assert [field.label for field in settings_form(commands).fields] == ["Price per hour", "Password of batch_cu"]
    with pytest.raises(UsageError, match="Nothing to save"):
        set_advised(commands, {}, file, "prod")
    set_advised(commands, {"passwords.batch_cu": ["ssm:/batch"]}, file, "prod")
    assert list(file.contexts()["prod"].passwords) == ["batch_cu"]
    assert file.contexts()["prod"].price_per_hour is None


def test_a_name_that_the_advice_leaves_open_is_asked_for(tmp_path):
    commands = [set_token(NAME, module=FILE)]
    file = ConfigFile(tmp_path / "config.toml", "[context.prod]\n")
    assert [field.label for field in settings_form(commands).fields] == ["Token", "Module"]
    set_advised(commands, {"tokens.NAME": ["ca"], "tokens.NAME.module": ["/lib/p11.so"]}, file, "prod")
    assert [token.name for token in file.contexts()["prod"].tokens] == ["ca"]


async def test_the_form_of_a_first_cluster_starts_on_the_name(tmp_path):
    context = replace(CONTEXT, name="prod", kind=ContextKind.AWS, endpoint_url=None, passwords={})
    async with staged(EmptyRegion(tmp_path).hsmctl(context=context, folder=tmp_path)) as stage:
        stage.app.session.arming.arm()
        await stage.pilot.press("plus")
        await stage.sees("Review plan")
        assert stage.app.screen.controls["name"].has_focus_within


async def test_the_wizard_numbers_a_restore_as_its_plan_does(tmp_path):
    world = World()
    connection = world.hsmctl(folder=tmp_path)
    new_cluster = NewCluster(subnets=("s",), hsm_type="hsm2m.medium", mode="FIPS", backup="backup-q2w3e4r5t6y")
    steps = (create_cluster_step(new_cluster), wait_cluster_step("active"), Step(action=UpAction.CHECK_SYNC, says=""))
    plan = connection.plan("cluster up", "restore", None, steps, subject="copy")
    assert [row.number for row in numbered_rows(plan)][-1] == 2
    world.journal.append("operation-started", {"operation": "01A", "plan": plan})
    async with staged(connection, (120, 40)) as stage:
        stage.app.go("ceremony", None)
        await stage.sees("At step 1", "1 Cluster", "2 More AZs")
        assert "Verify hardware" not in stage.text


async def test_enter_applies_a_plan_or_says_that_it_cannot():
    answers = []
    refused = replace(PLAN, preconditions=(Precondition(what="it is well", holds=False),))
    async with opened() as stage:
        await stage.app.push_screen(ConfirmWindow(refused), answers.append)
        await stage.pilot.press("enter")
        await stage.sees("Not applied")
        await stage.pilot.press("escape")
        await stage.app.push_screen(ConfirmWindow(PLAN), answers.append)
        await stage.pilot.press("enter")
        await stage.until(lambda: len(answers) == 2, "the answer")
    assert answers == [None, PLAN]
