"""Plans are numbered without gaps, fit a small terminal, take enter alike, and offer settings as fields."""

from dataclasses import replace
from decimal import Decimal

import pytest
from hsmctl.screens.forms.advised_settings import set_advised, settings_form
from hsmctl.screens.state.step_counter import numbered_rows
from hsmctl.screens.widgets.confirm_window import ConfirmWindow
from support.initialization.empty_region import CONTEXT, EmptyRegion
from support.screens.stage import opened, staged
from support.world import ACCOUNT, CLUSTER, NOW, REGION

from hsmctl.base.errors import UsageError
from hsmctl.base.settings.editor import ConfigFile
from hsmctl.base.settings.hints import NUMBER, PASSWORD_SOURCE, config_set
from hsmctl.base.settings.loader import read
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.rules.actions import ClusterAction

CREATE = Step(action=ClusterAction.CREATE_CLUSTER, says="create it")
PLAN = Plan(title="add", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=(CREATE,))


@pytest.mark.parametrize(("hsms", "numbers"), [(2, [1, 2, 3]), (11, [1, *[2] * 11])])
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
        await stage.sees("10 More AZs", "Steps 7 and 8 cannot be undone", "press ^s", "IAM permissions", "tab details")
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
        set_advised(commands, "prod", {}, file)
    set_advised(commands, "prod", {"passwords.batch_cu": ["ssm:/batch"]}, file)
    assert list(file.contexts()["prod"].passwords) == ["batch_cu"]
    assert file.contexts()["prod"].price_per_hour is None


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
