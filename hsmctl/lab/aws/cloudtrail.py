"""The lab's emulated CloudTrail event history, and its operation LookupEvents.

The router passes every AWS request and its result to `EventHistory.add`. Requests that change something, whether they
succeed or are refused, are appended to a file. CloudHSM's read requests are events too, but only the newest are kept,
in memory. Actions of CloudHSM itself, such as creating the network interface of a new HSM, are recorded under its
service role. Secrets are not recorded.

Formats follow the CloudTrail API (LookupEvents) and the user guide (record contents).
"""

import json
import os
import re
import threading
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.moto_journal import is_write_request
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse

type Record = dict[str, Any]
"""One event in the format of CloudTrail's log files."""

_SERVICE_ROLE = "AWSServiceRoleForCloudHSM"
_HIDDEN = "HIDDEN_DUE_TO_SECURITY_REASONS"
_MAX_TEXT_LENGTH = 200
_PAGE_SIZE = 50
_KEPT_READS = 5000
_RESOURCE_TYPES_BY_ID_PREFIX: Mapping[str, str] = {
    "cluster-": "AWS::CloudHSM::Cluster",
    "hsm-": "AWS::CloudHSM::Hsm",
    "backup-": "AWS::CloudHSM::Backup",
    "eni-": "AWS::EC2::NetworkInterface",
    "sg-": "AWS::EC2::SecurityGroup",
    "subnet-": "AWS::EC2::Subnet",
    "cks-": "AWS::KMS::CustomKeyStore",
}
_RESOURCE_TYPES_BY_PARAMETER: Mapping[str, str] = {"roleName": "AWS::IAM::Role", "userName": "AWS::IAM::User"}


