"""Formats rows as CSV (RFC 4180) that is safe to open in a spreadsheet or to print on a terminal.

Cells hold untrusted text, such as key labels. A cell that a spreadsheet would run as a formula gets a leading
apostrophe, and control characters are escaped.
"""

import re
from collections.abc import Iterable

from hsmctl.base.text_format import printable

_CONTROL = re.compile(r"[\0-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Matches control characters, line separators, characters that reverse the text, and lone surrogates."""
_FORMULA_START = r"[\s\u200b\ufeff]*[-=+@\uff0d\uff1d\uff0b\uff20]"
"""The character that starts a formula, also in full width or after blanks, which spreadsheets can trim."""
_FORMULA = re.compile(_FORMULA_START)
_NEGATIVE = re.compile(r"-[0-9]+(\.[0-9]+)?")
_NEEDS_QUOTES = re.compile(rf'[",]|;{_FORMULA_START}')
"""Matches a cell that needs quotes. That includes a formula after a semicolon, where some spreadsheets split cells."""


def csv_text(rows: Iterable[Iterable[str]]) -> str:
    """Return the rows as CSV, with control characters escaped and formulas marked as text."""
    return "".join((",".join(map(_escape_cell, row)) or '""') + "\n" for row in rows)


def _escape_cell(raw: str) -> str:
    text = _CONTROL.sub(lambda match: printable(match[0]), raw)
    safe_text = f"'{text}" if _FORMULA.match(text) and not _NEGATIVE.fullmatch(text) else text
    if _NEEDS_QUOTES.search(safe_text):
        return '"' + safe_text.replace('"', '""') + '"'
    return safe_text
