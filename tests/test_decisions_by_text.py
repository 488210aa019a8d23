"""Tests that no code looks for a literal in a field that holds text for people, which anybody may reword.

`why` is no such field, because it also carries the output of other programs.
"""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
TEXT_FIELD = re.compile(r"\.(says|sentence|title|headline|brief|summary|hint|fix|caution|what|error)(\.lower\(\))?$")
STORED_TEXT_FIELD = re.compile(r"\.error(\.lower\(\))?$")
"""A named constant is no safer than a literal here: the journal keeps the text that the constant had."""
SEARCHES = {"startswith", "endswith", "search", "match", "fullmatch", "findall"}
NAMES_OF_EVENTS = {"event.what", "cause.what"}
"""These are opcodes of the HSM and actions of AWS."""
STORED_BY_EARLIER_RELEASES = {
    "hsmctl/cluster/backups.py: plan.title",
    "hsmctl/cluster/rules/offline_ca.py: plan.title",
    "hsmctl/key/rules/copy_rules.py: plan.preconditions[0].what",
    "hsmctl/sync/rules/evidence/stored_findings.py: step.title",
}
"""These texts can no longer change, and nothing else was stored."""


def operands_of(node):
    match node:
        case ast.Compare(ops=[ast.Is() | ast.IsNot()]):  # compares objects, not texts
            return []
        case ast.Compare():
            return [node.left, *node.comparators]
        case ast.Call(func=ast.Attribute(attr=method)) if method in SEARCHES:
            return [node.func.value, *node.args]
        case ast.Match():
            return [node.subject, *(case.pattern for case in node.cases)]
    return []


def is_literal(node):
    if isinstance(node, ast.Tuple | ast.List | ast.Set | ast.MatchValue | ast.MatchOr):
        return any(map(is_literal, ast.iter_child_nodes(node)))
    return isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value != ""


def is_named_constant(node):
    if isinstance(node, ast.Tuple | ast.List | ast.Set):
        return any(map(is_named_constant, node.elts))
    return isinstance(node, ast.Name) and node.id.isupper()


def searched_texts(source):
    texts = set()
    for operands in map(operands_of, ast.walk(ast.parse(source))):
        if any(map(is_literal, operands)):
            texts.update(filter(TEXT_FIELD.search, map(ast.unparse, operands)))
        elif any(map(is_named_constant, operands)):
            texts.update(filter(STORED_TEXT_FIELD.search, map(ast.unparse, operands)))
    return texts - NAMES_OF_EVENTS


def test_no_code_decides_by_a_text_for_people():
    files = [*ROOT.glob("hsmctl/**/*.py"), *ROOT.glob("screens/**/*.py")]
    places = {f"{file.relative_to(ROOT)}: {text}" for file in files for text in searched_texts(file.read_text())}
    assert places == STORED_BY_EARLIER_RELEASES


@pytest.mark.parametrize(
    "source",
    [
        "finding.brief == 'unresolved'",
        "finding.what in ('port', OTHER)",
        "'--timeout' not in error.hint.lower()",
        "fixes[1].says.startswith('Or ')",
        "'refused' in record.error",
        "record.error.startswith((REFUSED, _OTHER))",
        "re.search('expired', problem.says)",
        "match step.title:\n case 'Wait' | 'Check': pass",
    ],
)
def test_each_form_of_such_a_decision_is_found(source):
    assert searched_texts(source)
