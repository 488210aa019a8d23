"""Recognizes HTTP responses that do not come from AWS, such as the page of a proxy or of a captive portal.

botocore parses many of them into an empty result, which would look like an account without resources. `session.py`
therefore registers `refuse_foreign` on every client.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from hsmctl.base.errors import Unreachable

if TYPE_CHECKING:
    from botocore.awsrequest import AWSResponse
    from botocore.model import OperationModel

PROXY_DENIALS = (401, 403, 407)
"""The HTTP statuses with which a proxy forbids a request. Its other failures may pass."""
_HTML = (b"<!doctype html", b"<html")
_REQUEST_IDS = ("x-amzn-requestid", "x-amz-request-id")


def not_from_aws(action: str, status: int | None = None) -> Unreachable:
    """Return the error for a response that is not AWS's. It omits the body, which can hold secrets."""
    why = "the answer is not a valid AWS response" + (f" (HTTP {status})" if status else "")
    hint = "check the proxy (HTTPS_PROXY, NO_PROXY) and the endpoint URL"
    return Unreachable(action, why, hint).as_outage(when=status not in PROXY_DENIALS)


def refuse_foreign(http_response: AWSResponse, parsed: Mapping[str, Any], model: OperationModel, **_: object) -> None:
    """Handle botocore's event `after-call`: raise Unreachable unless the response can be AWS's."""
    received = http_response.raw is not None  # not so if another handler of botocore has answered
    if received and model.http.get("method") != "HEAD" and _is_foreign(http_response, parsed, model):
        raise not_from_aws(iam_action(model), http_response.status_code)


def iam_action(model: OperationModel) -> str:
    """Return the name of an operation in IAM, such as `cloudwatch:GetMetricData`."""
    service = model.service_model.signing_name.replace("monitoring", "cloudwatch")
    return f"{service}:{model.name}"


def _is_foreign(response: AWSResponse, parsed: Mapping[str, Any], model: OperationModel) -> bool:
    """Return whether a response lacks the signs of one from AWS.

    An error needs one of AWS's error codes, or a request id beside a bare status. A download needs a request id or an
    ETag. Any other response must not be HTML, and needs a request id or an expected member; if the operation returns no
    members, an empty body is enough.
    """
    has_id = any(name in response.headers for name in _REQUEST_IDS)
    if response.status_code >= 300:
        code = str(parsed.get("Error", {}).get("Code") or "")
        return not code or (code.isdecimal() and not has_id)  # botocore puts the status there if it finds no code
    if model.has_streaming_output:
        return not has_id and "etag" not in response.headers
    body = response.content.strip()
    if body[:20].lower().startswith(_HTML):
        return True
    if has_id:
        return False
    members = getattr(model.output_shape, "members", {})
    if members:
        return parsed.keys().isdisjoint(members)
    return body not in (b"", b"{}")
