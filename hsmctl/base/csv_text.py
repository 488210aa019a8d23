"""Rows as CSV (RFC 4180) that a spreadsheet shows and does not run, and that cannot control a terminal."""

from __future__ import annotations

import re
from collections.abc import Iterable

from hsmctl.base.text_format import printable

_CONTROL = re.compile(r"[\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Also line separators, characters that reverse the text, and lone surrogates."""
_SIGN = r"[\s\u200b\ufeff]*[-=+@\uff0d\uff1d\uff0b\uff20]"
"""The start of a formula: also after blanks, which spreadsheets can trim, and in full width."""
_FORMULA = re.compile(_SIGN)
_NEGATIVE = re.compile(r"-[0-9]+(\.[0-9]+)?")
_QUOTED = re.compile(rf'[",]|;{_SIGN}')
"""Some spreadsheets also split at semicolons."""


def csv_text(rows: Iterable[Iterable[str]]) -> str:
    """The rows with control characters escaped; a cell that begins like a formula is marked as text."""
    return "".join((",".join(map(_cell, row)) or '""') + "\n" for row in rows)


def _cell(raw: str) -> str:
    text = _CONTROL.sub(lambda match: printable(match[0]), raw)
    marked = f"'{text}" if _FORMULA.match(text) and not _NEGATIVE.fullmatch(text) else text
    if _QUOTED.search(marked):
        return '"' + marked.replace('"', '""') + '"'
    return marked
