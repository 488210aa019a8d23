"""Without a configuration, the UI saves a context for an AWS profile or starts the lab."""

from __future__ import annotations

import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.screens.stage import Stage
from support.world import World
from textual.widgets import Select

from hsmctl.app.areas import AREAS
from hsmctl.aws.errors import IamDenial
from hsmctl.base.aws_profiles import describe_profiles
from hsmctl.base.settings import Flags
from hsmctl.base.settings.loader import load
from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
from hsmctl.screens.first_start import FirstStartApp

pytestmark = pytest.mark.extended

PROFILES = """
[default]
aws_access_key_id = x
mfa_serial = arn:aws:iam::111122223333:mfa/a
[profile "prod [eu]"]
sso_account_id = 111122223333
region = eu-central-1
[profile admin]
role_arn = arn:aws:iam::111122223333:role/a
source_profile = default
"""


def _environ(home: Path) -> dict[str, str]:
    (home / "aws").write_text(PROFILES)
    files = {"AWS_CONFIG_FILE": "aws", "HSMCTL_CONFIG": "new/config.toml", "HSMCTL_STATE_HOME": "state", "HOME": ""}
    return {name: str(home / file) for name, file in files.items()}


@asynccontextmanager
async def _started(home: Path, world: World) -> AsyncIterator[Stage]:
    environ = _environ(home)
    command = Session(
        out=Output(stdout=io.StringIO(), stderr=io.StringIO(), environ={}),
        environ=environ,
        areas=AREAS,
        age=lambda: 0.0,
        connect=lambda settings, _: world.hsmctl(settings.context, folder=settings.state_folder),
    )
    app = FirstStartApp(command)
    async with app.run_test(size=(80, 24)) as pilot:
        yield Stage(app, pilot)


async def test_the_context_is_read_only_and_pinned_to_the_account_that_answered(tmp_path: Path) -> None:
    world = World()
    async with _started(tmp_path, world) as stage:
        await stage.sees("Choose the region")
        await stage.pilot.press("down")
        await stage.sees("eu-central-1", "Signed in to account", "1 cluster found")
        await stage.pilot.press("ctrl+j")
        await stage.sees("Where is the password of")
        await stage.pilot.press("escape")
        await stage.sees("only counted", "Open the clusters")
        await stage.pilot.press("enter")
        await stage.until(lambda: stage.app.return_value, "the end of the first start")
    context = load(Flags(), _environ(tmp_path)).context
    assert stage.app.return_value == {"context": "prod-eu"}
    assert (context.name, context.profile, context.region) == ("prod-eu", "prod [eu]", "eu-central-1")
    assert (context.read_only, context.account_id) == (True, world.hsmctl().account.caller().account)


async def test_a_file_that_appears_meanwhile_stays_and_escape_goes_on_without_saving(tmp_path: Path) -> None:
    async with _started(tmp_path, World()) as stage:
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
    found = [(each.name, each.sign_in, each.prompts) for each in describe_profiles(_environ(tmp_path))]
    assert found == [
        ("default", "access key", True),
        ("prod [eu]", "SSO, 111122223333", False),
        ("admin", "role", True),
    ]


async def test_a_denied_region_leads_back_to_the_choice_and_is_not_saved(tmp_path: Path) -> None:
    world = World()
    async with _started(tmp_path, world) as stage:
        await stage.pilot.press("down")
        await stage.sees("1 cluster found")
        world.plane.error = IamDenial("region forbidden")
        await stage.pilot.press("ctrl+j")
        await stage.sees("region forbidden", "Save and connect")
    assert not (tmp_path / "new/config.toml").exists()
