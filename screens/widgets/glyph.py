"""Defines `Spans`, the styled text that all screens are drawn with, and the filter for ASCII terminals.

A `Span` is a text and its `TextRole`, and `Spans` is one line of them. A role is the name of a Textual component class,
which `hsmctl.tcss` colours for each theme. Text in spans is never read as markup.
"""

from collections.abc import Iterable, Sequence
from enum import StrEnum

from rich.cells import cell_len
from rich.segment import Segment
from textual.color import Color
from textual.content import Content
from textual.filter import ANSIToTruecolor, DimFilter, LineFilter

from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import printable


class TextRole(StrEnum):
    """The purpose of a piece of text; the value is its component class."""

    PLAIN = "role--plain"
    STRONG = "role--strong"
    HEADING = "role--heading"
    MUTED = "role--muted"
    LINE = "role--line"
    PLOT = "role--plot"
    ACCENT = "role--accent"
    """Text that can be typed, such as a command."""
    KEY = "role--key"
    """The name of a keyboard key."""
    KEYCAP = "role--keycap"
    """The name of a keyboard key, on its own background."""
    GOOD = "role--good"
    WARN = "role--warn"
    BAD = "role--bad"
    LOUD = "role--loud"
    """A failure, in reverse video like the chips."""
    GOOD_CHIP = "role--good-chip"
    WARN_CHIP = "role--warn-chip"
    ACCENT_CHIP = "role--accent-chip"
    PRIMARY_CHIP = "role--primary-chip"


ROLES = frozenset(map(str, TextRole))
"""The component classes of all screens; widgets look them up there."""

type Span = tuple[str, TextRole]
"""A piece of text and its role."""
type Spans = tuple[Span, ...]
"""One line of styled text. An empty tuple is a blank line."""
SPACE: Span = (" ", TextRole.PLAIN)
FILLED = {
    TextRole.KEYCAP: "bold $accent on $panel",
    TextRole.LOUD: "bold reverse $error",
    TextRole.GOOD_CHIP: "bold reverse $success",
    TextRole.WARN_CHIP: "bold reverse $warning",
    TextRole.ACCENT_CHIP: "bold reverse $accent",
    TextRole.PRIMARY_CHIP: "bold reverse $primary",
}
"""The roles that have their own background, with explicit styles: `Content` takes no background from a class."""

_ROLE_BY_TONE = {
    Tone.GOOD: TextRole.GOOD,
    Tone.WARN: TextRole.WARN,
    Tone.BAD: TextRole.BAD,
    Tone.BUSY: TextRole.ACCENT,
    Tone.MUTED: TextRole.MUTED,
}
_CHIP_BY_TONE = {Tone.GOOD: TextRole.GOOD_CHIP, Tone.WARN: TextRole.WARN_CHIP, Tone.BAD: TextRole.LOUD}
_OUTDATED_ROLES = {TextRole.GOOD: TextRole.MUTED, TextRole.GOOD_CHIP: TextRole.PRIMARY_CHIP}


def role(mark: Mark) -> TextRole:
    """Return the role of a symbol and its text."""
    return _ROLE_BY_TONE[mark.tone]


def sign(mark: Mark) -> Span:
    """Return the symbol with its role; that of a failure is in reverse video."""
    if mark.tone is Tone.BAD:
        return mark.glyph, TextRole.LOUD
    return mark.glyph, role(mark)


def chip(mark: Mark, word: str) -> Span:
    """Return a coloured label with a symbol and a word in capitals, as at the start of a banner."""
    return f" {mark.glyph} {word.upper()} ", _CHIP_BY_TONE.get(mark.tone, TextRole.PRIMARY_CHIP)


def without_ticks(spans: Iterable[Span]) -> Spans:
    """Return a line as it is drawn from an old reading: what had passed is dimmed, and not checked."""
    return tuple(
        (text.replace(Mark.REPORTED.glyph, Mark.UNPROVEN.glyph), _OUTDATED_ROLES[text_role])
        if text_role in _OUTDATED_ROLES
        else (text, text_role)
        for text, text_role in spans
    )


def keycap(key: str, does: str) -> Spans:
    """Return a keyboard hint: the key on its own background, followed by what it does."""
    return (f" {key} ", TextRole.KEYCAP), (f" {does}   ", TextRole.PLAIN)


def content(lines: Iterable[Iterable[Span]]) -> Content:
    """Turn lines of spans into Textual content. Markup and control characters have no effect."""
    return Content("\n").join(
        Content.assemble(*((printable(text), FILLED.get(role, f".{role}")) for text, role in line if text))
        for line in lines
    )


def needed_filters(filters: Sequence[LineFilter]) -> Sequence[LineFilter]:
    """Drop the line filters that hsmctl's styles do not need: none is dim or uses terminal colours.

    Each filter would process every line again at every key press.
    """
    return [line_filter for line_filter in filters if not isinstance(line_filter, ANSIToTruecolor | DimFilter)]


_ASCII_BY_SYMBOL = {
    **dict(zip("▁▂▃▄▅▆▇█°■○►▼╸╺", "_.-:=+*# #o>v  ", strict=True)),
    **dict.fromkeys("╭╮╰╯┤", "+"),
    **dict.fromkeys("▀▐▌▗▖▝▘", " "),
    "▸": ">",
    "▾": "v",
    "•": "*",
    "‹": "<",
    "›": ">",
    "…": ".",
    "─": "-",
    "━": "-",
    "│": "|",
    "┬": "+",
    "├": "+",
    "└": "+",
    "·": "-",
    "–": "-",
    "←": "<",
    "→": ">",
    "↑": "^",
    "↓": "v",
}
_ASCII = str.maketrans({mark.glyph: mark.plain for mark in Mark} | _ASCII_BY_SYMBOL)


class AsciiFilter(LineFilter):
    """Turns every line into ASCII of the same width, for terminals without Unicode."""

    def apply(self, segments: list[Segment], background: Color) -> list[Segment]:  # noqa: ARG002 - Textual's signature
        """Replace our symbols by their ASCII form, and all other characters by `?`."""
        return [Segment(_in_ascii(text), style, control) for text, style, control in segments]


def _in_ascii(text: str) -> str:
    if text.isascii():
        return text
    return "".join(map(_ascii_character, text.translate(_ASCII)))


def _ascii_character(character: str) -> str:
    if character.isascii():
        return character
    return "?" * cell_len(character)


def outcome_spans(text: str, mark: Mark | None) -> Spans:
    """Return a text such as `Done: Add 1 HSM`, with the outcome before its colon in the colour of the mark."""
    outcome, colon, rest = text.partition(": ")
    if mark is None or not colon:
        return ((text, TextRole.PLAIN),)
    return (f"{outcome}:", role(mark)), (f" {rest}", TextRole.PLAIN)
