"""Corrections to moto.

For a few operations moto's answer is wrong or too slow. The router calls the handlers of this file instead; each
answers by itself, or adjusts the request to moto or moto's answer.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from hsmctl.lab.aws.protocol import AwsRequest, AwsResponse, AwsService
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.aws.sts import Sts


def moto_override_handlers(account_id: str, access_key_id: str, moto: AwsService) -> Mapping[tuple[str, str], Gap]:
    """Return the handlers by service and operation. `access_key_id` is the lab's own access key."""
    sts = Sts(account_id)

    def get_caller_identity(call: AwsRequest) -> AwsResponse:
        # moto does not know the lab's own access key, and the answer must not wait for moto's start.
        if call.access_key_id == access_key_id:
            return sts.answer(call)
        return moto.answer(call)

    return {
        ("sts", "GetCallerIdentity"): get_caller_identity,
        ("iam", "GetAccountSummary"): lambda call: _with_root_mfa(moto.answer(call)),
        ("iam", "GetCredentialReport"): lambda call: _with_current_time(moto.answer(call)),
        ("monitoring", "ListMetrics"): lambda call: _remove_duplicate_metrics(moto.answer(call)),
        ("secretsmanager", "PutSecretValue"): lambda call: _put_keeping_labels(call, moto),
        ("ssm", "PutParameter"): lambda call: moto.answer(_with_default_key(call)),
    }


def caller_arn(account_id: str, access_key_id: str, moto: AwsService, call: AwsRequest) -> str:
    """Return the ARN of a request's caller: the lab's default user, or an identity created in moto's IAM."""
    if call.access_key_id == access_key_id:
        return f"arn:aws:iam::{account_id}:user/lab"
    authorization = call.headers.get("authorization", "").replace(f"/{call.service}/aws4_request", "/sts/aws4_request")
    headers = {
        "authorization": authorization,
        "content-type": "application/x-www-form-urlencoded",
        "host": "sts.amazonaws.com",
    }
    identity_call = replace(call, service="sts", headers=headers, body=b"Action=GetCallerIdentity&Version=2011-06-15")
    arn_match = re.search(rb"<Arn>([^<]+)</Arn>", moto.answer(identity_call).body)
    if arn_match:
        return arn_match[1].decode()
    return f"access key {call.access_key_id}"


def _with_default_key(call: AwsRequest) -> AwsRequest:
    """Name the key aws/ssm in a PutParameter request for a SecureString that has no `KeyId`.

    AWS uses that key also when it overwrites a parameter, whereas moto would keep the earlier key.
    """
    request = _parse_json_request(call)
    if request.get("Type") != "SecureString" or request.get("KeyId"):
        return call
    return _derive_call(call, "PutParameter", {**request, "KeyId": "alias/aws/ssm"})


def _put_keeping_labels(call: AwsRequest, moto: AwsService) -> AwsResponse:
    """Run PutSecretValue, then restore the staging labels that moto wrongly removed.

    AWS moves only the labels that the request names. moto also takes all others off the version that was current.
    """
    request = _parse_json_request(call)
    secret = {"SecretId": request.get("SecretId", "")}
    description_before = moto.answer(_derive_call(call, "DescribeSecret", secret))
    answer = moto.answer(call)
    moved_labels = request.get("VersionStages") or ["AWSCURRENT"]
    if description_before.status != 200 or answer.status != 200 or "AWSCURRENT" not in moved_labels:
        return answer
    for version, labels in json.loads(description_before.body).get("VersionIdsToStages", {}).items():
        if "AWSCURRENT" in labels:
            for label in sorted(set(labels) - {"AWSPREVIOUS", *moved_labels}):
                update = {**secret, "VersionStage": label, "MoveToVersionId": version}
                moto.answer(_derive_call(call, "UpdateSecretVersionStage", update))
    return answer


def _parse_json_request(call: AwsRequest) -> dict[str, Any]:
    """Return the members of a JSON request; empty if it is malformed, which moto will report."""
    try:
        request = json.loads(call.body)
    except ValueError:
        return {}
    return request if isinstance(request, dict) else {}


def _derive_call(call: AwsRequest, operation: str, request: Mapping[str, object]) -> AwsRequest:
    """Return another JSON request from the same caller to the same service."""
    body = json.dumps(request).encode()
    target = f"{call.headers['x-amz-target'].rpartition('.')[0]}.{operation}"
    return replace(call, body=body, headers={**call.headers, "x-amz-target": target, "content-length": str(len(body))})


def _with_root_mfa(answer: AwsResponse) -> AwsResponse:
    """Make GetAccountSummary report MFA for the root user, which cannot be enabled through moto."""
    disabled_xml, enabled_xml = (b"<key>AccountMFAEnabled</key><value>%d</value>" % value for value in (0, 1))
    return replace(answer, body=re.sub(rb">\s+<", b"><", answer.body).replace(disabled_xml, enabled_xml))


def _with_current_time(answer: AwsResponse) -> AwsResponse:
    """Date the credential report now. moto generates it for each request, but dates it 2015."""
    now = f"<GeneratedTime>{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}".encode()
    return replace(answer, body=re.sub(rb"<GeneratedTime>[^<]*", now, answer.body))


def _remove_duplicate_metrics(answer: AwsResponse) -> AwsResponse:
    """Remove duplicates from ListMetrics: moto lists a metric with two dimensions once for each value."""
    if answer.status != 200 or not answer.body.startswith(b"{"):  # moto's content type is "text"
        return answer
    listing = json.loads(answer.body)
    unique_metrics = {json.dumps(metric, sort_keys=True): metric for metric in listing.get("Metrics", [])}
    return replace(answer, body=json.dumps({**listing, "Metrics": list(unique_metrics.values())}).encode())
