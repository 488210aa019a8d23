"""The tests of this folder close the gaps that `scripts/guards` finds."""

import pytest
from support.changes.scenes import Scene


@pytest.fixture
def world(tmp_path):
    with Scene("").set_up(tmp_path / "world") as world:
        yield world
