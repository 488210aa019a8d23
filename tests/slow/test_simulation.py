"""Random histories of changes, checks and logins in memory, with faults, crashes and slow answers."""

from __future__ import annotations

import pytest
from support.cluster.simulation import failure

pytestmark = pytest.mark.slow


def test_no_history_breaks_a_promise(scale: float, seed: int) -> None:
    failures = list(filter(None, map(failure, range(seed, seed + round(1000 * scale)))))
    assert not failures, "\n".join(failures)
