"""A secret or a parameter is one place, whether its name or its ARN is written."""

import pytest

from hsmctl.password.same_place import SecretLocation, is_same_place

HOME = SecretLocation("us-east-1", "111122223333")
SECRET = "secretsmanager:arn:aws:secretsmanager:us-east-1:111122223333:secret:"
PARAMETER = "ssm:arn:aws:ssm:us-east-1:111122223333:parameter"


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("secretsmanager:app", f"{SECRET}app-a1B2c3", True),
        ("secretsmanager:app#password", f"{SECRET}app", True),
        ("ssm:/hsm/app", f"{PARAMETER}/hsm/app", True),
        ("ssm:app", f"{PARAMETER}/app", True),
        ("secretsmanager:app", "secretsmanager:app-orders", False),
        (f"{SECRET}app-legacy", f"{SECRET}app-orders", False),
        ("secretsmanager:app#orders", f"{SECRET}app#staging", False),
        ("secretsmanager:app", "ssm:app", False),
        ("secretsmanager:app", "file:app", False),
        ("secretsmanager:app", f"{SECRET}app".replace("east", "west"), False),
        ("secretsmanager:app", f"{SECRET}app".replace("1111", "4444"), False),
    ],
)
def test_two_spellings(first, second, is_same):
    assert is_same_place(first, HOME, second, HOME) is is_same
    assert is_same_place(second, HOME, first, HOME) is is_same
