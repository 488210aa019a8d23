"""Spares the apps of a process some of the work on their styles, which is a third of a test of the terminal UI."""

from collections import defaultdict

from textual.css.model import RuleSet
from textual.css.stylesheet import Stylesheet

_parse_rules = Stylesheet._parse_rules
_parsed_by_theme = defaultdict(dict)


def share_parsed_styles() -> None:
    Stylesheet._parse_rules = _parse_rules_once
    RuleSet.__hash__ = object.__hash__  # Textual's is the identity too, but in Python, for each rule and widget


def _parse_rules_once(sheet: Stylesheet, *source, **options) -> list[RuleSet]:
    parsed = _parsed_by_theme[tuple(sheet._variables.items())]
    key = (*source, *options.items())
    if key not in parsed:
        parsed[key] = _parse_rules(sheet, *source, **options)
    return parsed[key]
