"""A problem is folded under its cause only if that is at least as severe."""

from dataclasses import replace

import pytest

from hsmctl.status.rules.causes import link_consequences
from hsmctl.status.rules.problem import PathFault, Problem, StatusSeverity, StatusTopic

BLOCKED = Problem(
    topic=StatusTopic.HSM,
    severity=StatusSeverity.WARNING,
    brief="blocked",
    says="app1 is blocked",
    about="app1",
    client="app1",
    path=PathFault(cut_off_hsms=("hsm-a",), blocked_by="acl-1"),
)


@pytest.mark.parametrize(
    ("severity", "follows_from"), [(StatusSeverity.WARNING, BLOCKED.identity), (StatusSeverity.CRITICAL, None)]
)
def test_a_severe_problem_is_not_folded_under_a_milder_one(severity, follows_from):
    other = replace(BLOCKED, severity=severity, says="app2 is blocked", about="app2", client="app2")
    _, judged = link_consequences([BLOCKED, other], facts=None)
    assert judged.follows_from == follows_from
