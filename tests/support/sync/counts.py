"""CloudWatch's counts for tests of the rules."""

from collections.abc import Mapping
from datetime import timedelta

from support.sample_cluster import NOW

from hsmctl.aws.metrics import Sample


def lasting(counts: Mapping[str, Mapping[str, int]]) -> dict[str, object]:
    """The fields of an evidence whose counts, by metric and HSM, have not changed for 20 minutes."""
    minutes = [NOW - timedelta(minutes=age) for age in range(20, 0, -1)]
    series = {
        metric: {hsm_id: [Sample(at, count) for at in minutes] for hsm_id, count in values.items()}
        for metric, values in counts.items()
    }
    return {"at": NOW, "counts": counts, "series": series}
