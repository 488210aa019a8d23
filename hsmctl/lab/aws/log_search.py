"""The lab's emulation of CloudWatch Logs' FilterLogEvents, for the audit log of one HSM.

The library moto stores the log events, but lacks AWS's filter patterns, order and page limits, so the search is done
here. It also applies the injected faults `logs-late`, `logs-busy` and `logs-second-layout`. A `BusyLog` is a stream's
stored events, merged under `logs-busy` with a million computed ones a day. An event's "position" is its index there,
and a page token is the range of positions that remain.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from hsmctl.lab.aws.busy_log import BusyLog
from hsmctl.lab.aws.cloudhsm_request import LabVpc
from hsmctl.lab.aws.log_patterns import parse_pattern
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse, AwsService
from hsmctl.lab.hsm.audit_log import HsmLogEntry, convert_to_second_layout

_PAGE_EVENTS = 10_000
_PAGE_BYTES = 1_048_576
_EVENT_OVERHEAD = 26
"""The bytes that CloudWatch Logs counts for an event, apart from its message."""
_SEARCHED_PER_PAGE = 250_000
"""A page ends after this many events were searched, even if none matched. AWS does not document its limit."""
_FIRST_OF_2024 = 1_704_067_200_000
"""The earliest `startTime`, in milliseconds since the epoch, for which the newest events can be listed first."""
_DAY = 86_400


@dataclass(frozen=True, slots=True, kw_only=True)
class LogDistortion:
    """How the injected faults change the audit log of an HSM."""

    late_seconds: float = 0.0
    """How long an entry takes to reach CloudWatch Logs."""
    busy_since: float | None = None
    """When `logs-busy` was injected, in seconds since the epoch, or None. The computed entries begin a day earlier."""
    has_second_layout: bool = False
    """Whether entries use AWS's other layout, with the fields `Key Handle` and `Target User Name`."""


@dataclass(frozen=True, slots=True)
class FilterLogEvents:
    """Answers FilterLogEvents from the events that moto holds, with the injected faults applied."""

    vpc: LabVpc
    moto: AwsService
    distortion_of: Callable[[str], LogDistortion]
    """Returns the effect of the faults on the stream with this name, which is an HSM's id."""
    clock: Callable[[], float]

    def __call__(self, call: AwsRequest) -> AwsResponse:
        """Answer a request. moto answers those that are not about exactly one stream of a cluster.

        Raises:
            AwsError: the request is not valid.
        """
        request = json.loads(call.body)
        group = request.get("logGroupName", "")
        streams = request.get("logStreamNames", ())
        if not group.startswith("/aws/cloudhsm/") or len(streams) != 1 or call.region != self.vpc.region:
            return self.moto.answer(call)
        streams_answer = self.moto.answer(_describe_streams_call(call, group))  # also copies new entries to moto
        if streams_answer.status != 200:
            return streams_answer
        distortion = self.distortion_of(streams[0])
        log = self._read_stream(group, streams[0], distortion)
        page = next_page(log, request, has_second_layout=distortion.has_second_layout)
        return AwsResponse(body=json.dumps(page).encode(), content_type="application/x-amz-json-1.1")

    def _read_stream(self, group: str, stream_name: str, distortion: LogDistortion) -> BusyLog:
        """Return what CloudWatch Logs has received of a stream."""
        from moto.logs.models import logs_backends

        stream = logs_backends[self.vpc.account_id][self.vpc.region].groups[group].streams.get(stream_name)
        events = sorted(stream.events if stream else (), key=lambda event: event.timestamp)
        stored = [HsmLogEntry(event.timestamp, event.message) for event in events]
        until = int((self.clock() - distortion.late_seconds) * 1000)
        if distortion.late_seconds:
            stored = [entry for entry in stored if entry.milliseconds <= until]
        if distortion.busy_since and stream and stream_name.startswith("hsm-"):
            return BusyLog(stored, int(distortion.busy_since - _DAY) * 1000, until)
        return BusyLog(stored, until, until)


def next_page(log: BusyLog, request: Mapping[str, Any], *, has_second_layout: bool = False) -> dict[str, object]:
    """Search one stream's log, and return the page of events that the request asks for."""
    (stream_name,) = request["logStreamNames"]
    positions = _positions_to_search(log, request)
    searched = positions[:_SEARCHED_PER_PAGE]
    remaining = positions[_SEARCHED_PER_PAGE:]
    events: list[dict[str, object]] = []
    page_bytes = 0
    for position, entry in log.search(searched, parse_pattern(request.get("filterPattern", ""))):
        message = convert_to_second_layout(entry.text) if has_second_layout else entry.text
        page_bytes += len(message) + _EVENT_OVERHEAD
        if page_bytes > _PAGE_BYTES or len(events) == request.get("limit", _PAGE_EVENTS):
            remaining = positions[positions.index(position) :]
            break
        times = {"timestamp": entry.milliseconds, "ingestionTime": entry.milliseconds}
        events.append({"logStreamName": stream_name, **times, "message": message, "eventId": f"{position:056}"})
    page: dict[str, object] = {"events": events, "searchedLogStreams": []}
    if remaining:
        page["nextToken"] = f"{remaining.start} {remaining.stop} {remaining.step}"
    return page


def _positions_to_search(log: BusyLog, request: Mapping[str, Any]) -> range:
    """Return the positions that remain to be searched, in the order that was asked for."""
    if token := request.get("nextToken"):
        try:
            return range(*map(int, token.split()))
        except TypeError, ValueError:
            raise AwsError("InvalidParameterException", "The specified nextToken is invalid.") from None
    positions = log.positions(request.get("startTime", 0), request.get("endTime", 2**63))
    if request.get("startFromHead", True):
        return positions
    if request.get("startTime", 0) < _FIRST_OF_2024:
        raise AwsError("InvalidParameterException", "startFromHead can be false only for a startTime from 2024 on.")
    return positions[::-1]


def _describe_streams_call(call: AwsRequest, group: str) -> AwsRequest:
    """Return a DescribeLogStreams request for the log group, from the same caller."""
    body = json.dumps({"logGroupName": group, "limit": 1}).encode()
    target = call.headers["x-amz-target"].replace("FilterLogEvents", "DescribeLogStreams")
    return replace(call, body=body, headers={**call.headers, "x-amz-target": target, "content-length": str(len(body))})
