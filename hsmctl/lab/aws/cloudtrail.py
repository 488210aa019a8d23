"""CloudTrail's event history: all requests that change something, successful or refused, in one file.

CloudHSM's reads are events too; the newest of them are kept until the lab stops.

Formats follow the CloudTrail API (LookupEvents) and the user guide (record contents). Actions of CloudHSM itself, such
as creating the network interface of a new HSM, are recorded under its service role. Secrets are not recorded.
"""

from __future__ import annotations

import json
import os
import threading
import uuid
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.moto_journal import changes
from hsmctl.lab.aws.protocol import Answer, AwsError, Call

Record = dict[str, Any]
"""One event in the format of CloudTrail's log files."""

_ROLE = "AWSServiceRoleForCloudHSM"
_HIDDEN = "HIDDEN_DUE_TO_SECURITY_REASONS"
_LONGEST = 200
_PAGE = 50
_KEPT_READS = 5000
_TYPES: Mapping[str, str] = {
    "cluster-": "AWS::CloudHSM::Cluster",
    "hsm-": "AWS::CloudHSM::Hsm",
    "backup-": "AWS::CloudHSM::Backup",
    "eni-": "AWS::EC2::NetworkInterface",
    "sg-": "AWS::EC2::SecurityGroup",
    "subnet-": "AWS::EC2::Subnet",
    "cks-": "AWS::KMS::CustomKeyStore",
}
_NAMED: Mapping[str, str] = {"roleName": "AWS::IAM::Role", "userName": "AWS::IAM::User"}


