"""50,000 random keys, clicks, pastes and resizes, while answers arrive late."""

import math

import pytest
from support.screens.random_use import confine, use_at_random
from support.screens.target_watch import watch_targets

pytestmark = pytest.mark.slow

PARTS = 25
EVENTS = 2_000
FRAME_SECONDS = 0.125
"""Drawing costs most of the time. With few frames, input also meets screens that are not drawn yet."""


def pytest_generate_tests(metafunc):
    """--scale leaves out parts. A shortened one might never reach a target."""
    metafunc.parametrize("part", range(math.ceil(PARTS * metafunc.config.getoption("--scale"))))


async def test_the_ui_neither_crashes_nor_hangs_nor_changes_a_target(tmp_path, monkeypatch, pytestconfig, seed, part):
    confine(monkeypatch, tmp_path)
    monkeypatch.setattr("textual.screen.UPDATE_PERIOD", FRAME_SECONDS)
    compared = watch_targets(monkeypatch)
    # A frozen session ends the process, and its stacks would go with the captured output.
    with pytestconfig.pluginmanager.getplugin("capturemanager").global_and_fixture_disabled():
        user = await use_at_random(tmp_path, 1 + seed * PARTS + part, EVENTS)
    print(f"{user.sent} events; targets: {dict(compared)}; on top: {dict(user.seen.most_common())}")  # noqa: T201
    assert len(user.seen) > 1
    assert compared.total()
