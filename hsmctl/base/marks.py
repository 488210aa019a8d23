"""The marks of tables and screens, each with one meaning, an ASCII form, a description and a tone.

The command line and the terminal UI both use them and choose the colours; no mark can be recognized only by its colour.
"""

from __future__ import annotations

from enum import Enum, StrEnum


class Tone(StrEnum):
    """The general meaning of a mark, shown as its colour."""

    GOOD = "good"
    WARN = "warn"
    BAD = "bad"
    BUSY = "busy"
    MUTED = "muted"


class Mark(Enum):
    """A mark; worst first, which is the sort order of lists. Those that differ only in degree share a sign."""

    BAD = ("×", "x", "failed or missing", Tone.BAD)
    DIFFERENT = ("≠", "#", "different key value", Tone.BAD)
    UNREADABLE = ("?", "?", "unknown", Tone.WARN)
    ATTRIBUTES = ("~", "~", "attributes differ", Tone.WARN)
    ATTENTION = ("▲", "!", "warning", Tone.WARN)
    PARTIAL = ("▲", "!", "degraded", Tone.WARN)
    PENDING = ("●", "*", "in progress", Tone.BUSY)
    UNPROVEN = ("?", "?", "not checked", Tone.MUTED)
    INFERRED = ("✓", "+", "inferred from counts", Tone.GOOD)
    REPORTED = ("✓", "+", "passed", Tone.GOOD)
    PROVED = ("✓", "+", "verified", Tone.GOOD)

    def __init__(self, glyph: str, plain: str, word: str, tone: Tone) -> None:
        self.glyph = glyph
        self.plain = plain
        self.word = word
        self.tone = tone


SIGNS = (Mark.REPORTED, Mark.BAD, Mark.ATTENTION, Mark.UNREADABLE, Mark.PENDING, Mark.DIFFERENT, Mark.ATTRIBUTES)
"""One mark for each sign, as a legend lists them."""
