"""CloudWatch's counts for tests of the rules."""

from collections.abc import Mapping
from datetime import timedelta
from itertools import groupby

from support.sample_cluster import NOW

from hsmctl.aws.metrics import Extremes, Sample


def lasting(counts: Mapping[str, Mapping[str, int]]) -> dict[str, object]:
    """The fields of an evidence whose counts, by metric and HSM, have not changed for 20 minutes."""
    minutes = [NOW - timedelta(minutes=age) for age in range(20, 0, -1)]
    series = {
        metric: {hsm_id: [Sample(at, count) for at in minutes] for hsm_id, count in values.items()}
        for metric, values in counts.items()
    }
    return {"at": NOW, "counts": counts, "series": series}


def ranges_of(samples, start, period):
    """What CloudWatch answers if it is asked for the lowest and the highest of these values."""
    ranges = {hsm_id: {} for hsm_id in samples}
    for hsm_id, values in samples.items():
        for number, group in groupby(values, lambda sample: (sample.at - start) // period):
            counts = [sample.value for sample in group]
            if number >= 0:
                ranges[hsm_id][start + number * period] = Extremes(min(counts), max(counts))
    return ranges
