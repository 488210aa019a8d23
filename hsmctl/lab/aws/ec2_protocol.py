"""Reads requests and writes answers in EC2's query protocol, for the lab.

A request is a URL-encoded form, and an answer is XML. The XML element names come from botocore's service model of EC2.
In that model a *shape* is the description of a type, and a *member* is a field of a structure or the item of a list,
which names its shape.
"""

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
from hsmctl.lab.aws.protocol import AwsError, AwsResponse

_VERSION = "2016-11-15"
NAMESPACE = f"http://ec2.amazonaws.com/doc/{_VERSION}/"
_MODEL = Path(botocore.__file__).parent / "data" / "ec2" / _VERSION / "service-2.json.gz"
_FILTER_NAME = re.compile(r"Filter\.(\d+)\.Name")
_FILTER_VALUE = re.compile(r"Filter\.(\d+)\.Value\.\d+")
_LISTED_ID = re.compile(r"(\w+Id)\.\d+")

type Form = Mapping[str, str]


def parse_form(body: bytes) -> Form:
    """Parse the parameters of a request."""
    return dict(parse_qsl(body.decode(errors="replace"), keep_blank_values=True))


def parse_request(form: Form) -> DescribeRequest:
    """Extract the ids, filters and single-valued parameters from the form of a describe request.

    `VpcId.1=vpc-a` gives the ids `{"VpcId": ["vpc-a"]}`. `Filter.1.Name=state` and `Filter.1.Value.1=available` give
    the filters `{"state": ["available"]}`. The names of filters are collected first, because a value may precede its
    name in the form. Every parameter without a dot, such as `MaxResults`, is single-valued.
    """
    filter_names_by_number = {}
    filters = dict[str, list[str]]()
    ids = dict[str, list[str]]()
    for key, value in form.items():
        if match := _FILTER_NAME.fullmatch(key):
            filter_names_by_number[match[1]] = value
            filters[value] = []
    for key, value in form.items():
        if (match := _FILTER_VALUE.fullmatch(key)) and match[1] in filter_names_by_number:
            filters[filter_names_by_number[match[1]]].append(value)
        elif match := _LISTED_ID.fullmatch(key):
            ids.setdefault(match[1], []).append(value)
    single_parameters = {key: value for key, value in form.items() if "." not in key}
    return DescribeRequest(parameters=single_parameters, ids=ids, filters=filters)


class Ec2Model:
    """Validates filters and writes answers according to botocore's service model of EC2."""

    def check_filters(self, operation: str, row_path: tuple[str, ...], request: DescribeRequest) -> None:
        """Raise AwsError unless each filter names a member of the objects that the operation lists.

        `member_paths` translates a filter's name into members, such as `vpc-id` into `("VpcId",)`. Filters on tags,
        such as `tag:Name` or `tag-key`, name no member and are always accepted.

        Args:
            row_path: The path of members at which the operation's answer has those objects, such as `("Reservations",
                "Instances")` for DescribeInstances.
        """
        for name in request.filters:
            is_known = any(
                self._has_path(self._output_shape(operation), (*row_path, *path)) for path in member_paths(name)
            )
            if not is_known and not name.startswith("tag"):
                raise AwsError("InvalidParameterValue", f"The filter '{name}' is invalid")

    def answer(self, operation: str, result: Mapping[str, Any]) -> AwsResponse:
        """Write an operation's result as XML. Raises KeyError for a member that the model lacks."""
        body = "".join(self._members_to_xml(self._output_shape(operation), result))
        head = f'<?xml version="1.0" encoding="UTF-8"?>\n<{operation}Response xmlns="{NAMESPACE}">'
        text = f"{head}<requestId>{uuid.uuid4()}</requestId>{body}</{operation}Response>"
        return AwsResponse(body=text.encode(), content_type="text/xml")

    @cached_property
    def _service_model(self) -> Mapping[str, Any]:
        with gzip.open(_MODEL) as stream:
            document: dict[str, Any] = json.load(stream)
        return document

    def _output_shape(self, operation: str) -> Mapping[str, Any]:
        output = self._service_model["operations"][operation].get("output")
        if output is None:
            return {"type": "structure", "members": {}}
        return self._shape_of(output)

    def _shape_of(self, member: Mapping[str, Any]) -> Mapping[str, Any]:
        shape: Mapping[str, Any] = self._service_model["shapes"][member["shape"]]
        return shape

    def _has_path(self, shape: Mapping[str, Any], path: tuple[str, ...]) -> bool:
        """Return whether a shape has this path of members. Lists on the path are followed to their items."""
        if shape["type"] == "list":
            return self._has_path(self._shape_of(shape["member"]), path)
        if not path:
            return True
        member = shape.get("members", {}).get(path[0])
        return member is not None and self._has_path(self._shape_of(member), path[1:])

    def _members_to_xml(self, shape: Mapping[str, Any], value: Mapping[str, Any]) -> Iterator[str]:
        for name, item in value.items():
            member = shape["members"][name]
            tag = member.get("locationName", name)
            yield f"<{tag}>{self._value_to_xml(self._shape_of(member), item)}</{tag}>"

    def _value_to_xml(self, shape: Mapping[str, Any], value: Any) -> str:  # noqa: ANN401 - JSON
        match shape["type"]:
            case "structure":
                return "".join(self._members_to_xml(shape, value))
            case "list":
                item_shape = self._shape_of(shape["member"])
                return "".join(f"<item>{self._value_to_xml(item_shape, item)}</item>" for item in value)
            case "boolean":
                return "true" if value else "false"
            case _:
                return escape(str(value))
