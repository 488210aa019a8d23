"""A team in memory: `machine("a")` is a new process on machine a, and `run("a", …)` a command there."""

import pytest
from support.command_run import hsmctl
from support.state.team_world import TeamWorld


@pytest.fixture
def team():
    return TeamWorld()


@pytest.fixture
def machine(team, tmp_path):
    return lambda name, context=None: team.hsmctl(context, folder=tmp_path / name)


@pytest.fixture
def run(team, tmp_path):
    return lambda name, *words, context=None: hsmctl(team, *words, folder=tmp_path / name, context=context)
