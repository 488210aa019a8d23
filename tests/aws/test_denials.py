"""A denial gets the advice that can end it."""

import pytest
from botocore.exceptions import ClientError

from hsmctl.aws.errors import IamDenial, aws_errors


def denial(action, reason):
    message = f"User: ann is not authorized to perform: {action} {reason}"
    answer = {"Error": {"Code": "AccessDeniedException", "Message": message}, "ResponseMetadata": {}}
    with pytest.raises(IamDenial) as caught, aws_errors(action):
        raise ClientError(answer, action)
    return caught.value


@pytest.mark.parametrize(
    ("reason", "named", "advised"),
    [
        ("with an explicit deny in an identity-based policy", "Deny statement", "a sign-in with MFA"),
        ("with an explicit deny", "Deny statement", "no Allow overrides a Deny"),
        ("because no session policy allows the action", "session policy", "or add the action to it"),
        ("with an explicit deny in a session policy", "session policy", "or remove the Deny from it"),
        ("with an explicit deny in a permissions boundary", "permissions boundary", "remove the Deny from"),
        ("with an explicit deny in a VPC endpoint policy", "VPC endpoint policy", "remove the Deny from"),
        ("with an explicit deny in a resource-based policy", "resource-based policy", "ask the owner"),
    ],
)
def test_no_policy_is_advised_where_none_can_help(reason, named, advised):
    error = denial("cloudhsm:DescribeClusters", reason)
    assert error.what == f"cloudhsm:DescribeClusters denied by a {named}"
    assert advised in error.hint
    assert "iam policy" not in error.hint


@pytest.mark.parametrize(("action", "is_named"), [("cloudhsm:DeleteBackup", True), ("cloudhsm:CreateHsm", False)])
def test_our_own_condition_is_named_for_the_actions_that_it_denies(action, is_named):
    hint = denial(action, "with an explicit deny in an identity-based policy").hint
    assert ("OwnNetworkOnly" in hint and "--from" in hint) is is_named


def test_a_missing_permission_gets_the_policy():
    hint = denial("cloudhsm:CreateHsm", "because no identity-based policy allows the action").hint
    assert hint.endswith("hsmctl iam policy scaler")