class EventHistory:
    """The event history of one lab. `caller_arn_of` returns the ARN of the identity that made a request."""

    def __init__(
        self, path: Path, account_id: str, caller_arn_of: Callable[[AwsRequest], str], clock: Callable[[], float]
    ) -> None:
        self._path = path
        self._account_id = account_id
        self._caller_arn_of = caller_arn_of
        self._clock = clock
        self._lock = threading.Lock()
        self._reads: deque[Record] = deque(maxlen=_KEPT_READS)
        self._model = JsonModel("cloudtrail", "2013-11-01", "InvalidParameterCombinationException")

    def add(self, call: AwsRequest, outcome: AwsResponse | AwsError) -> None:
        """Record a request and its result."""
        if call.service == "cloudhsm" and not is_write_request(call):
            error_fields = _result_fields(call, outcome) if isinstance(outcome, AwsError) else {}
            self._reads.append(
                {**self._request_record(call), "readOnly": True, "responseElements": None, **error_fields}
            )
        if not is_write_request(call) or call.service == "sts":
            return
        if call.service == "s3" and "/" in call.path.strip("/"):
            return  # requests for objects are data events, which the event history does not have
        result_fields = _result_fields(call, outcome)
        record = {**self._request_record(call), **result_fields}
        service_events = [] if "errorCode" in record else list(self._service_events(record))
        with self._lock:
            self._append([record, *service_events])

    def lookup(self, call: AwsRequest) -> AwsResponse:
        """Answer LookupEvents: newest first, in pages of at most 50."""
        request = self._model.request("LookupEvents", call.body)
        if len(request.get("LookupAttributes", ())) > 1:
            raise AwsError("InvalidLookupAttributesException", "Only one lookup attribute can be given.")
        newest_first = sorted([*self._reads.copy(), *self._read_records()], key=lambda record: record["eventTime"])[
            ::-1
        ]
        matches = [
            record for record in newest_first if record["awsRegion"] == call.region and _matches_lookup(record, request)
        ]
        first = int(request.get("NextToken", "0"))
        page_size = int(request.get("MaxResults", _PAGE_SIZE))
        page = [_to_lookup_event(record) for record in matches[first : first + page_size]]
        next_token = str(first + page_size) if first + page_size < len(matches) else None
        return self._model.answer("LookupEvents", {"Events": page, "NextToken": next_token})

    def _request_record(self, call: AwsRequest) -> Record:
        """Return a record with the caller and parameters of a request, but without its result."""
        arn = self._caller_arn_of(call)
        name = arn.rpartition("/")[2] or arn
        identity = {"type": "IAMUser", "arn": arn, "accountId": self._account_id, "userName": name}
        return self._new_record(call.region, call.service, call.operation) | {
            "userIdentity": {**identity, "accessKeyId": call.access_key_id},
            "sourceIPAddress": "127.0.0.1",
            "userAgent": call.headers.get("user-agent", "")[:_MAX_TEXT_LENGTH],
            "requestParameters": _request_parameters(call),
        }

    def _new_record(self, region: str, service: str, operation: str) -> Record:
        moment = datetime.fromtimestamp(self._clock(), UTC)
        return {
            "eventVersion": "1.09",
            "eventID": str(uuid.uuid4()),
            "eventTime": f"{moment:%Y-%m-%dT%H:%M:%S.%f}Z",
            "eventSource": f"{service}.amazonaws.com",
            "eventName": operation,
            "awsRegion": region,
            "readOnly": False,
            "eventType": "AwsApiCall",
            "recipientAccountId": self._account_id,
        }

    def _service_events(self, record: Record) -> Iterator[Record]:
        """Yield the EC2 events that follow CreateHsm or DeleteHsm, for the HSM's network interface."""
        if record["eventSource"] != "cloudhsm.amazonaws.com":
            return
        hsm = (record.get("responseElements") or {}).get("hsm") or {}
        match record["eventName"]:
            case "CreateHsm" if hsm.get("eniId"):
                parameters = {"subnetId": hsm.get("subnetId"), "description": f"CloudHSM {hsm.get('clusterId')}"}
                response = {"networkInterface": {"networkInterfaceId": hsm["eniId"], "subnetId": hsm.get("subnetId")}}
                yield self._service_event(record, "CreateNetworkInterface", parameters, response)
            case "DeleteHsm":
                hsm_id = record["responseElements"].get("hsmId") or record["requestParameters"].get("hsmId")
                if eni_id := self._find_interface_id(str(hsm_id)):
                    yield self._service_event(record, "DeleteNetworkInterface", {"networkInterfaceId": eni_id}, None)

    def _service_event(self, record: Record, operation: str, parameters: Record, response: Record | None) -> Record:
        """Return the record of an EC2 call that CloudHSM's service role makes because of `record`."""
        role = f"arn:aws:sts::{self._account_id}:assumed-role/{_SERVICE_ROLE}/CloudHSM"
        identity = {
            "type": "AssumedRole",
            "arn": role,
            "accountId": self._account_id,
            "invokedBy": "cloudhsm.amazonaws.com",
        }
        return self._new_record(record["awsRegion"], "ec2", operation) | {
            "userIdentity": identity,
            "sourceIPAddress": "cloudhsm.amazonaws.com",
            "userAgent": "cloudhsm.amazonaws.com",
            "requestParameters": parameters,
            "responseElements": response,
        }

    def _find_interface_id(self, hsm_id: str) -> str | None:
        """Return the id of an HSM's network interface from its CreateHsm event, or None."""
        for record in self._read_records():
            hsm = (record.get("responseElements") or {}).get("hsm") or {}
            if hsm.get("hsmId") == hsm_id and record["eventName"] == "CreateHsm":
                return str(hsm.get("eniId") or "") or None
        return None

    def _read_records(self) -> list[Record]:
        """Read all stored records. An incomplete last line, left by a killed lab, is ignored."""
        if not self._path.exists():
            return []
        lines = self._path.read_bytes().split(b"\n")
        return [json.loads(line) for line in lines[:-1]]

    def _append(self, records: list[Record]) -> None:
        """Append records to the file, after cutting off an incomplete last line."""
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "a+b") as stream:
            stream.seek(0, os.SEEK_END)
            if stream.tell():
                stream.seek(-1, os.SEEK_END)
                if stream.read(1) != b"\n":
                    stream.seek(0)
                    stream.truncate(stream.read().rfind(b"\n") + 1)
            stream.write(b"".join(json.dumps(record).encode() + b"\n" for record in records))


def _result_fields(call: AwsRequest, outcome: AwsResponse | AwsError) -> Record:
    """Return the fields of a record that describe the response or the error."""
    if isinstance(outcome, AwsError):
        return {"errorCode": outcome.code, "errorMessage": outcome.message, "responseElements": None}
    if outcome.status == 400 and call.service == "ec2" and (code := re.search(rb"<Code>([\w.]+)<", outcome.body)):
        return {"errorCode": f"Client.{code[1].decode()}", "errorMessage": "", "responseElements": None}
    if outcome.status >= 400:
        return {"errorCode": f"HTTP {outcome.status}", "errorMessage": "", "responseElements": None}
    if call.service not in ("cloudhsm", "kms"):
        return {"responseElements": None}
    return {"responseElements": _redact(json.loads(outcome.body or b"{}")) or None}


