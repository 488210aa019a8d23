"""The metrics of the lab's HSMs."""

from datetime import UTC

import pytest

from hsmctl.base.conveniences import LAB_CONVENIENCES
from hsmctl.lab.aws.cloudwatch import _last_full_minute

pytestmark = pytest.mark.extended

MINUTE = 1_800_000_000
SLOW = 20
"""Seconds that a request may take on a busy machine."""


@pytest.mark.parametrize("second", [0, 1, 29, 30, 31, 59])
def test_the_newest_counts_are_read_at_every_second(second: int) -> None:
    at = _last_full_minute(MINUTE + second).replace(tzinfo=UTC).timestamp()
    assert MINUTE + second + SLOW - at < LAB_CONVENIENCES.counts_span.total_seconds()
