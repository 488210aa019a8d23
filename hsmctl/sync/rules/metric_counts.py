"""What the values that HSMs report to CloudWatch show about their counts of keys and users."""

from __future__ import annotations

from collections.abc import Mapping

from hsmctl.aws.metric_values import Samples


def latest(samples: Samples) -> Mapping[str, int]:
    """The latest value of each HSM."""
    return {hsm_id: int(values[-1].value) for hsm_id, values in samples.items() if values}


def differs_throughout(samples: Samples) -> bool:
    """Whether two HSMs differed during the whole period. A short difference is normal after a key was created."""
    spans = [[each.value for each in values] for values in samples.values() if values]
    return bool(spans) and max(min(span) for span in spans) > min(max(span) for span in spans)
