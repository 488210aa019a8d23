"""Translates AWS's protocol smithy-rpc-v2-cbor, which Go clients and Terraform use, to JSON 1.1 and back.

A CBOR request names its service and operation in the path, and has its input as CBOR in the body (smithy.io, "Smithy
RPC v2 CBOR protocol"). The lab's HTTP endpoint translates it before routing and translates the answer back, so every
emulated service that speaks JSON 1.1 speaks this protocol too.
"""

import json
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from io import BytesIO

import cbor2

from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.protocol import AwsError, AwsRequest, AwsResponse

_PROTOCOL_HEADER = {"smithy-protocol": "rpc-v2-cbor"}
"""The header that marks a request or an answer as CBOR."""
_PATH = re.compile(r"/service/([^/]+)/operation/([^/]+)")
_MODELS = {
    "cloudhsm": ("cloudhsmv2", "2017-04-28"),
    "directconnect": ("directconnect", "2012-10-25"),
    "monitoring": ("cloudwatch", "2010-08-01"),
}
"""The name and API version of botocore's model for each service with this protocol, by SigV4 signing name."""


def speaks_cbor(headers: Mapping[str, str]) -> bool:
    """Return whether a request with these headers uses the CBOR protocol."""
    return _PROTOCOL_HEADER.items() <= headers.items()


class CborProtocol:
    """Translates requests from CBOR to JSON 1.1, and their answers back."""

    def __init__(self) -> None:
        self._models: dict[str, JsonModel] = {}

    def request(self, call: AwsRequest) -> AwsRequest:
        """Translate a CBOR request to JSON 1.1; raise AwsError if its path or body is invalid."""
        path_match = _PATH.fullmatch(call.path)
        if path_match is None:
            raise AwsError("UnknownOperationException", f"No operation has the path {call.path}", 404)
        try:
            body = _cbor_to_json(call.body) if call.body else b"{}"
        except (cbor2.CBORDecodeError, TypeError, ValueError) as error:
            raise AwsError("SerializationException", "The request is not CBOR") from error
        other_headers = {
            name: value for name, value in call.headers.items() if name not in (*_PROTOCOL_HEADER, "accept")
        }
        headers = {
            **other_headers,
            "content-type": "application/x-amz-json-1.1",
            "x-amz-target": ".".join(path_match.groups()),
        }
        return replace(call, headers={**headers, "content-length": str(len(body))}, body=body, path="/")

    def answer(self, answer: AwsResponse, call: AwsRequest | None = None) -> AwsResponse:
        """Translate a JSON 1.1 answer to CBOR.

        Args:
            call: The translated request. Its operation tells which members are timestamps or bytes. None if the request
                was refused before it was translated.
        """
        result = json.loads(answer.body or b"{}")
        if answer.status >= 400:
            result = {"__type": result.get("__type", ""), "message": result.get("Message", result.get("message", ""))}
        elif call and call.service in _MODELS:
            result = self._model(call.service).to_native_types(call.operation, result)
        headers = {**answer.headers, **_PROTOCOL_HEADER}
        body = cbor2.dumps(result, datetime_as_timestamp=True)
        return replace(answer, body=body, content_type="application/cbor", headers=headers)

    def _model(self, service: str) -> JsonModel:
        if service not in self._models:
            self._models[service] = JsonModel(*_MODELS[service], "")
        return self._models[service]


def _cbor_to_json(body: bytes) -> bytes:
    """Convert a body that is exactly one CBOR value to JSON."""
    stream = BytesIO(body)
    value = cbor2.load(stream)
    if stream.read(1):
        raise ValueError("more than one value")
    return json.dumps(value, default=_json_value).encode()


def _json_value(value: object) -> str | float | None:
    """Return the JSON 1.1 form of a CBOR value that JSON has no type for."""
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, datetime):
        return value.timestamp()
    if value is cbor2.undefined:
        return None
    raise TypeError("not a value of a request")
