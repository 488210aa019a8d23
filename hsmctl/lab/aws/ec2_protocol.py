"""EC2's query protocol: requests are forms, answers are XML; names come from botocore's description of EC2."""

from __future__ import annotations

import gzip
import json
import re
import uuid
from collections.abc import Iterator, Mapping
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl
from xml.sax.saxutils import escape

import botocore

from hsmctl.lab.aws.describe import DescribeRequest, member_paths
from hsmctl.lab.aws.protocol import Answer, AwsError

_VERSION = "2016-11-15"
NAMESPACE = f"http://ec2.amazonaws.com/doc/{_VERSION}/"
_MODEL = Path(botocore.__file__).parent / "data" / "ec2" / _VERSION / "service-2.json.gz"
_FILTER_NAME = re.compile(r"Filter\.(\d+)\.Name")
_FILTER_VALUE = re.compile(r"Filter\.(\d+)\.Value\.\d+")
_LISTED_ID = re.compile(r"(\w+Id)\.\d+")

Form = Mapping[str, str]


def parse_form(body: bytes) -> Form:
    """Parse the parameters of a request."""
    return dict(parse_qsl(body.decode(errors="replace"), keep_blank_values=True))


def parse_request(given: Form) -> DescribeRequest:
    """The selection in the parameters of a describe request."""
    names = {}
    filters = dict[str, list[str]]()
    ids = dict[str, list[str]]()
    for key, value in given.items():
        if match := _FILTER_NAME.fullmatch(key):
            names[match[1]] = value
            filters[value] = []
    for key, value in given.items():
        if (match := _FILTER_VALUE.fullmatch(key)) and match[1] in names:
            filters[names[match[1]]].append(value)
        elif match := _LISTED_ID.fullmatch(key):
            ids.setdefault(match[1], []).append(value)
    single = {key: value for key, value in given.items() if "." not in key}
    return DescribeRequest(parameters=single, ids=ids, filters=filters)


class Ec2Model:
    """EC2's answers as botocore describes them."""

    def check_filters(self, operation: str, row: tuple[str, ...], asked: DescribeRequest) -> None:
        """Check that every filter names a member of the rows, which are at the path `row` in the answer."""
        for name in asked.filters:
            known = any(self._has(self._output(operation), (*row, *path)) for path in member_paths(name))
            if not known and not name.startswith("tag"):
                raise AwsError("InvalidParameterValue", f"The filter '{name}' is invalid")

    def answer(self, operation: str, result: Mapping[str, Any]) -> Answer:
        """Write an answer as XML; raises KeyError for a member that the description lacks."""
        body = "".join(self._members(self._output(operation), result))
        head = f'<?xml version="1.0" encoding="UTF-8"?>\n<{operation}Response xmlns="{NAMESPACE}">'
        text = f"{head}<requestId>{uuid.uuid4()}</requestId>{body}</{operation}Response>"
        return Answer(body=text.encode(), content_type="text/xml")

    @cached_property
    def _document(self) -> Mapping[str, Any]:
        with gzip.open(_MODEL) as stream:
            document: dict[str, Any] = json.load(stream)
        return document

    def _output(self, operation: str) -> Mapping[str, Any]:
        output = self._document["operations"][operation].get("output")
        if output is None:
            return {"type": "structure", "members": {}}
        return self._shape(output)

    def _shape(self, member: Mapping[str, Any]) -> Mapping[str, Any]:
        shape: Mapping[str, Any] = self._document["shapes"][member["shape"]]
        return shape

    def _has(self, shape: Mapping[str, Any], path: tuple[str, ...]) -> bool:
        """Whether a path of members exists; lists on the path are followed to their items."""
        if shape["type"] == "list":
            return self._has(self._shape(shape["member"]), path)
        if not path:
            return True
        member = shape.get("members", {}).get(path[0])
        return member is not None and self._has(self._shape(member), path[1:])

    def _members(self, shape: Mapping[str, Any], value: Mapping[str, Any]) -> Iterator[str]:
        for name, item in value.items():
            member = shape["members"][name]
            tag = member.get("locationName", name)
            yield f"<{tag}>{self._content(self._shape(member), item)}</{tag}>"

    def _content(self, shape: Mapping[str, Any], value: Any) -> str:  # noqa: ANN401 - JSON
        match shape["type"]:
            case "structure":
                return "".join(self._members(shape, value))
            case "list":
                inner = self._shape(shape["member"])
                return "".join(f"<item>{self._content(inner, item)}</item>" for item in value)
            case "boolean":
                return "true" if value else "false"
            case _:
                return escape(str(value))
