"""A denial names the policy that allows the action."""

import pytest
from botocore.exceptions import ClientError

from hsmctl.aws.errors import convert_client_error
from hsmctl.base.command import commands_in


@pytest.mark.parametrize(
    ("action", "roles"),
    [
        ("cloudwatch:GetMetricData", ["viewer"]),
        ("cloudwatch:DescribeAlarms", ["auditor"]),
        ("cloudhsm:DeleteHsm", ["scaler"]),
        ("kms:ConnectCustomKeyStore", ["kms"]),
        ("cloudhsm:DeleteCluster", ["drill", "break-glass"]),
        ("secretsmanager:GetSecretValue", ["POLICY"]),
    ],
)
def test_the_role_follows_from_the_action(action, roles):
    error = ClientError({"Error": {"Code": "AccessDenied"}, "ResponseMetadata": {}}, action)
    assert [command.arguments[0] for command in commands_in(convert_client_error(action, error, "").hint)] == roles
