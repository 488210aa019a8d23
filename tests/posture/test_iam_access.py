"""What policies allow, as IAM evaluates them."""

from __future__ import annotations

import pytest

from hsmctl.posture.rules.iam_access import Access, access
from hsmctl.posture.rules.identity import PolicyStatement, Principal

DELETE = "cloudhsm:DeleteCluster"


def says(*, allows: bool = True, actions: tuple[str, ...] = ("*",), **more: object) -> PolicyStatement:
    return PolicyStatement(allows=allows, actions=actions, **more)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("statements", "found"),
    [
        ((), Access.NO),
        ((says(),), Access.YES),
        ((says(actions=("cloudhsm:D*",)),), Access.YES),
        ((says(actions=("CloudHSM:deleteCLUSTER",)),), Access.YES),
        ((says(actions=("cloudhsm:Describe*",)),), Access.NO),
        ((says(actions=(), not_actions=("iam:*",)),), Access.YES),
        ((says(actions=(), not_actions=("cloudhsm:*",)),), Access.NO),
        ((says(has_condition=True, guarded=True),), Access.CONDITIONAL),
        ((says(has_condition=True),), Access.YES),
        ((says(resources=("arn:aws:cloudhsm:*",)),), Access.YES),
        ((says(has_condition=True), says()), Access.YES),
        ((says(), says(allows=False, actions=("cloudhsm:*",))), Access.NO),
        ((says(), says(allows=False, has_condition=True, guarded=True)), Access.CONDITIONAL),
        ((says(), says(allows=False, has_condition=True)), Access.YES),
        ((says(), says(allows=False, resources=("arn:aws:cloudhsm:*:*:cluster/cluster-a",))), Access.YES),
        ((says(resources=("arn:aws:s3:::*",)),), Access.NO),
        ((says(resources=("arn:aws:cloudhsm:*:1:cluster/cluster-a",)),), Access.YES),
    ],
)
def test_statements_are_evaluated_as_iam_does(statements: tuple[PolicyStatement, ...], found: Access) -> None:
    assert access(Principal(name="role/ops", statements=statements), DELETE) is found


def test_a_boundary_can_only_take_away() -> None:
    narrow = (says(actions=("s3:*",)),)
    assert access(Principal(name="role/ops", statements=(says(),), boundary=narrow), DELETE) is Access.NO
    assert access(Principal(name="role/ops", statements=(), boundary=(says(),)), DELETE) is Access.NO


def test_the_right_to_one_secret_is_no_right_to_all() -> None:
    one = says(actions=("secretsmanager:*",), resources=("arn:aws:secretsmanager:eu-central-1:1:secret:app-x",))
    app = Principal(name="role/app", statements=(one,))
    assert access(app, "secretsmanager:GetSecretValue", to_all=True) is Access.NO
    assert access(app, "secretsmanager:GetSecretValue") is Access.YES


def test_a_wildcard_for_the_name_is_a_right_to_all_secrets():
    app = Principal(name="role/app", statements=(says(resources=("arn:aws:secretsmanager:*:1:secret:*",)),))
    assert access(app, "secretsmanager:GetSecretValue", to_all=True) is Access.YES
