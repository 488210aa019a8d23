"""The requests, answers and errors that all of the lab's emulated AWS services work with.

The lab's HTTP endpoint parses a request into an `AwsRequest`, and a service returns an `AwsResponse` or raises
`AwsError`. The service and region of a request come from its SigV4 credential scope. Signatures are not verified: a
known access key id is enough.
"""

import json
import re
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from html import escape
from typing import Protocol
from urllib.parse import parse_qs

_SCOPE = re.compile(r"AWS4-HMAC-SHA256 Credential=([^/,\s]+)/\d{8}/([^/,\s]+)/([^/,\s]+)/aws4_request")
"""Access key id, region and signing name in an Authorization header (IAM user guide, SigV4 request elements)."""

_REST_XML = frozenset({"s3", "route53", "cloudfront"})
"""The signing names of the services whose errors must be XML although their requests are not forms."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsRequest:
    """One signed AWS request."""

    access_key_id: str
    region: str
    service: str
    """The signing name, such as `cloudhsm`, `sts` or `ec2`."""
    headers: Mapping[str, str]
    """The HTTP headers, by lower-case name."""
    body: bytes
    method: str = "POST"
    path: str = "/"
    query: str = ""

    @property
    def operation(self) -> str:
        """The name of the operation; for REST services, method and path."""
        if target := self.headers.get("x-amz-target"):
            return target.rpartition(".")[2]
        if _is_query(self.headers):
            return parse_qs(self.body.decode(errors="replace")).get("Action", ["(none)"])[0]
        return f"{self.method} {self.path}"


@dataclass(frozen=True, slots=True, kw_only=True)
class AwsResponse:
    """The HTTP response to a request."""

    body: bytes
    content_type: str
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)


class AwsService(Protocol):
    """An emulated AWS service."""

    def answer(self, call: AwsRequest) -> AwsResponse:
        """Answer a request.

        Raises:
            AwsError: the request is refused.
        """
        ...


class AwsError(Exception):
    """An AWS error: code, message and HTTP status."""

    def __init__(self, code: str, message: str, status: int = 400) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message
        self.status = status


def not_implemented(what: str) -> AwsError:
    """Return the error for something that the lab does not emulate. AWS clients do not retry its status 501."""
    return AwsError("NotImplementedInLab", f"{what} is not emulated by the hsmctl lab.", 501)


def parse_signed_call(
    headers: Mapping[str, str], body: bytes, *, method: str = "POST", path: str = "/", query: str = ""
) -> AwsRequest | None:
    """Parse a request; return None if its Authorization header has no SigV4 signature."""
    scope = _SCOPE.match(headers.get("authorization", ""))
    if scope is None:
        return None
    access_key_id, region, service = scope.groups()
    return AwsRequest(
        access_key_id=access_key_id,
        region=region,
        service=service,
        headers=headers,
        body=body,
        method=method,
        path=path,
        query=query,
    )


def missing_signature_error(headers: Mapping[str, str]) -> AwsError:
    """Return the error for a request without a signature. Its code depends on the protocol."""
    suffix = "" if _is_query(headers) else "Exception"
    return AwsError(f"MissingAuthenticationToken{suffix}", "Missing Authentication Token", 403)


def unknown_access_key_error(call: AwsRequest) -> AwsError:
    """Return the error for an unknown access key. Its code depends on the service."""
    message = "The security token included in the request is invalid."
    if call.service == "ec2":
        return AwsError("AuthFailure", "AWS was not able to validate the provided access credentials", 401)
    if _is_query(call.headers):
        return AwsError("InvalidClientTokenId", message, 403)
    return AwsError("UnrecognizedClientException", message, 400)


def error_answer(error: AwsError, headers: Mapping[str, str], service: str = "") -> AwsResponse:
    """Write an error as XML or JSON, whichever the request's protocol and service use."""
    if _is_query(headers) or service in _REST_XML:
        text = _error_xml(error, service)
        content_type = "text/xml"
    else:
        text = json.dumps({"__type": error.code, "Message": error.message})
        content_type = "application/x-amz-json-1.1"
    return AwsResponse(
        body=text.encode(),
        content_type=content_type,
        status=error.status,
        headers={"x-amzn-ErrorType": error.code},
    )


def _is_query(headers: Mapping[str, str]) -> bool:
    """Return whether a request uses the query protocol: a form that is answered with XML."""
    return headers.get("content-type", "").startswith("application/x-www-form-urlencoded")


def _error_xml(error: AwsError, service: str) -> str:
    """Write an error as XML. EC2 has its own format."""
    body = f"<Code>{escape(error.code)}</Code><Message>{escape(error.message)}</Message>"
    if service == "ec2":
        return f"<Response><Errors><Error>{body}</Error></Errors><RequestID>{uuid.uuid4()}</RequestID></Response>"
    kind = "Sender" if error.status < 500 else "Receiver"
    request_id = f"<RequestId>{uuid.uuid4()}</RequestId>"
    return f"<ErrorResponse><Error><Type>{kind}</Type>{body}</Error>{request_id}</ErrorResponse>"
