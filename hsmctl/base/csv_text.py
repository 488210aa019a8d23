"""Rows as CSV (RFC 4180) that a spreadsheet shows and does not run."""

from __future__ import annotations

import re
from collections.abc import Iterable

_SIGN = r"[\s\0\u200b\ufeff]*[-=+@\uff0d\uff1d\uff0b\uff20]"
"""The start of a formula: also after blanks, which spreadsheets can trim, and in full width."""
_FORMULA = re.compile(rf"[\t\r\n]|{_SIGN}")
_NEGATIVE = re.compile(r"-[0-9]+(\.[0-9]+)?")
_QUOTED = re.compile(rf'[",\r\n]|[;\t]{_SIGN}')
"""Some spreadsheets also split at semicolons and tabs. The module `csv` leaves a carriage return unquoted."""


def csv_text(rows: Iterable[Iterable[str]]) -> str:
    """The rows; a cell that begins like a formula, and is not a number, is marked as text."""
    return "".join((",".join(map(_cell, row)) or '""') + "\n" for row in rows)


def _cell(text: str) -> str:
    marked = f"'{text}" if _FORMULA.match(text) and not _NEGATIVE.fullmatch(text) else text
    return '"' + marked.replace('"', '""') + '"' if _QUOTED.search(marked) else marked
