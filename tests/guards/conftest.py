"""The tests of this folder close the gaps that `scripts/guards` finds."""

import pytest
from support.changes.scenes import RealTokens, Scene


@pytest.fixture
def world(tmp_path):
    with Scene("").set_up(tmp_path / "world") as world:
        yield world


@pytest.fixture(scope="module")
def _real_tokens(tmp_path_factory):
    with RealTokens.opened(tmp_path_factory.mktemp("tokens")):
        yield
