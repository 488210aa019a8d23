"""Operations that the lab answers itself, because moto's answer is wrong or too slow."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from hsmctl.lab.aws.protocol import Answer, AwsService, Call
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.aws.sts import Sts


def gaps(account_id: str, access_key_id: str, rest: AwsService) -> Mapping[tuple[str, str], Gap]:
    """Their handlers by service and operation; `rest` answers for other access keys."""
    identity = Sts(account_id)

    def caller(call: Call) -> Answer:
        # moto does not know the lab's own access key, and the answer must not wait for moto's start.
        if call.access_key_id == access_key_id:
            return identity.answer(call)
        return rest.answer(call)

    return {
        ("sts", "GetCallerIdentity"): caller,
        ("iam", "GetAccountSummary"): lambda call: _with_root_mfa(rest.answer(call)),
        ("iam", "GetCredentialReport"): lambda call: _written_now(rest.answer(call)),
        ("monitoring", "ListMetrics"): lambda call: _each_metric_once(rest.answer(call)),
        ("secretsmanager", "PutSecretValue"): lambda call: _put_keeping_labels(call, rest),
        ("ssm", "PutParameter"): lambda call: rest.answer(_with_default_key(call)),
    }


def caller_arn(account_id: str, access_key_id: str, rest: AwsService, call: Call) -> str:
    """The ARN of the caller: the lab's default user, or a user created in moto's IAM."""
    if call.access_key_id == access_key_id:
        return f"arn:aws:iam::{account_id}:user/lab"
    scope = call.headers.get("authorization", "").replace(f"/{call.service}/aws4_request", "/sts/aws4_request")
    headers = {"authorization": scope, "content-type": "application/x-www-form-urlencoded", "host": "sts.amazonaws.com"}
    asked = replace(call, service="sts", headers=headers, body=b"Action=GetCallerIdentity&Version=2011-06-15")
    found = re.search(rb"<Arn>([^<]+)</Arn>", rest.answer(asked).body)
    if found:
        return found[1].decode()
    return f"access key {call.access_key_id}"


def _with_default_key(call: Call) -> Call:
    """PutParameter without KeyId encrypts with aws/ssm, also when it overwrites; moto would keep the earlier key."""
    request = _request(call)
    if request.get("Type") != "SecureString" or request.get("KeyId"):
        return call
    return _other_request(call, "PutParameter", {**request, "KeyId": "alias/aws/ssm"})


def _put_keeping_labels(call: Call, rest: AwsService) -> Answer:
    """PutSecretValue moves only the labels that it names; moto takes all others off the version that was current."""
    request = _request(call)
    secret = {"SecretId": request.get("SecretId", "")}
    described = rest.answer(_other_request(call, "DescribeSecret", secret))
    answer = rest.answer(call)
    moved = request.get("VersionStages") or ["AWSCURRENT"]
    if described.status != 200 or answer.status != 200 or "AWSCURRENT" not in moved:
        return answer
    for version, labels in json.loads(described.body).get("VersionIdsToStages", {}).items():
        if "AWSCURRENT" in labels:
            for label in sorted(set(labels) - {"AWSPREVIOUS", *moved}):
                update = {**secret, "VersionStage": label, "MoveToVersionId": version}
                rest.answer(_other_request(call, "UpdateSecretVersionStage", update))
    return answer


def _request(call: Call) -> dict[str, Any]:
    """The members of a JSON request; none if it is malformed, which moto reports."""
    try:
        request = json.loads(call.body)
    except ValueError:
        return {}
    return request if isinstance(request, dict) else {}


def _other_request(call: Call, operation: str, request: Mapping[str, object]) -> Call:
    """A JSON request of the same caller to the same service."""
    body = json.dumps(request).encode()
    target = f"{call.headers['x-amz-target'].rpartition('.')[0]}.{operation}"
    return replace(call, body=body, headers={**call.headers, "x-amz-target": target, "content-length": str(len(body))})


def _with_root_mfa(answer: Answer) -> Answer:
    """The account's summary with MFA for the root user, which nobody can switch on through moto."""
    off, on = (b"<key>AccountMFAEnabled</key><value>%d</value>" % value for value in (0, 1))
    return replace(answer, body=re.sub(rb">\s+<", b"><", answer.body).replace(off, on))


def _written_now(answer: Answer) -> Answer:
    """The credential report with its true time: moto writes it for each request, and dates it 2015."""
    now = f"<GeneratedTime>{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}".encode()
    return replace(answer, body=re.sub(rb"<GeneratedTime>[^<]*", now, answer.body))


def _each_metric_once(answer: Answer) -> Answer:
    """The answer to ListMetrics without duplicates: moto repeats a metric with two dimensions for each value."""
    if answer.status != 200 or not answer.body.startswith(b"{"):  # moto's content type is "text"
        return answer
    listed = json.loads(answer.body)
    once = {json.dumps(metric, sort_keys=True): metric for metric in listed.get("Metrics", [])}
    return replace(answer, body=json.dumps({**listed, "Metrics": list(once.values())}).encode())
