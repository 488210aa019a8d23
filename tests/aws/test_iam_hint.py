"""A denial names the policy that allows the action."""

import pytest
from botocore.exceptions import ClientError

from hsmctl.aws.errors import IamDenial, convert_client_error, step_after
from hsmctl.base.command import commands_in
from hsmctl.base.errors import Denied, TimedOut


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


def test_the_hint_is_for_the_action_that_aws_names():
    message = "User: x is not authorized to perform: kms:GenerateDataKey on resource: y"
    error = ClientError({"Error": {"Code": "AccessDenied", "Message": message}, "ResponseMetadata": {}}, "PutObject")
    denial = convert_client_error("s3:PutObject", error, "")
    assert denial.hint.startswith("allow kms:GenerateDataKey in IAM")
    assert step_after(denial, "attach the policy") == denial.hint


def test_only_a_denial_gets_advice_about_iam():
    assert step_after(IamDenial("kms:ListKeys denied", "", "own"), "attach the policy") == "attach the policy"
    for other in (TimedOut("kms:ListKeys", "", "own"), Denied("AWS session expired", "", "own")):
        assert step_after(other, "attach the policy") == "own"
