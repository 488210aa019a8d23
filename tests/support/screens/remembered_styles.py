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
_style_components = Stylesheet._process_component_classes
_parsed = {}
_themes = {}
_sheets = {}
_places = {}


@dataclass
class _Styles:
    flags: dict[str, bool]
    rules: dict | None
    stored: dict | None = None
    """The rules as Textual has checked and stored them at a new node."""


@dataclass
class _Place:
    """Nodes with the same types, ids and classes from the app down: only pseudo-classes make their styles differ."""

    questions: list[tuple[int, frozenset[str]]]
    """The pseudo-classes that a rule asks for, by the node's position in the path."""
    styles: dict[tuple, _Styles] = field(default_factory=dict)
    """By the answers."""


def remember_styles(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stylesheet, "_parse_rules", _parse_once)
    monkeypatch.setattr(Stylesheet, "apply", _match_once)
    monkeypatch.setattr(Stylesheet, "replace_rules", staticmethod(_replace_if_changed))
    monkeypatch.setattr(Stylesheet, "_process_component_classes", _style_components_if_changed)


def _parse_once(sheet: Stylesheet, css: str, **options):
    if vars(sheet).get("named_variables") is not sheet._variables:
        sheet.named_variables = sheet._variables
        sheet.theme = _themes.setdefault(frozenset(sheet._variables.items()), len(_themes))
    name = css, frozenset(options.items()), sheet.theme
    if name not in _parsed:
        _parsed[name] = _parse(sheet, css, **options)
    return _parsed[name]


def _match_once(sheet: Stylesheet, node: DOMNode, *, animate: bool = False, cache: object = None) -> None:
    styles, answers = _look_up(sheet, node)
    if answers not in styles:
        node.applied_rules = None
        _apply(sheet, node, animate=animate)
        styles[answers] = _Styles({flag: getattr(node, flag) for flag in _FLAGS}, node.applied_rules)
        return
    known = styles[answers]
    vars(node).update(known.flags)
    if known.rules and _is_new(node):
        _style_new_node(node, known)
    elif known.rules:
        _replace_if_changed(node, known.rules, animate)
    sheet._process_component_classes(node)


def _is_new(node: DOMNode) -> bool:
    """Whether the node has no styles and is not shown yet, so that nothing needs to be drawn again."""
    return not node._is_mounted and not node.styles.base._rules


def _style_new_node(node: DOMNode, known: _Styles) -> None:
    base = node.styles.base
    node.applied_rules = known.rules
    if known.stored is None:
        _replace(node, known.rules)
        known.stored = dict(base._rules)
    else:
        base.merge_rules(known.stored)
        node._nodes.updated()  # as when `display` is set
        node.notify_style_update()


def _style_components_if_changed(sheet: Stylesheet, node: DOMNode) -> None:
    components = [styles.node for styles in node._component_styles.values()]
    if not components or not all(_is_current(sheet, component) for component in components):
        _style_components(sheet, node)


def _is_current(sheet: Stylesheet, node: DOMNode) -> bool:
    styles, answers = _look_up(sheet, node)
    return answers in styles and styles[answers].rules == vars(node).get("applied_rules")


def _look_up(sheet: Stylesheet, node: DOMNode) -> tuple[dict[tuple, _Styles], tuple]:
    """The styles that are known for the place of a node, and the node's answers to the questions of that place."""
    path = node.css_path_nodes
    name = _number(sheet), *[(type(each), each._id, frozenset(each._classes)) for each in path]
    place = _places.get(name)
    if place is None:
        place = _places[name] = _Place(_questions(sheet, path))
    return place.styles, tuple([path[position].has_pseudo_classes(asked) for position, asked in place.questions])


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
