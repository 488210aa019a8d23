"""Every action that the source requests is in a policy that `iam policy` can print."""

import re
from dataclasses import replace
from pathlib import Path

from support.world import lab_context

import hsmctl
from hsmctl.aws.iam_policy import (
    PUBLISH_METRICS,
    PolicyRole,
    PolicyScope,
    account_statements,
    policy,
    state_statements,
)
from hsmctl.base.secret import aws_source
from hsmctl.base.state_url import state_url
from hsmctl.password.iam_statements import password_statements

NEEDS_NO_PERMISSION = {"sts:GetCallerIdentity"}


def test_every_request_is_allowed_by_a_policy():
    context = replace(lab_context(), passwords={"a": aws_source("ssm:/a"), "b": aws_source("secretsmanager:b")})
    scope, widest = PolicyScope(), PolicyRole.PROVISIONER
    statements = [
        *(statement for role in PolicyRole for statement in policy(role, scope)),
        *password_statements(widest, scope, context),
        *state_statements(widest, scope, state_url("s3://ops", "state"), "*"),
        *account_statements(widest, ["a role"]),
        PUBLISH_METRICS,
    ]
    source = "".join(path.read_text() for path in Path(hsmctl.__file__).parent.rglob("*.py"))
    requested = set(re.findall(r'aws_errors\("([a-z0-9]+:\w+)"', source))
    assert "cloudhsm:DescribeClusters" in requested
    assert requested - {action for statement in statements for action in statement.actions} == NEEDS_NO_PERMISSION
