"""Every command that a rule prints is one that a slow test runs in a lab."""

import ast
from pathlib import Path

from support.posture.weaknesses import IN_OWN_TESTS, UNMADE, WEAKNESSES, commands

import hsmctl.posture
from hsmctl.key.rules.lint_rules import RULES
from hsmctl.posture.rules.judge import EVERY_RULE

RUN = {
    *(name for each in WEAKNESSES.values() for name in each.commands),
    *(name for line in UNMADE.values() for name in commands(line)),
    *(name for names in IN_OWN_TESTS.values() for name in names.split(", ")),
}
MENTIONED = {"help posture", "help recovery", "help troubleshooting", "knows no"}
"""Words after `hsmctl` that are part of a sentence."""


def texts(path: Path) -> list[str]:
    """The commands and strings of a module, without its documentation."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    documentation = {each.value for each in nodes if isinstance(each, ast.Expr)}
    found = (each for each in nodes if isinstance(each, ast.Constant) and each not in documentation)
    calls = [node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) == "Command"]
    suggested = [f"hsmctl {call.args[0].value}" for call in calls]
    return [*suggested, *(each.value for each in found if isinstance(each.value, str))]


def test_a_slow_test_runs_every_command() -> None:
    written = [text for path in Path(hsmctl.posture.__file__).with_name("rules").glob("*.py") for text in texts(path)]
    fixes = [rule.fix for rule in (*EVERY_RULE.values(), *RULES.values())]
    assert {name for text in (*written, *fixes) for name in commands(text)} - RUN == MENTIONED


def test_every_other_rule_gives_advice_in_words() -> None:
    tested = {case.split()[0] for case in (*WEAKNESSES, *UNMADE, *IN_OWN_TESTS)}
    tested.add("CR-02")  # the lab, like AWS, creates no cluster of the type that is migrated
    others = {name: rule.fix for name, rule in EVERY_RULE.items() if name not in tested}
    assert all(fix and not commands(fix) for fix in others.values()), others
