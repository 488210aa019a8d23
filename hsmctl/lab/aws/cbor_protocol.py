"""AWS's protocol smithy-rpc-v2-cbor, which Go clients and Terraform use: translated to JSON 1.1 and back.

A request names service and operation in its path, and has its input as CBOR
(smithy.io, "Smithy RPC v2 CBOR protocol"). So every service that answers JSON 1.1 answers this protocol, too.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from io import BytesIO

import cbor2

from hsmctl.lab.aws.json_model import JsonModel
from hsmctl.lab.aws.protocol import Answer, AwsError, Call

_PROTOCOL = {"smithy-protocol": "rpc-v2-cbor"}
"""The header of requests and answers."""
_PATH = re.compile(r"/service/([^/]+)/operation/([^/]+)")
_MODELS = {
    "cloudhsm": ("cloudhsmv2", "2017-04-28"),
    "directconnect": ("directconnect", "2012-10-25"),
    "monitoring": ("cloudwatch", "2010-08-01"),
}
"""Service and version of the models that have this protocol, by signing name."""


def speaks_cbor(headers: Mapping[str, str]) -> bool:
    """Whether a request with these headers has this protocol."""
    return _PROTOCOL.items() <= headers.items()


class CborProtocol:
    """Translates requests and answers."""

    def __init__(self) -> None:
        self._models: dict[str, JsonModel] = {}

    def request(self, call: Call) -> Call:
        """The request in JSON 1.1."""
        path = _PATH.fullmatch(call.path)
        if path is None:
            raise AwsError("UnknownOperationException", f"No operation has the path {call.path}", 404)
        try:
            body = _json(call.body) if call.body else b"{}"
        except (cbor2.CBORDecodeError, TypeError, ValueError) as error:
            raise AwsError("SerializationException", "The request is not CBOR") from error
        kept = {name: value for name, value in call.headers.items() if name not in (*_PROTOCOL, "accept")}
        headers = {**kept, "content-type": "application/x-amz-json-1.1", "x-amz-target": ".".join(path.groups())}
        return replace(call, headers={**headers, "content-length": str(len(body))}, body=body, path="/")

    def answer(self, answer: Answer, call: Call | None = None) -> Answer:
        """An answer in JSON 1.1 as CBOR; `call` is the request in JSON 1.1, which says how to read it."""
        result = json.loads(answer.body or b"{}")
        if answer.status >= 400:
            result = {"__type": result.get("__type", ""), "message": result.get("Message", result.get("message", ""))}
        elif call and call.service in _MODELS:
            result = self._model(call.service).typed(call.operation, result)
        headers = {**answer.headers, **_PROTOCOL}
        body = cbor2.dumps(result, datetime_as_timestamp=True)
        return replace(answer, body=body, content_type="application/cbor", headers=headers)

    def _model(self, service: str) -> JsonModel:
        if service not in self._models:
            self._models[service] = JsonModel(*_MODELS[service], "")
        return self._models[service]


def _json(body: bytes) -> bytes:
    """The one CBOR value of a body as JSON."""
    stream = BytesIO(body)
    value = cbor2.load(stream)
    if stream.read(1):
        raise ValueError("more than one value")
    return json.dumps(value, default=_json_value).encode()


def _json_value(value: object) -> str | float | None:
    """A value that only CBOR has, as JSON 1.1 writes it."""
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, datetime):
        return value.timestamp()
    if value is cbor2.undefined:
        return None
    raise TypeError("not a value of a request")
