"""The rule of an ACL that blocks a path is read from a finding's evidence."""

import pytest

from hsmctl.net.rules.acl import denying_rule
from hsmctl.net.rules.finding import Direction, FindingCode, make_finding


@pytest.mark.parametrize(
    ("code", "reference", "number"),
    [
        (FindingCode.NACL_FWD_INGRESS_DENY, "acl-a#50", 50),
        (FindingCode.NACL_FWD_INGRESS_DENY, "acl-a#*", None),
        (FindingCode.NACL_FWD_INGRESS_DENY, "acl-b#50", None),
        (FindingCode.NACL_EPHEMERAL_PARTIAL, "acl-a#50", None),
    ],
)
def test_only_a_numbered_rule_of_this_acl_that_denies_all_ports_is_named(code, reference, number) -> None:
    finding = make_finding(code, Direction.FORWARD, "any words", evidence=("acl-a", reference), fix="aws")
    assert denying_rule(finding, "acl-a") == number
