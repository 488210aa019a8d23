"""Without a configuration, the UI saves a context for an AWS profile or starts the lab."""

from pathlib import Path

import pytest
from support.screens.first_start import first_start, profile_environ
from support.world import World
from textual.widgets import Input, Select

from hsmctl.aws.errors import IamDenial
from hsmctl.base.aws_profiles import describe_profiles
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load

pytestmark = pytest.mark.extended


async def test_the_context_is_read_only_and_pinned_to_the_account_that_answered(tmp_path: Path) -> None:
    world = World()
    async with first_start(tmp_path, world) as stage:
        await stage.sees("Choose the region")
        await stage.pilot.press("down")
        await stage.sees("eu-central-1", "Signed in to account", "1 cluster found")
        await stage.pilot.press("ctrl+j")
        await stage.sees("Where is the password of")
        await stage.pilot.press("escape")
        await stage.sees("only counted", "Open the clusters")
        await stage.pilot.press("enter")
        await stage.until(lambda: stage.app.return_value, "the end of the first start")
    context = load(Flags(), profile_environ(tmp_path)).context
    assert stage.app.return_value == {"context": "prod-eu"}
    assert (context.name, context.profile, context.region) == ("prod-eu", "prod [eu]", "eu-central-1")
    assert (context.read_only, context.account_id) == (True, world.hsmctl().account.caller().account)


async def test_a_file_that_appears_meanwhile_stays_and_escape_goes_on_without_saving(tmp_path: Path) -> None:
    async with first_start(tmp_path, World()) as stage:
        (tmp_path / "new").mkdir()
        (tmp_path / "new/config.toml").write_text("[mine")
        await stage.pilot.press("down")
        await stage.sees("eu-central-1")
        stage.app.screen.query_one(Select).value = "eu-west-2"  # a typed search would begin anew after a pause
        await stage.sees("eu-west-2")
        await stage.pilot.press("ctrl+j")
        await stage.sees("not TOML")
        await stage.pilot.press("escape")
        await stage.until(lambda: stage.app.return_value, "the end of the first start")
    assert (tmp_path / "new/config.toml").read_text() == "[mine"
    assert stage.app.return_value == {"profile": "prod [eu]", "region": "eu-west-2"}


def test_a_profile_that_may_prompt_is_known_also_by_its_source(tmp_path: Path) -> None:
    found = [(each.name, each.sign_in, each.prompts) for each in describe_profiles(profile_environ(tmp_path))]
    assert found == [
        ("default", "access key", True),
        ("prod [eu]", "SSO, 111122223333", False),
        ("admin", "role", True),
    ]


async def test_a_denied_region_leads_back_to_the_choice_and_is_not_saved(tmp_path: Path) -> None:
    world = World()
    async with first_start(tmp_path, world) as stage:
        await stage.pilot.press("down")
        await stage.sees("1 cluster found")
        world.plane.error = IamDenial("region forbidden")
        await stage.pilot.press("ctrl+j")
        await stage.sees("region forbidden", "Save and connect")
    assert not (tmp_path / "new/config.toml").exists()


async def test_enter_leads_through_every_field(tmp_path: Path) -> None:
    async with first_start(tmp_path, World()) as stage:
        await stage.pilot.press("down", "enter")
        await stage.sees("1 cluster found")
        assert stage.app.focused is stage.app.screen.query_one(Select)
        await stage.pilot.press("enter")
        await stage.sees("ca-west-1")
        await stage.pilot.press("enter")  # keeps the profile's region
        await stage.until(lambda: isinstance(stage.app.focused, Input), "the name")
        await stage.sees_line("Region", "eu-central-1")
        await stage.pilot.press("enter")
        await stage.sees("Where is the password of")
