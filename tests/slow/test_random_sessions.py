"""50,000 random keys, clicks, pastes and resizes, while answers arrive late."""

from __future__ import annotations

import pytest
from support.screens.random_use import confine, use_at_random

pytestmark = pytest.mark.slow

PARTS = 10
EVENTS = 5_000


@pytest.mark.parametrize("part", range(PARTS))
async def test_the_ui_neither_crashes_nor_hangs(tmp_path, monkeypatch, seed, scale, part):
    confine(monkeypatch, tmp_path)
    user = await use_at_random(tmp_path, 1 + seed * PARTS + part, round(EVENTS * scale))
    print(f"{user.sent} events; on top: {dict(user.seen.most_common())}")  # noqa: T201
    assert len(user.seen) > 3