class EventHistory:
    """The event history of one lab; `who` gives the ARN of a request's caller."""

    def __init__(self, path: Path, account_id: str, who: Callable[[Call], str], clock: Callable[[], float]) -> None:
        self._path = path
        self._account_id = account_id
        self._who = who
        self._clock = clock
        self._lock = threading.Lock()
        self._reads: deque[Record] = deque(maxlen=_KEPT_READS)
        self._model = JsonModel("cloudtrail", "2013-11-01", "InvalidParameterCombinationException")

    def add(self, call: Call, outcome: Answer | AwsError) -> None:
        """Record a request and its result."""
        if call.service == "cloudhsm" and not changes(call):
            refused = _answered(call, outcome) if isinstance(outcome, AwsError) else {}
            self._reads.append({**self._record(call), "readOnly": True, "responseElements": None, **refused})
        if not changes(call) or call.service == "sts":
            return
        if call.service == "s3" and "/" in call.path.strip("/"):
            return  # requests for objects are data events, which the event history does not have
        answered = _answered(call, outcome)
        record = {**self._record(call), **answered}
        follow = [] if "errorCode" in record else list(self._service_events(record))
        with self._lock:
            self._append([record, *follow])

    def lookup(self, call: Call) -> Answer:
        """Answer LookupEvents: newest first, in pages of at most 50."""
        asked = self._model.request("LookupEvents", call.body)
        if len(asked.get("LookupAttributes", ())) > 1:
            raise AwsError("InvalidLookupAttributesException", "Only one lookup attribute can be given.")
        newest_first = sorted([*self._reads.copy(), *self._records()], key=lambda record: record["eventTime"])[::-1]
        found = [record for record in newest_first if record["awsRegion"] == call.region and _matches(record, asked)]
        first = int(asked.get("NextToken", "0"))
        size = int(asked.get("MaxResults", _PAGE))
        page = [_event(record) for record in found[first : first + size]]
        more = str(first + size) if first + size < len(found) else None
        return self._model.answer("LookupEvents", {"Events": page, "NextToken": more})

    def _record(self, call: Call) -> Record:
        """The part of the record that describes the request."""
        arn = self._who(call)
        name = arn.rpartition("/")[2] or arn
        identity = {"type": "IAMUser", "arn": arn, "accountId": self._account_id, "userName": name}
        return self._new_record(call.region, call.service, call.operation) | {
            "userIdentity": {**identity, "accessKeyId": call.access_key_id},
            "sourceIPAddress": "127.0.0.1",
            "userAgent": call.headers.get("user-agent", "")[:_LONGEST],
            "requestParameters": _parameters(call),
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
        """The EC2 actions of CloudHSM that follow a request: creating or deleting the HSM's network interface."""
        if record["eventSource"] != "cloudhsm.amazonaws.com":
            return
        hsm = (record.get("responseElements") or {}).get("hsm") or {}
        match record["eventName"]:
            case "CreateHsm" if hsm.get("eniId"):
                asked = {"subnetId": hsm.get("subnetId"), "description": f"CloudHSM {hsm.get('clusterId')}"}
                answer = {"networkInterface": {"networkInterfaceId": hsm["eniId"], "subnetId": hsm.get("subnetId")}}
                yield self._service_event(record, "CreateNetworkInterface", asked, answer)
            case "DeleteHsm":
                hsm_id = record["responseElements"].get("hsmId") or record["requestParameters"].get("hsmId")
                if eni_id := self._interface(str(hsm_id)):
                    yield self._service_event(record, "DeleteNetworkInterface", {"networkInterfaceId": eni_id}, None)

    def _service_event(self, record: Record, operation: str, asked: Record, answer: Record | None) -> Record:
        role = f"arn:aws:sts::{self._account_id}:assumed-role/{_ROLE}/CloudHSM"
        by = {"type": "AssumedRole", "arn": role, "accountId": self._account_id, "invokedBy": "cloudhsm.amazonaws.com"}
        return self._new_record(record["awsRegion"], "ec2", operation) | {
            "userIdentity": by,
            "sourceIPAddress": "cloudhsm.amazonaws.com",
            "userAgent": "cloudhsm.amazonaws.com",
            "requestParameters": asked,
            "responseElements": answer,
        }

    def _interface(self, hsm_id: str) -> str | None:
        """The network interface of an HSM, from its CreateHsm event."""
        for record in self._records():
            hsm = (record.get("responseElements") or {}).get("hsm") or {}
            if hsm.get("hsmId") == hsm_id and record["eventName"] == "CreateHsm":
                return str(hsm.get("eniId") or "") or None
        return None

    def _records(self) -> list[Record]:
        """All records; an incomplete last line, left by a killed lab, is ignored."""
        if not self._path.exists():
            return []
        lines = self._path.read_bytes().split(b"\n")
        return [json.loads(line) for line in lines[:-1]]

    def _append(self, records: list[Record]) -> None:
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


def _answered(call: Call, outcome: Answer | AwsError) -> Record:
    """The result of a request in CloudTrail's format."""
    if isinstance(outcome, AwsError):
        return {"errorCode": outcome.code, "errorMessage": outcome.message, "responseElements": None}
    if outcome.status >= 400:
        return {"errorCode": f"HTTP {outcome.status}", "errorMessage": "", "responseElements": None}
    if call.service not in ("cloudhsm", "kms"):
        return {"responseElements": None}
    return {"responseElements": _redacted(json.loads(outcome.body or b"{}")) or None}


def _parameters(call: Call) -> Record:
    """The parameters, shortened and without secrets; empty for services whose requests may have credentials."""
    if call.service == "ec2":
        form = parse_qsl(call.body.decode(errors="replace"))
        return {_camel(name): value[:_LONGEST] for name, value in form if name not in ("Action", "Version")}
    if call.service == "iam":
        form = parse_qsl(call.body.decode(errors="replace"))
        return {_camel(name): value for name, value in form if _camel(name) in _NAMED}
    if call.service not in ("cloudhsm", "kms"):
        return {}
    try:
        given = json.loads(call.body or b"{}")
    except ValueError:
        return {}
    small = _redacted(given)
    return small if isinstance(small, dict) else {}


def _redacted(value: object) -> Any:  # noqa: ANN401 - JSON
    """The value with CloudTrail's member names, hidden passwords and shortened texts."""
    match value:
        case dict():
            return {_camel(name): _HIDDEN if _is_secret(name) else _redacted(item) for name, item in value.items()}
        case list():
            return [_redacted(item) for item in value]
        case str() if len(value) > _LONGEST:
            return f"{value[:40]}..."
    return value


def _is_secret(name: str) -> bool:
    return any(word in name.lower() for word in ("password", "plaintext", "importtoken"))


def _camel(name: str) -> str:
    return name[:1].lower() + name[1:]


def _event(record: Record) -> Record:
    """A record in the format of LookupEvents."""
    identity = record["userIdentity"]
    return {
        "EventId": record["eventID"],
        "EventName": record["eventName"],
        "ReadOnly": str(record["readOnly"]).lower(),
        "AccessKeyId": identity.get("accessKeyId"),
        "EventTime": _seconds(record),
        "EventSource": record["eventSource"],
        "Username": identity.get("userName") or _ROLE,
        "Resources": [{"ResourceType": kind, "ResourceName": name} for kind, name in _resources(record)],
        "CloudTrailEvent": json.dumps(record),
    }


def _seconds(record: Record) -> float:
    return datetime.fromisoformat(record["eventTime"]).timestamp()


def _resources(record: Record) -> list[tuple[str, str]]:
    """The types and ids of the resources in a record."""
    told = {**(record["requestParameters"] or {}), **(record.get("responseElements") or {})}
    texts = dict.fromkeys(_texts(told))
    named = [(kind, told[name]) for name, kind in _NAMED.items() if name in told]
    return named + [(kind, text) for text in texts for prefix, kind in _TYPES.items() if text.startswith(prefix)]


def _texts(value: object) -> Iterator[str]:
    """All strings in a nested value."""
    match value:
        case str():
            yield value
        case dict():
            for item in value.values():
                yield from _texts(item)
        case list():
            for item in value:
                yield from _texts(item)


def _matches(record: Record, asked: Mapping[str, Any]) -> bool:
    """Whether a record matches the requested time and attributes."""
    if not asked.get("StartTime", 0.0) <= _seconds(record) <= asked.get("EndTime", float("inf")):
        return False
    return all(
        _has_attribute(record, each["AttributeKey"], each["AttributeValue"])
        for each in asked.get("LookupAttributes", ())
    )


def _has_attribute(record: Record, key: str, value: str) -> bool:
    if key in ("EventName", "EventSource", "ReadOnly"):
        return str(record[_camel(key)]).lower() == value.lower()
    event = _event(record)
    if key in ("ResourceName", "ResourceType"):
        return any(resource[key] == value for resource in event["Resources"])
    return bool(event.get(key) == value)
