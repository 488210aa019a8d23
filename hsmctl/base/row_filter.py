"""Parses and applies the filters that operators type to narrow a table; `GRAMMAR` lists their forms.

A filter is a list of terms, all of which must match. It ignores case and works on the text of the cells, so it fits any
table. A term about a *property*, which is a value without a column such as `age:>90d`, is only parsed here: the caller
that declares the property tests it.
"""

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
"""Each form of a term with the rows that it selects, for the help."""

_WORD = re.compile(r'(?P<not>!?)(?:(?P<column>[^\s":]+):)?(?:"(?P<quoted>[^"]*)"?|(?P<bare>\S*))(?:\s+|$)')
_FUZZY = "-f"
_COMPARISON = re.compile(r"[<>=]")


class FilterTerm(NamedTuple):
    """A term `property:value`, which the caller must test itself."""

    name: str
    value: str
    wanted: bool
    """False if the term is negated with `!`."""


@dataclass(frozen=True, slots=True)
class _Term:
    """A term that searches the text of a row for `needle`. `wanted` is False if it is negated with `!`."""

    needle: str
    column: int | None
    """The number of the column to search; None is any column."""
    wanted: bool
    pattern: re.Pattern[str] | None = None
    """The pattern to match; None searches for `needle` as plain text."""
    like_column: bool = False
    """Whether the term looks like a mistyped column filter: its column does not exist, or it has `=`, `<` or `>`
    instead of the colon. It is searched as plain text."""

    def keeps(self, row: str) -> bool:
        text = row if self.column is None else row.split("\n")[self.column]
        if self.pattern is not None:
            return (self.pattern.search(text) is not None) is self.wanted
        return (self.needle in text) is self.wanted


@dataclass(frozen=True, slots=True)
class Filter:
    """A parsed filter; the empty filter keeps all rows."""

    terms: tuple[_Term, ...] = ()
    conditions: tuple[FilterTerm, ...] = ()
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
                conditions.append(FilterTerm(word["column"], word["quoted"] or word["bare"] or "", not word["not"]))
                continue
            term = _parse_term(word, names, properties, fuzzy=fuzzy)
            if term.needle:
                terms.append(term)
            else:
                unfinished.append(word[0].strip())
        return cls(tuple(terms), tuple(conditions), tuple(unfinished))

    def keeps(self, row: str) -> bool:
        """Return whether the filter keeps a row, which `searchable_text` has converted to one string."""
        for term in self.terms:  # noqa: SIM110 - a loop is faster, and this runs for every row after each key press
            if not term.keeps(row):
                return False
        return True

    def selects(self, cells: Sequence[str], random: Collection[int]) -> bool:
        """Return whether the filter selects a row for a change, which is stricter than `keeps`.

        Args:
            random: The numbers of the columns whose values any text can match by chance, such as ids. They are searched
                only by a term that names the column.
        """
        whole = searchable_text(cells)
        meaningful = searchable_text(cell for number, cell in enumerate(cells) if number not in random)
        return all(term.keeps(meaningful if term.column is None else whole) for term in self.terms)

    def names_column(self, column: int) -> bool:
        """Return whether any term searches only the column with this number."""
        return any(term.column == column for term in self.terms)

    def unknown_column(self, rows: Sequence[str]) -> str | None:
        """Return the first term that looks like a mistyped column filter and occurs in no row."""
        for term in self.terms:
            if term.like_column and not any(term.keeps(row) is term.wanted for row in rows):
                return term.needle
        return None

    def __bool__(self) -> bool:
        return bool(self.terms or self.conditions)


def searchable_text(cells: Iterable[str]) -> str:
    """Return the cells of a row as one string to search: in lower case, with one line for each column."""
    return "\n".join(cells).lower()


def _parse_term(word: re.Match[str], columns: Sequence[str], properties: Collection[str], *, fuzzy: bool) -> _Term:
    """Convert one word of the query to a term. An incomplete term has an empty needle."""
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
    index = None if column is None else columns.index(column)
    return _Term(
        needle, index, not word["not"], _compile_pattern(needle, quoted=quoted is not None, fuzzy=fuzzy), like_column
    )


def _compile_pattern(needle: str, *, quoted: bool, fuzzy: bool) -> re.Pattern[str] | None:
    """Return the regular expression for a fuzzy or wildcard term, or None to search for plain text.

    A term of only `?` and `*` counts as plain text.
    """
    if fuzzy and needle:
        return re.compile("[^\n]*?".join(map(re.escape, needle)))
    if quoted or not needle.strip("*?") or not set("*?") & set(needle):
        return None
    expression = re.escape(needle).replace(r"\*", "[^\n]*").replace(r"\?", "[^\n]")
    return re.compile(f"^{expression}$", re.MULTILINE)
