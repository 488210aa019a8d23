"""The single HTTP endpoint of the lab, served by the lab's daemon.

AWS requests need a known access key id. They are passed to the router, and errors are written in AWS's format. Paths
below `/_hsmctl/` are "control calls", with which the lab's own commands talk to the daemon: `health` is open to all,
and the others need the control token.
"""

import hmac
import json
import logging
import os
import socket
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from werkzeug.serving import BaseWSGIServer, WSGIRequestHandler, make_server

from hsmctl.base.errors import HsmctlError
from hsmctl.lab.aws.cbor_protocol import CborProtocol, speaks_cbor
from hsmctl.lab.aws.protocol import (
    AwsError,
    AwsRequest,
    AwsResponse,
    error_answer,
    missing_signature_error,
    parse_signed_call,
    unknown_access_key_error,
)
from hsmctl.lab.aws.router import Router

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication, WSGIEnvironment

CONTROL = "/_hsmctl/"
"""The path prefix of control calls."""

CONTROL_HEADER = "X-Hsmctl-Token"
"""The header with the control token."""

type ControlCall = Callable[[Mapping[str, Any]], Mapping[str, Any]]
"""Handles a control call: takes and returns a JSON object; an HsmctlError is sent to the caller."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayCredentials:
    """The credentials for AWS requests and control calls."""

    access_key_id: str
    """The lab's own access key id; keys created in the emulated IAM are accepted too."""
    control_token: str


class Gateway:
    """The WSGI application for the emulated services and the control calls.

    `GET /_hsmctl/health` answers `{"pid": ...}`. `POST /_hsmctl/NAME` with the header X-Hsmctl-Token and a JSON object
    calls the handler NAME: its answer comes with status 200, an HsmctlError as
    `{"error": {"what", "why", "hint", "exit_code"}}` with status 409.
    """

    def __init__(self, router: Router, credentials: GatewayCredentials, control: Mapping[str, ControlCall]) -> None:
        self._router = router
        self._credentials = credentials
        self.last_call = time.monotonic()
        """Monotonic time of the last request."""
        self._control_handlers = control
        self._cbor = CborProtocol()

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Answer an HTTP request (PEP 3333)."""
        self.last_call = time.monotonic()
        headers = _request_headers(environ)
        body = environ["wsgi.input"].read(int(headers.get("content-length") or 0))
        path = environ["PATH_INFO"]
        if path.startswith(CONTROL):
            answer = self._answer_control(path.removeprefix(CONTROL), headers, body)
        else:
            query = environ.get("QUERY_STRING", "")
            call = parse_signed_call(headers, body, method=environ["REQUEST_METHOD"], path=path, query=query)
            answer = self._answer_in_its_protocol(call, headers)
        status = HTTPStatus(answer.status)
        start_response(
            f"{status.value} {status.phrase}",
            [
                ("Content-Type", answer.content_type),
                ("Content-Length", str(len(answer.body))),
                ("x-amzn-RequestId", str(uuid.uuid4())),
                *answer.headers.items(),
            ],
        )
        return [answer.body]

    def _answer_in_its_protocol(self, call: AwsRequest | None, headers: Mapping[str, str]) -> AwsResponse:
        """Answer an AWS request in its own protocol: JSON 1.1, CBOR or XML. An unsigned `call` is None."""
        if not speaks_cbor(headers):
            if call:
                return self._answer_aws(call)
            return error_answer(missing_signature_error(headers), headers)
        if call is None:
            return self._cbor.answer(error_answer(missing_signature_error(headers), headers))
        try:
            json_call = self._cbor.request(call)
        except AwsError as error:
            return self._cbor.answer(error_answer(error, headers))
        return self._cbor.answer(self._answer_aws(json_call), json_call)

    def _answer_aws(self, call: AwsRequest) -> AwsResponse:
        """Check the access key and route an AWS request. An AwsError is turned into an error answer."""
        try:
            if not _credentials_match(call.access_key_id, self._credentials.access_key_id) and not self._router.issued(
                call
            ):
                raise unknown_access_key_error(call)
            return self._router.answer(call)
        except AwsError as error:
            _log.info("%s refused: %s", call.service, error)
            return error_answer(error, call.headers, call.service)

    def _answer_control(self, name: str, headers: Mapping[str, str], body: bytes) -> AwsResponse:
        """Answer a control call."""
        if name == "health":
            return _json_answer({"pid": os.getpid()})
        if not _credentials_match(headers.get(CONTROL_HEADER.lower(), ""), self._credentials.control_token):
            return _json_answer({"error": {"what": "control call refused", "why": "wrong control token"}}, 403)
        if name not in self._control_handlers:
            return _json_answer({"error": {"what": f"no control call {name}"}}, 404)
        try:
            return _json_answer(self._control_handlers[name](json.loads(body or b"{}")))
        except HsmctlError as error:
            error_fields = {"what": error.what, "why": error.why, "hint": error.hint, "exit_code": int(error.exit_code)}
            return _json_answer({"error": error_fields}, 409)


def serve(app: WSGIApplication, host: str, port: int = 0) -> BaseWSGIServer:
    """Create a server that already listens; `port` is its actual port, and `serve_forever()` runs until `shutdown()`.

    Raises:
        OSError: the address cannot be bound.
    """
    with socket.create_server((host, port)) as listener:
        return make_server(host, port, app, threaded=True, request_handler=_LoggingRequestHandler, fd=listener.fileno())


class _LoggingRequestHandler(WSGIRequestHandler):
    """Writes requests to the log instead of standard error."""

    protocol_version = "HTTP/1.1"

    def log(self, type: str, message: str, *args: object) -> None:
        _log.log(logging.ERROR if type == "error" else logging.DEBUG, message, *args)


def _request_headers(environ: WSGIEnvironment) -> dict[str, str]:
    """Return the request's headers, by lower-case name."""
    http_headers = {
        key[5:].replace("_", "-").lower(): value for key, value in environ.items() if key.startswith("HTTP_")
    }
    return http_headers | {
        "content-type": environ.get("CONTENT_TYPE", ""),
        "content-length": environ.get("CONTENT_LENGTH", ""),
    }


def _credentials_match(presented: str, expected: str) -> bool:
    """Compare two credentials in constant time."""
    return hmac.compare_digest(presented.encode(), expected.encode())


def _json_answer(answer: Mapping[str, Any], status: int = 200) -> AwsResponse:
    """Return the HTTP answer to a control call."""
    return AwsResponse(body=json.dumps(answer).encode(), content_type="application/json", status=status)