def _request_parameters(call: AwsRequest) -> Record:
    """Return a request's parameters, shortened and without secrets.

    The result is empty for services other than EC2, IAM, CloudHSM and KMS, whose requests may hold credentials.
    """
    if call.service == "ec2":
        form = parse_qsl(call.body.decode(errors="replace"))
        return {
            _lower_first_letter(name): value[:_MAX_TEXT_LENGTH]
            for name, value in form
            if name not in ("Action", "Version")
        }
    if call.service == "iam":
        form = parse_qsl(call.body.decode(errors="replace"))
        return {
            _lower_first_letter(name): value
            for name, value in form
            if _lower_first_letter(name) in _RESOURCE_TYPES_BY_PARAMETER
        }
    if call.service not in ("cloudhsm", "kms"):
        return {}
    try:
        request = json.loads(call.body or b"{}")
    except ValueError:
        return {}
    redacted = _redact(request)
    return redacted if isinstance(redacted, dict) else {}


def _redact(value: object) -> Any:  # noqa: ANN401 - JSON
    """Return a JSON value with CloudTrail's camelCase member names, secrets hidden and long strings cut."""
    match value:
        case dict():
            return {
                _lower_first_letter(name): _HIDDEN if _is_secret(name) else _redact(item)
                for name, item in value.items()
            }
        case list():
            return [_redact(item) for item in value]
        case str() if len(value) > _MAX_TEXT_LENGTH:
            return f"{value[:40]}..."
    return value


def _is_secret(name: str) -> bool:
    return any(word in name.lower() for word in ("password", "plaintext", "importtoken"))


def _lower_first_letter(name: str) -> str:
    return name[:1].lower() + name[1:]


def _to_lookup_event(record: Record) -> Record:
    """Convert a record to an event of LookupEvents."""
    identity = record["userIdentity"]
    return {
        "EventId": record["eventID"],
        "EventName": record["eventName"],
        "ReadOnly": str(record["readOnly"]).lower(),
        "AccessKeyId": identity.get("accessKeyId"),
        "EventTime": _event_timestamp(record),
        "EventSource": record["eventSource"],
        "Username": identity.get("userName") or _SERVICE_ROLE,
        "Resources": [{"ResourceType": kind, "ResourceName": name} for kind, name in _resources(record)],
        "CloudTrailEvent": json.dumps(record),
    }


def _event_timestamp(record: Record) -> float:
    return datetime.fromisoformat(record["eventTime"]).timestamp()


def _resources(record: Record) -> list[tuple[str, str]]:
    """Return the type and id of each resource that a record's parameters or response mention."""
    members = {**(record["requestParameters"] or {}), **(record.get("responseElements") or {})}
    strings = dict.fromkeys(_nested_strings(members))
    iam_resources = [(kind, members[name]) for name, kind in _RESOURCE_TYPES_BY_PARAMETER.items() if name in members]
    return iam_resources + [
        (kind, text)
        for text in strings
        for prefix, kind in _RESOURCE_TYPES_BY_ID_PREFIX.items()
        if text.startswith(prefix)
    ]


def _nested_strings(value: object) -> Iterator[str]:
    """Yield all strings in a nested value."""
    match value:
        case str():
            yield value
        case dict():
            for item in value.values():
                yield from _nested_strings(item)
        case list():
            for item in value:
                yield from _nested_strings(item)


def _matches_lookup(record: Record, request: Mapping[str, Any]) -> bool:
    """Return whether a record matches the period and attributes of a LookupEvents request."""
    if not request.get("StartTime", 0.0) <= _event_timestamp(record) <= request.get("EndTime", float("inf")):
        return False
    return all(
        _has_attribute(record, attribute["AttributeKey"], attribute["AttributeValue"])
        for attribute in request.get("LookupAttributes", ())
    )


def _has_attribute(record: Record, key: str, value: str) -> bool:
    if key in ("EventName", "EventSource", "ReadOnly"):
        return str(record[_lower_first_letter(key)]).lower() == value.lower()
    event = _to_lookup_event(record)
    if key in ("ResourceName", "ResourceType"):
        return any(resource[key] == value for resource in event["Resources"])
    return bool(event.get(key) == value)
