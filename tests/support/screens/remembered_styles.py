"""Textual's matching of style rules to a widget, done once for all apps of a process instead of at each change."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from textual.css.stylesheet import Stylesheet
from textual.dom import DOMNode

_FLAGS = ("_has_hover_style", "_has_focus_within", "_has_order_style", "_has_odd_or_even")
"""What Textual notes at a node about the rules that can apply to it."""
_parse = Stylesheet._parse_rules
_apply = Stylesheet.apply
_replace = Stylesheet.replace_rules
_parsed = {}
_sheets = {}
_places = {}


@dataclass
class _Place:
    """Nodes with the same types, ids and classes from the app down: only pseudo-classes make their styles differ."""

    questions: list[tuple[int, frozenset[str]]]
    """The pseudo-classes that a rule asks for, by the node's position in the path."""
    styles: dict = field(default_factory=dict)
    """Flags and rules, by the answers."""


def remember_styles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stylesheet, "_parse_rules", _parse_once)
    monkeypatch.setattr(Stylesheet, "apply", _match_once)
    monkeypatch.setattr(Stylesheet, "replace_rules", staticmethod(_replace_if_changed))


def _parse_once(sheet: Stylesheet, css: str, **options):
    name = css, frozenset(options.items()), frozenset(sheet._variables.items())
    if name not in _parsed:
        _parsed[name] = _parse(sheet, css, **options)
    return _parsed[name]


def _match_once(sheet: Stylesheet, node: DOMNode, *, animate: bool = False, cache: object = None) -> None:
    path = node.css_path_nodes
    name = _number(sheet), *[(type(each), each._id, frozenset(each._classes)) for each in path]
    if name not in _places:
        _places[name] = _Place(_questions(sheet, path))
    place = _places[name]
    answers = tuple([path[position].has_pseudo_classes(asked) for position, asked in place.questions])
    if answers not in place.styles:
        node.applied_rules = None
        _apply(sheet, node, animate=animate)
        place.styles[answers] = {flag: getattr(node, flag) for flag in _FLAGS}, node.applied_rules
        return
    flags, rules = place.styles[answers]
    vars(node).update(flags)
    if rules:
        _replace_if_changed(node, rules, animate)
    sheet._process_component_classes(node)


def _replace_if_changed(node: DOMNode, rules: dict, animate: bool = False) -> None:
    if vars(node).get("applied_rules") != rules:
        node.applied_rules = rules
        _replace(node, rules, animate)
    elif not animate:
        node.notify_style_update()


def _number(sheet: Stylesheet) -> int:
    """The same number for all sheets with the same rules."""
    rules = sheet.rules
    if vars(sheet).get("numbered_rules") is not rules:
        sheet.numbered_rules = rules
        sheet.number = _sheets.setdefault(tuple(map(id, rules)), len(_sheets))
    return sheet.number


def _questions(sheet: Stylesheet, path: list[DOMNode]) -> list[tuple[int, frozenset[str]]]:
    rules = {rule for name in path[-1]._selector_names for rule in sheet.rules_map.get(name, ()) if rule.pseudo_classes}
    questions = set()
    for selectors in (each.selectors for rule in rules for each in rule.selector_set):
        fitting = [[number for number, node in enumerate(path) if selector._check(node)] for selector in selectors]
        if all(fitting):
            fitting[-1] = [len(path) - 1]
            for selector, positions in zip(selectors, fitting, strict=True):
                if selector.pseudo_classes:
                    questions.update((position, frozenset(selector.pseudo_classes)) for position in positions)
    return list(questions)
