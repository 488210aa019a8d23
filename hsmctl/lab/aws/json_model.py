"""Validates requests and writes answers in AWS's JSON 1.1 protocol, for the services that the lab emulates.

The rules come from botocore's service model, in which a "shape" describes a type and its constraints. Violations are
reported in AWS's own words. The model file is read directly, because importing botocore's loader takes a fifth of a
second.
"""

import gzip
import json
import re
from base64 import b64decode
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from functools import cache, cached_property
from pathlib import Path
from typing import Any

import botocore

from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse

type Members = Mapping[str, Any]
"""The members of a request or answer, by name."""

_BOTOCORE_DATA = Path(botocore.__file__).parent / "data"

_PYTHON_TYPES: Mapping[str, type | tuple[type, ...]] = {
    "structure": dict,
    "map": dict,
    "list": list,
    "string": str,
    "blob": str,
    "boolean": bool,
    "integer": int,
    "long": int,
    "timestamp": (int, float),
}


class JsonModel:
    """The service model of one AWS service, loaded on first use."""

    def __init__(self, service: str, version: str, validation_error_code: str) -> None:
        """Use botocore's model of `service` in API `version`. Invalid requests get `validation_error_code`."""
        self._path = _BOTOCORE_DATA / service / version / "service-2.json.gz"
        self._validation_error_code = validation_error_code

    def operation(self, call: AwsRequest) -> str:
        """Return the operation that a request names; raise AwsError if the service does not have it."""
        prefix, _, name = call.headers.get("x-amz-target", "").partition(".")
        if prefix != self._service_model["metadata"]["targetPrefix"] or name not in self._service_model["operations"]:
            raise AwsError("UnknownOperationException", f"Unknown operation {name or '(none)'}")
        return name

    def request(self, operation: str, body: bytes) -> Members:
        """Parse and check the input of an operation; members that are null are left out."""
        shape_name = self._service_model["operations"][operation]["input"]["shape"]
        try:
            members = json.loads(body or b"{}")
        except ValueError as error:
            raise AwsError("SerializationException", "The request is not JSON") from error
        violations = list(self._violations(shape_name, members, ""))
        if violations:
            plural = "s" if len(violations) > 1 else ""
            text = f"{len(violations)} validation error{plural} detected: {'; '.join(violations)}"
            raise AwsError(self._validation_error_code, text)
        return {name: value for name, value in members.items() if value is not None}

    def answer(self, operation: str, result: Members) -> AwsResponse:
        """Write the output of an operation without members that are None; raises KeyError for unknown members."""
        shape = self._service_model["operations"][operation]["output"]["shape"]
        return AwsResponse(
            body=json.dumps(self._drop_none_members(shape, result)).encode(), content_type="application/x-amz-json-1.1"
        )

    def to_native_types(self, operation: str, result: Members) -> Any:  # noqa: ANN401 - any value
        """Convert the timestamps and base64 blobs in an operation's JSON output to datetimes and bytes."""
        output = self._service_model["operations"][operation].get("output")
        if output:
            return self._convert_value(output["shape"], result)
        return {}

    @cached_property
    def _service_model(self) -> dict[str, Any]:
        with gzip.open(self._path) as stream:
            document: dict[str, Any] = json.load(stream)
        return document

    def _violations(self, shape_name: str, value: object, path: str) -> Iterator[str]:
        """Yield AWS's message for each constraint that a value violates. `path` locates the value."""
        shape = self._service_model["shapes"][shape_name]
        _check_type(shape, value)
        match value:
            case dict() if shape["type"] == "structure":
                yield from self._member_violations(shape, value, path)
            case dict():
                yield from _size_violations(shape, value, path)
                for key, item in value.items():
                    yield from self._violations(shape["key"]["shape"], key, f"{path}.key")
                    yield from self._violations(shape["value"]["shape"], item, f"{path}.{key}")
            case list():
                yield from _size_violations(shape, value, path)
                for number, item in enumerate(value, 1):
                    yield from self._violations(shape["member"]["shape"], item, f"{path}.{number}.member")
            case str() if shape["type"] == "blob":
                yield from _bound_violations(shape, len(value.rstrip("=")) * 3 // 4, "length", "bytes", path)
            case str():
                yield from _string_violations(shape, value, path)
            case int():
                yield from _bound_violations(shape, value, "value", value, path)

    def _member_violations(self, shape: Members, value: Members, path: str) -> Iterator[str]:
        """Check the members of a structure; like AWS, ignore unknown ones."""
        for name, member in shape["members"].items():
            member_path = f"{path}.{_lower_first_letter(name)}".removeprefix(".")
            if value.get(name) is not None:
                yield from self._violations(member["shape"], value[name], member_path)
            elif name in shape.get("required", ()):
                yield f"Value null at '{member_path}' failed to satisfy constraint: Member must not be null"

    def _drop_none_members(self, shape_name: str, value: Any) -> Any:  # noqa: ANN401 - JSON
        """Return a value without its None members; raise KeyError for a member that the shape lacks."""
        shape = self._service_model["shapes"][shape_name]
        if shape["type"] == "structure":
            members = shape["members"]
            return {
                key: self._drop_none_members(members[key]["shape"], item)
                for key, item in value.items()
                if item is not None
            }
        if shape["type"] == "list":
            return [self._drop_none_members(shape["member"]["shape"], item) for item in value]
        return value

    def _convert_value(self, shape_name: str, value: Any) -> Any:  # noqa: ANN401 - any value
        shape = self._service_model["shapes"][shape_name]
        match shape["type"]:
            case "structure":
                members = shape["members"]
                return {
                    key: self._convert_value(members[key]["shape"], item)
                    for key, item in value.items()
                    if key in members
                }
            case "list":
                return [self._convert_value(shape["member"]["shape"], item) for item in value]
            case "map":
                return {key: self._convert_value(shape["value"]["shape"], item) for key, item in value.items()}
            case "timestamp":
                return datetime.fromtimestamp(value, UTC)
            case "blob":
                return b64decode(value)
        return value


def standard_regions() -> frozenset[str]:
    """Return the regions of AWS's standard partition, from botocore."""
    partitions = json.loads((_BOTOCORE_DATA / "partitions.json").read_text())["partitions"]
    return frozenset(region for partition in partitions if partition["id"] == "aws" for region in partition["regions"])


def _check_type(shape: Members, value: object) -> None:
    """Check the JSON type of a value."""
    expected_type = shape["type"]
    if not isinstance(value, _PYTHON_TYPES[expected_type]) or (isinstance(value, bool) and expected_type != "boolean"):
        raise AwsError("SerializationException", f"{type(value).__name__} can not be converted to {expected_type}")


def _size_violations(shape: Members, value: Mapping[str, object] | list[object], path: str) -> Iterator[str]:
    """Check the number of items."""
    displayed_value = f"[{', '.join(map(str, value))}]"
    yield from _bound_violations(shape, len(value), "length", displayed_value, path)


def _string_violations(shape: Members, value: str, path: str) -> Iterator[str]:
    """Check length, enumeration and pattern of a string."""
    message_start = f"Value '{value}' at '{path}' failed to satisfy constraint: Member must satisfy"
    yield from _bound_violations(shape, len(value), "length", value, path)
    if "enum" in shape and value not in shape["enum"]:
        yield f"{message_start} enum value set: [{', '.join(shape['enum'])}]"
    if "pattern" in shape and not _compile_java_pattern(shape["pattern"]).fullmatch(value):
        yield f"{message_start} regular expression pattern: {shape['pattern']}"


def _bound_violations(shape: Members, measure: int, noun: str, displayed_value: object, path: str) -> Iterator[str]:
    """Yield a message if `measure` is outside the shape's limits. `noun` is "length" or "value"."""
    message_start = f"Value '{displayed_value}' at '{path}' failed to satisfy constraint: Member must have {noun}"
    if measure < shape.get("min", measure):
        yield f"{message_start} greater than or equal to {shape['min']}"
    if measure > shape.get("max", measure):
        yield f"{message_start} less than or equal to {shape['max']}"


@cache
def _compile_java_pattern(java_pattern: str) -> re.Pattern[str]:
    """Compile a regular expression of the model, replacing the Unicode classes that Python lacks."""
    return re.compile(java_pattern.replace(r"\p{L}", r"\w").replace(r"\p{N}", r"\w").replace(r"\p{Z}", r"\s"))


def _lower_first_letter(name: str) -> str:
    """Return a member's name as AWS's messages spell it: `clusterId` for `ClusterId`."""
    return name[:1].lower() + name[1:]
