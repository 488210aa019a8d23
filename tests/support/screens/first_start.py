"""Runs the first start of the terminal UI, in a home with some AWS profiles."""

import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from support.screens.stage import Stage
from support.world import World

from hsmctl.cli.output import Output
from hsmctl.cli.session import Session
from hsmctl.screens.first_start import FirstStartApp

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


def profile_environ(home: Path) -> dict[str, str]:
    (home / "aws").write_text(PROFILES)
    files = {"AWS_CONFIG_FILE": "aws", "HSMCTL_CONFIG": "new/config.toml", "HSMCTL_STATE_HOME": "state", "HOME": ""}
    return {name: str(home / file) for name, file in files.items()}


@asynccontextmanager
async def first_start(home: Path, world: World, size: tuple[int, int] = (80, 24)) -> AsyncIterator[Stage]:
    environ = profile_environ(home)
    command = Session(
        out=Output(stdout=io.StringIO(), stderr=io.StringIO(), environ={}),
        environ=environ,
        age=lambda: 0.0,
        connect=lambda settings, _: world.hsmctl(settings.context, folder=settings.state_folder),
    )
    app = FirstStartApp(command)
    async with app.run_test(size=size) as pilot:
        yield Stage(app, pilot)
