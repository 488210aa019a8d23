"""Check JSON 1.1 requests and answers against botocore's description of a service, with AWS's error messages.

The description is read directly, because importing botocore's loader takes a fifth of a second.
"""

from __future__ import annotations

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

from hsmctl.lab.aws.protocol import Answer, AwsError, Call

Members = Mapping[str, Any]
"""The members of a request or answer, by name."""

_DATA = Path(botocore.__file__).parent / "data"

_TYPES: Mapping[str, type | tuple[type, ...]] = {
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
    """Requests and answers of one service."""

    def __init__(self, service: str, version: str, invalid: str) -> None:
        """Use the description of `service` in API `version`; `invalid` is the code of its validation errors."""
        self._path = _DATA / service / version / "service-2.json.gz"
        self._invalid = invalid

    def operation(self, call: Call) -> str:
        """The operation that a request names."""
        prefix, _, name = call.headers.get("x-amz-target", "").partition(".")
        if prefix != self._document["metadata"]["targetPrefix"] or name not in self._document["operations"]:
            raise AwsError("UnknownOperationException", f"Unknown operation {name or '(none)'}")
        return name

    def request(self, operation: str, body: bytes) -> Members:
        """Parse and check the input of an operation; members that are null are left out."""
        shape = self._document["operations"][operation]["input"]["shape"]
        try:
            given = json.loads(body or b"{}")
        except ValueError as error:
            raise AwsError("SerializationException", "The request is not JSON") from error
        wrong = list(self._violations(shape, given, ""))
        if wrong:
            plural = "s" if len(wrong) > 1 else ""
            text = f"{len(wrong)} validation error{plural} detected: {'; '.join(wrong)}"
            raise AwsError(self._invalid, text)
        return {name: value for name, value in given.items() if value is not None}

    def answer(self, operation: str, result: Members) -> Answer:
        """Write the output of an operation without members that are None; raises KeyError for unknown members."""
        shape = self._document["operations"][operation]["output"]["shape"]
        return Answer(body=json.dumps(self._output(shape, result)).encode(), content_type="application/x-amz-json-1.1")

    def typed(self, operation: str, result: Members) -> Any:  # noqa: ANN401 - any value
        """The output of an operation with times and bytes as such, not as JSON has them."""
        output = self._document["operations"][operation].get("output")
        if output:
            return self._typed(output["shape"], result)
        return {}

    @cached_property
    def _document(self) -> dict[str, Any]:
        with gzip.open(self._path) as stream:
            document: dict[str, Any] = json.load(stream)
        return document

    def _violations(self, name: str, value: object, path: str) -> Iterator[str]:
        """Check a value; yields AWS's message for each error."""
        shape = self._document["shapes"][name]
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
            place = f"{path}.{_camel(name)}".removeprefix(".")
            if value.get(name) is not None:
                yield from self._violations(member["shape"], value[name], place)
            elif name in shape.get("required", ()):
                yield f"Value null at '{place}' failed to satisfy constraint: Member must not be null"

    def _output(self, name: str, value: Any) -> Any:  # noqa: ANN401 - JSON
        """A value in the format of its shape."""
        shape = self._document["shapes"][name]
        if shape["type"] == "structure":
            members = shape["members"]
            return {key: self._output(members[key]["shape"], item) for key, item in value.items() if item is not None}
        if shape["type"] == "list":
            return [self._output(shape["member"]["shape"], item) for item in value]
        return value

    def _typed(self, name: str, value: Any) -> Any:  # noqa: ANN401 - any value
        shape = self._document["shapes"][name]
        match shape["type"]:
            case "structure":
                members = shape["members"]
                return {key: self._typed(members[key]["shape"], item) for key, item in value.items() if key in members}
            case "list":
                return [self._typed(shape["member"]["shape"], item) for item in value]
            case "map":
                return {key: self._typed(shape["value"]["shape"], item) for key, item in value.items()}
            case "timestamp":
                return datetime.fromtimestamp(value, UTC)
            case "blob":
                return b64decode(value)
        return value


def standard_regions() -> frozenset[str]:
    """The regions of AWS's standard partition, from botocore."""
    partitions = json.loads((_DATA / "partitions.json").read_text())["partitions"]
    return frozenset(region for partition in partitions if partition["id"] == "aws" for region in partition["regions"])


def _check_type(shape: Members, value: object) -> None:
    """Check the JSON type of a value."""
    wanted = shape["type"]
    if not isinstance(value, _TYPES[wanted]) or (isinstance(value, bool) and wanted != "boolean"):
        raise AwsError("SerializationException", f"{type(value).__name__} can not be converted to {wanted}")


def _size_violations(shape: Members, value: Mapping[str, object] | list[object], path: str) -> Iterator[str]:
    """Check the number of items."""
    shown = f"[{', '.join(map(str, value))}]"
    yield from _bound_violations(shape, len(value), "length", shown, path)


def _string_violations(shape: Members, value: str, path: str) -> Iterator[str]:
    """Check length, enumeration and pattern of a string."""
    failed = f"Value '{value}' at '{path}' failed to satisfy constraint: Member must satisfy"
    yield from _bound_violations(shape, len(value), "length", value, path)
    if "enum" in shape and value not in shape["enum"]:
        yield f"{failed} enum value set: [{', '.join(shape['enum'])}]"
    if "pattern" in shape and not _pattern(shape["pattern"]).fullmatch(value):
        yield f"{failed} regular expression pattern: {shape['pattern']}"


def _bound_violations(shape: Members, measure: int, noun: str, shown: object, path: str) -> Iterator[str]:
    """Check the limits of a length or value."""
    failed = f"Value '{shown}' at '{path}' failed to satisfy constraint: Member must have {noun}"
    if measure < shape.get("min", measure):
        yield f"{failed} greater than or equal to {shape['min']}"
    if measure > shape.get("max", measure):
        yield f"{failed} less than or equal to {shape['max']}"


@cache
def _pattern(java: str) -> re.Pattern[str]:
    """A pattern of the description; Unicode classes that Python lacks are replaced."""
    return re.compile(java.replace(r"\p{L}", r"\w").replace(r"\p{N}", r"\w").replace(r"\p{Z}", r"\s"))


def _camel(name: str) -> str:
    """The name of a member as in AWS's messages: `clusterId`."""
    return name[:1].lower() + name[1:]
