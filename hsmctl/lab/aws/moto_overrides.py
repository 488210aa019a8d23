"""Operations that the lab answers itself, because moto's answer is wrong or too slow."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime

from hsmctl.lab.aws.protocol import Answer, AwsService, Call
from hsmctl.lab.aws.router import Gap
from hsmctl.lab.aws.sts import Sts


def gaps(account_id: str, access_key_id: str, rest: AwsService) -> Mapping[tuple[str, str], Gap]:
    """Their handlers by service and operation; `rest` answers for other access keys."""
    identity = Sts(account_id)

    def caller(call: Call) -> Answer:
        # moto does not know the lab's own access key, and the answer must not wait for moto's start.
        return identity.answer(call) if call.access_key_id == access_key_id else rest.answer(call)

    return {
        ("sts", "GetCallerIdentity"): caller,
        ("iam", "GetAccountSummary"): lambda call: _with_root_mfa(rest.answer(call)),
        ("iam", "GetCredentialReport"): lambda call: _written_now(rest.answer(call)),
        ("monitoring", "ListMetrics"): lambda call: _each_metric_once(rest.answer(call)),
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
    return found[1].decode() if found else f"access key {call.access_key_id}"


def _with_default_key(call: Call) -> Call:
    """PutParameter without KeyId encrypts with aws/ssm, also when it overwrites; moto would keep the earlier key."""
    try:
        request = json.loads(call.body)
    except ValueError:
        return call
    if not isinstance(request, dict) or request.get("Type") != "SecureString" or request.get("KeyId"):
        return call
    body = json.dumps({**request, "KeyId": "alias/aws/ssm"}).encode()
    return replace(call, body=body, headers={**call.headers, "content-length": str(len(body))})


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
