"""The day of made-up CloudWatch metrics with which a `lab up --demo` lab begins.

The library moto holds the values that were really measured. The past ones are computed for each GetMetricData request
from a small summary, `PastCounts`, and added to moto's answer, because moto would need seconds to search a day of
values.
"""

import json
import math
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean
from typing import Any

from hsmctl.lab.aws.cloudwatch import NAMESPACE, metric_values
from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse, AwsService

_MINUTE = 60
_IDLE_SESSIONS = 2
"""The sessions that an HSM always has: one for each of the lab's sample applications."""
_STATISTICS: Mapping[str, Callable[[Sequence[float]], float]] = {
    "Maximum": max,
    "Minimum": min,
    "Average": fmean,
    "Sum": sum,
    "SampleCount": len,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class PastCounts:
    """How many keys and users a cluster's HSMs had from `since` to `until`, in seconds since the epoch."""

    cluster_id: str
    hsm_ids: Sequence[str]
    since: float
    until: float
    keys: int
    users: int
    jobs: Sequence[tuple[float, float, int]]
    """For each batch job, its start, its end, and the number of extra keys that existed while it ran."""

    def minutes(self, start: float, end: float) -> range:
        """Return the start of each full minute of the past period that begins between `start` and `end`."""
        first = math.ceil(max(start, self.since) / _MINUTE) * _MINUTE
        return range(first, math.ceil(min(end, self.until // _MINUTE * _MINUTE)), _MINUTE)

    def values(self, hsm_id: str, minute: int) -> Mapping[str, float]:
        """Return an HSM's CloudWatch metrics by name, for the minute that begins at `minute`.

        The number of sessions rises and falls in waves of 11 minutes, the last of which ends at `until`. A checksum
        varies their height, so that repeated requests get the same values. `metric_values` wants a list of users but
        takes only its length, so a range stands in for it.
        """
        job_keys = sum(keys for began, ended, keys in self.jobs if began <= minute < ended)
        wave = math.sin((self.until - minute) / (11 * _MINUTE) * math.pi) ** 2
        noise = zlib.crc32(f"{hsm_id} {minute}".encode()) % 3
        sessions = _IDLE_SESSIONS + job_keys + round(wave * (4 + noise))
        counts = {"objects": self.keys + job_keys, "users": range(self.users)}
        return metric_values({**counts, "sessions": sessions, "session_keys": sessions})


class PastMetrics:
    """Answers GetMetricData with moto's values plus the computed past ones."""

    def __init__(
        self, path: Path, region: str, moto: AwsService, backdated: Callable[[], Sequence[tuple[float, float]]]
    ) -> None:
        """Create the handler for the lab's region.

        Args:
            path: The file with the `PastCounts`; it exists only in a lab with a history.
            backdated: Returns, for each fault that should seem older, when it was injected and how many seconds older.
        """
        self._path = path
        self._region = region
        self._moto = moto
        self._backdated = backdated

    def __call__(self, call: AwsRequest) -> AwsResponse:
        """Answer as moto does, with the past values before its own.

        Where both have a value for the same time, moto's measured one wins.

        The lab can also inject a missing key that is *backdated*, so that it seems to have been missing for a while. If
        that is 20 minutes, the key count that was measured at the injection replaces the counts of the 20 minutes
        before it.
        """
        answer = self._moto.answer(call)
        if answer.status >= 400 or "x-amz-target" not in call.headers:  # old clients, which use XML, get no history
            return answer
        if call.region != self._region or not self._path.exists():
            return answer
        past = PastCounts(**json.loads(self._path.read_text()))
        request = json.loads(call.body)
        document = json.loads(answer.body)
        queries = {query["Id"]: query.get("MetricStat") for query in request["MetricDataQueries"]}
        for result in document["MetricDataResults"]:
            if query := queries.get(result["Id"]):
                values = dict(_past_values(past, query, int(request["StartTime"]), request["EndTime"]))
                values.update(zip(result["Timestamps"], result["Values"], strict=True))
                if _is_query_for_cluster(past, query) and query["Metric"]["MetricName"] == "HsmKeysTokenOccupied":
                    for injected_at, seconds in self._backdated():
                        began = max(injected_at - seconds, request["StartTime"])
                        values.update(_backdated_values(values, began, injected_at, query["Period"]))
                result["Timestamps"] = sorted(values, reverse=request.get("ScanBy") != "TimestampAscending")
                result["Values"] = [values[moment] for moment in result["Timestamps"]]
        return replace(answer, body=json.dumps(document).encode())


def _backdated_values(
    values: Mapping[float, float], began: float, injected_at: float, period: int
) -> dict[float, float]:
    """Extend the count that was measured at a fault's injection back to `began`, so the fault seems older."""
    measured_at = max((moment for moment in values if moment <= injected_at), default=None)
    if measured_at is None:
        return {}
    return dict.fromkeys(range(int(measured_at), int(began) - 1, -period), values[measured_at])


def _is_query_for_cluster(past: PastCounts, query: Mapping[str, Any]) -> bool:
    metric = query["Metric"]
    dimension = {"Name": "ClusterId", "Value": past.cluster_id}
    return metric["Namespace"] == NAMESPACE and dimension in metric.get("Dimensions", ())


def _past_values(past: PastCounts, query: Mapping[str, Any], start: int, end: float) -> Iterator[tuple[float, float]]:
    """Yield the start and the aggregated value of each past period that a query covers."""
    metric = query["Metric"]
    dimensions = {dimension["Name"]: dimension["Value"] for dimension in metric.get("Dimensions", ())}
    if not _is_query_for_cluster(past, query) or query["Stat"] not in _STATISTICS:
        return
    hsm_ids = [hsm_id for hsm_id in past.hsm_ids if dimensions.get("HsmId") in (None, hsm_id)]
    by_period: defaultdict[float, list[float]] = defaultdict(list)
    for minute in past.minutes(start, end):
        for hsm_id in hsm_ids:
            if (value := past.values(hsm_id, minute).get(metric["MetricName"])) is not None:
                # Periods are counted from the start time of the request.
                by_period[minute - (minute - start) % query["Period"]].append(value)
    for moment, values in by_period.items():
        yield moment, float(_STATISTICS[query["Stat"]](values))
