"""Conditions are evaluated as the IAM user guide describes its operators, missing keys and variables."""

import pytest

from hsmctl.posture.rules.iam_access import Access, access
from hsmctl.posture.rules.iam_conditions import is_condition_met
from hsmctl.posture.rules.identity import IamCondition, Principal, statements_of

REQUEST = {"name": "Ann", "number": "10", "ip": "203.0.113.7", "time": "2026-01-01T00:00:00Z", "lacking": None}


@pytest.mark.parametrize(
    ("operator", "key", "values", "found"),
    [
        ("StringEquals", "NAME", "Bob Ann", True),
        ("StringEquals", "name", "ann", False),
        ("StringEqualsIgnoreCase", "name", "ann", True),
        ("StringNotEquals", "name", "Bob Ann", False),
        ("StringLike", "name", "A?n*", True),
        ("StringLike", "name", "[A]n*", False),
        ("StringEquals", "name", "${name}", True),
        ("StringEquals", "name", "${lacking}", False),
        ("StringEquals", "name", "${lacking,'Ann'}", True),
        ("StringEquals", "name", "${other}", None),
        ("NumericLessThan", "number", "9", False),
        ("NumericLessThan", "number", "nine", None),
        ("DateGreaterThan", "time", "2025-12-31", True),
        ("IpAddress", "ip", "203.0.113.0/24", True),
        ("NotIpAddress", "ip", "2001:db8::/32", True),
        ("NumericGreaterThan", "lacking", "3600", False),
        ("NumericLessThanIfExists", "lacking", "3600", True),
        ("StringNotEquals", "lacking", "x", True),
        ("ForAllValues:StringEquals", "lacking", "x", True),
        ("ForAnyValue:StringNotEquals", "lacking", "x", False),
        ("Null", "lacking", "true", True),
        ("Null", "name", "true", False),
        ("StringEquals", "other", "x", None),
        ("BinaryEquals", "name", "QW5u", None),
    ],
)
def test_a_condition_is_met_not_met_or_unknown(operator, key, values, found) -> None:
    assert is_condition_met(IamCondition(operator, key, tuple(values.split())), REQUEST, wanted=True) is found


@pytest.mark.parametrize(
    ("more", "found"),
    [
        ({}, Access.YES),
        ({"Action": "s3:*"}, Access.NO),
        ({"Resource": "arn:aws:s3:::*"}, Access.NO),
        ({"Resource": "arn:aws:cloudhsm:*:1:cluster/cluster-a"}, Access.YES),
        ({"Condition": {"Bool": {"aws:MultiFactorAuthPresent": True}}}, Access.CONDITIONAL),
        ({"Condition": {"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}}, Access.YES),
    ],
)
def test_a_snapshot_says_whether_an_action_needs_a_condition(more, found) -> None:
    statements = statements_of({"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*", **more}})
    assert access(Principal(name="role/ops", statements=statements), "cloudhsm:DeleteCluster") is found
