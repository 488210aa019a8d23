"""The filter grammar: `text`, `!text`, `te*t`, `column:value`, `"two words"`, `-f fuzzy`; all terms must match.

Filters ignore case and do not depend on the kind of rows. A term about a property that is no column, such as
`age:>90d`, is only parsed here: whoever names the property tests it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

GRAMMAR = (
    ("text", "rows with this text in any column"),
    ("!text", "rows without it"),
    ("te*t  te?t", "rows with a column that matches this pattern"),
    ("column:value", "rows with this value in that column"),
    ('"two words"', "rows with these words next to each other"),
    ("-f txt", "rows with these letters in this order"),
    ("two terms", "rows that match both"),
)
"""The forms and what they show, for the help."""

_WORD = re.compile(r'(?P<not>!?)(?:(?P<column>[^\s":]+):)?(?:"(?P<quoted>[^"]*)"?|(?P<bare>\S*))(?:\s+|$)')
_FUZZY = "-f"
_COMPARISON = re.compile(r"[<>=]")


class Condition(NamedTuple):
    """A term `property:value`."""

    name: str
    value: str
    wanted: bool
    """False if it is negated."""


@dataclass(frozen=True, slots=True)
class _Term:
    needle: str
    column: int | None
    """The number of the column to search; None is any column."""
    wanted: bool
    pattern: re.Pattern[str] | None = None
    """The pattern to match; None searches for `needle` as plain text."""
    like_column: bool = False
    """Whether it is text only because it names no column, or has `=`, `<` or `>` instead of the colon."""

    def keeps(self, row: str) -> bool:
        within = row if self.column is None else row.split("\n")[self.column]
        if self.pattern is not None:
            return (self.pattern.search(within) is not None) is self.wanted
        return (self.needle in within) is self.wanted


@dataclass(frozen=True, slots=True)
class Filter:
    """A parsed filter; the empty filter keeps all rows."""

    terms: tuple[_Term, ...] = ()
    conditions: tuple[Condition, ...] = ()
    """The terms about properties; `keeps` and `selects` do not test them."""
    unfinished: tuple[str, ...] = ()
    """The terms without a value, which have no effect."""

    @classmethod
    def parse(cls, query: str, columns: Sequence[str], properties: Collection[str] = ()) -> Filter:
        """Parse a query; if the word before a colon is neither a column nor a property, the whole term is text."""
        names = [column.lower() for column in columns]
        words = [word for word in _WORD.finditer(query.lower().strip()) if word[0]]
        fuzzy = any(word[0].strip() == _FUZZY for word in words)
        terms = []
        conditions = []
        unfinished = []
        for word in words:
            if word[0].strip() == _FUZZY:
                continue
            if word["column"] in properties and word["column"] not in names:
                conditions.append(Condition(word["column"], word["quoted"] or word["bare"] or "", not word["not"]))
                continue
            term = _term(word, names, properties, fuzzy=fuzzy)
            if term.needle:
                terms.append(term)
            else:
                unfinished.append(word[0].strip())
        return cls(tuple(terms), tuple(conditions), tuple(unfinished))

    def keeps(self, row: str) -> bool:
        """Whether the filter keeps a row, given as text from `searchable`."""
        for term in self.terms:  # noqa: SIM110 - a loop is faster, and this runs for every row after each key press
            if not term.keeps(row):
                return False
        return True

    def selects(self, cells: Sequence[str], random: Collection[int]) -> bool:
        """Whether the filter selects a row for a change.

        The columns with the numbers in `random` hold values that any text can match by chance, so they are searched
        only by a term that names them.
        """
        whole = searchable(cells)
        meaningful = searchable(cell for number, cell in enumerate(cells) if number not in random)
        return all(term.keeps(meaningful if term.column is None else whole) for term in self.terms)

    def names_column(self, column: int) -> bool:
        """Whether a term searches only the column with this number."""
        return any(term.column == column for term in self.terms)

    def unknown_column(self, rows: Sequence[str]) -> str | None:
        """The first term that seems to name a column that does not exist: no row has it as text either."""
        for term in self.terms:
            if term.like_column and not any(term.keeps(row) is term.wanted for row in rows):
                return term.needle
        return None

    def __bool__(self) -> bool:
        return bool(self.terms or self.conditions)


def searchable(cells: Iterable[str]) -> str:
    """The cells of a row as one string to search: lower case, one line for each column."""
    return "\n".join(cells).lower()


def _term(word: re.Match[str], columns: Sequence[str], properties: Collection[str], *, fuzzy: bool) -> _Term:
    """One term; an incomplete term has no needle and no effect."""
    column = word["column"]
    quoted = word["quoted"]
    needle = word["bare"] if quoted is None else quoted
    like_column = False
    if column is None and quoted is None:
        name, *compared = _COMPARISON.split(needle)
        like_column = bool(compared) and (name in columns or name in properties)
    if column is not None and column not in columns:
        needle = f"{column}:{needle}"
        column = None
        like_column = True
    place = None if column is None else columns.index(column)
    return _Term(needle, place, not word["not"], _pattern(needle, quoted=quoted is not None, fuzzy=fuzzy), like_column)


def _pattern(needle: str, *, quoted: bool, fuzzy: bool) -> re.Pattern[str] | None:
    """The pattern for a term; None for plain text, which includes a term of only `?` and `*`."""
    if fuzzy and needle:
        return re.compile("[^\n]*?".join(map(re.escape, needle)))
    if quoted or not needle.strip("*?") or not set("*?") & set(needle):
        return None
    like = re.escape(needle).replace(r"\*", "[^\n]*").replace(r"\?", "[^\n]")
    return re.compile(f"^{like}$", re.MULTILINE)
