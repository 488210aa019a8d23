"""What CloudWatch's values say afterwards about an HSM's failure."""

from datetime import timedelta

import pytest
from support.sample_cluster import NOW

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.hsm_failure import HealthRecord


def record(first_minute, values, listed_until=0, **fields):
    samples = [Sample(NOW + timedelta(minutes=minute), int(value)) for minute, value in enumerate(values, first_minute)]
    return HealthRecord(samples=samples, listed_until=NOW + timedelta(minutes=listed_until), **fields)


@pytest.mark.parametrize(
    ("health", "has_failed"),
    [
        pytest.param(record(-2, "01"), True, id="unhealthy in the minute before"),
        pytest.param(record(-2, "001"), False, id="unhealthy in the same minute"),
        pytest.param(record(-2, "10"), False, id="recovered"),
        pytest.param(record(0, ""), False, id="no values"),
        pytest.param(record(-3, "00", listed_until=20), True, id="mute"),
        pytest.param(record(-3, "00", listed_until=5), False, id="gone soon after"),
        pytest.param(record(-3, "0000", listed_until=20), False, id="mute only afterwards"),
    ],
)
def test_a_failure_before_a_test(health, has_failed):
    assert health.had_failed_before(NOW) is has_failed


@pytest.mark.parametrize(
    ("health", "has_failed"),
    [
        pytest.param(record(0, "0001"), True, id="unhealthy"),
        pytest.param(record(-3, "1000"), False, id="unhealthy earlier"),
        pytest.param(record(0, "00", was_degraded=True), True, id="degraded"),
        pytest.param(record(0, "00", listed_until=20), True, id="mute"),
        pytest.param(record(0, "", listed_until=20), False, id="never measured"),
    ],
)
def test_a_failure_since_a_check(health, has_failed):
    assert health.has_failed_since(NOW) is has_failed
