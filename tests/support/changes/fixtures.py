"""Fixtures for tests that run commands with `scenes.run`. A file gets them by naming this one in `pytest_plugins`."""

import pytest
from support.changes.scenes import RealTokens, Scene


@pytest.fixture
def scene_world(tmp_path):
    """The ordinary world in which a scene begins."""
    with Scene("").set_up(tmp_path / "world") as world:
        yield world


@pytest.fixture(scope="module")
def _real_tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield
