"""Finds the refusals and the conditions of a source file, and gives each a switch.

A refusal is a `raise` that does not pass on another error, the call of a check, the `holds` of a precondition, or a
`return` or `yield` of an objection. A condition is an operand of `and` or `or`, which is left out, or else a whole
test, which becomes false.
"""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

type Kind = Literal["refusal", "condition"]

_CHECK = re.compile(r"(^|\.)_?(check|refuse|require|verify)(_\w+)?$")
_OBJECTION = re.compile(r"CopyAtRisk\(|\w*(refus|obstacle|unmet|fail)\w*\(|replace\(\w*(refus|obstacle|unmet|fail)")
_OBJECTING_FUNCTION = re.compile(r"^_?why_|_(problem|refusal|obstacle)$")
_BOARD = "__import__('hsmctl.board').board"


@dataclass(frozen=True)
class Switch:
    """One refusal or condition. Its number is its place in the list of all switches."""

    kind: Kind
    path: str
    line: int
    text: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line} {self.text[:110]}"


def add_switches(source: str, path: str, switches: list[Switch]) -> str:
    """Return the source with switches, and append those to the list."""
    tree = ast.parse(source)
    rewriter = _Rewriter(path, switches)
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef):
            rewriter.refusing_statements.update(_refusing_statements(node))
        if isinstance(node, ast.keyword) and node.arg == "holds" and ast.unparse(node.value) != "True":
            rewriter.requirements.add(node.value)
        for test in _tests(node):
            rewriter.conditions.update(_operands(test, forced=False))
    return ast.unparse(ast.fix_missing_locations(rewriter.visit(tree)))


def _refusing_statements(function: ast.FunctionDef) -> Iterator[ast.stmt]:
    handlers = [node for node in ast.walk(function) if isinstance(node, ast.ExceptHandler) and node.name]
    passing_on = {node for handler in handlers for node in ast.walk(handler)}
    for node in ast.walk(function):
        match node:
            case ast.Raise(exc=ast.expr()) if node not in passing_on:
                yield node
            case ast.Expr(ast.Call(func=called)) if _CHECK.search(ast.unparse(called)):
                yield node
            case ast.Return(ast.expr() as value) | ast.Expr(ast.Yield(ast.expr() as value)):
                if node is not function.body[-1] and _is_objection(value, function):
                    yield node


def _is_objection(value: ast.expr, function: ast.FunctionDef) -> bool:
    text = ast.unparse(value)
    if text in ("''", "None") or "holds=" in text:
        return False
    return bool(_OBJECTION.match(text) or _OBJECTING_FUNCTION.search(function.name))


def _tests(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the expressions of a node of which only the truth counts."""
    match node:
        case ast.If() | ast.IfExp() if ast.unparse(node.test) != "TYPE_CHECKING":
            yield node.test
        case ast.comprehension():
            yield from node.ifs
        case ast.keyword(arg="holds", value=ast.BoolOp()):
            yield node.value
        case ast.Assign([ast.Name(name)], ast.BoolOp()) if name.startswith(("is_", "has_", "may_")):
            yield node.value
        case ast.FunctionDef(returns=ast.Name("bool")):
            results = (inner.value for inner in ast.walk(node) if isinstance(inner, ast.Return))
            yield from (result for result in results if isinstance(result, ast.BoolOp))


def _operands(test: ast.expr, *, forced: bool) -> Iterator[tuple[ast.expr, bool]]:
    """Yield each operand of a test, with the value that leaves it out."""
    match test:
        case ast.BoolOp(operator, operands) | ast.UnaryOp(ast.Not(), ast.BoolOp(operator, operands)):
            for operand in operands:
                yield from _operands(operand, forced=isinstance(operator, ast.And))
        case _:
            yield test, forced


class _Rewriter(ast.NodeTransformer):
    """Surrounds the chosen nodes with calls of `board.py`."""

    def __init__(self, path: str, switches: list[Switch]) -> None:
        self.refusing_statements: set[ast.stmt] = set()
        self.requirements: set[ast.expr] = set()
        self.conditions: dict[ast.expr, bool] = {}
        self._path = path
        self._switches = switches

    def visit(self, node: ast.AST) -> ast.AST:
        if isinstance(node, ast.JoinedStr | ast.TemplateStr):  # a condition in there chooses only words
            return node
        if isinstance(node, ast.stmt) and node in self.refusing_statements:
            return self._switch_statement(node)
        if isinstance(node, ast.expr) and node in self.requirements:
            return self._switch_value(node, "refusal", forced=True)
        if isinstance(node, ast.expr) and node in self.conditions:
            return self._switch_value(node, "condition", forced=self.conditions[node])
        return self.generic_visit(node)

    def _switch_statement(self, node: ast.stmt) -> ast.stmt:
        number = self._add("refusal", node.lineno, ast.unparse(node))
        statement = ast.unparse(self.generic_visit(node))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call):
            source = f"if not {_BOARD}.is_off({number}):\n with {_BOARD}.checking({number}): {statement}"
        else:
            source = f"if {_BOARD}.reach({number}): {statement}"
        return ast.parse(source).body[0]

    def _switch_value(self, node: ast.expr, kind: Kind, *, forced: bool) -> ast.expr:
        number = self._add(kind, node.lineno, f"{forced} for: {ast.unparse(node)}")
        value = ast.unparse(self.generic_visit(node))
        return ast.parse(f"{_BOARD}.choose({number}, ({value}), forced={forced})", mode="eval").body

    def _add(self, kind: Kind, line: int, text: str) -> int:
        self._switches.append(Switch(kind, self._path, line, text))
        return len(self._switches) - 1
