"""The values of the HSMs' CloudWatch metrics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Protocol


@dataclass(frozen=True, slots=True)
class Sample:
    """One value of a metric."""

    at: datetime
    value: float


Samples = Mapping[str, Sequence[Sample]]
"""The values of a metric by HSM; an HSM without values is missing or empty."""


class Metrics(Protocol):
    """CloudWatch metrics in the namespace AWS/CloudHSM."""

    def samples(self, cluster_id: str, hsm_ids: Sequence[str], metric: str, span: timedelta) -> Samples:
        """The values of a metric of these HSMs during the last `span`, oldest first.

        Raises:
            Denied: IAM does not allow cloudwatch:GetMetricData.
            Unreachable: CloudWatch did not answer.
        """
        ...

    def samples_across(self, hsms: Mapping[str, str], metric: str, span: timedelta) -> Samples:
        """The same for HSMs of several clusters; `hsms` has the cluster of each."""
        ...
