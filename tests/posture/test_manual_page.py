"""The manual's table of rules is the one that the code declares."""

from pathlib import Path

import hsmctl
from hsmctl.posture.rules.judge import EVERY_RULE

PAGE = (Path(hsmctl.__file__).parent / "manual" / "posture.md").read_text()


def test_every_rule_stands_in_the_manual_as_declared() -> None:
    for rule in EVERY_RULE.values():
        row = f"| {rule.rule_id} | {rule.severity} | {rule.says} | {rule.basis} |"
        assert row in PAGE, "run scripts/manual"
