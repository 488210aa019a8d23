"""The status symbols of tables and screens, such as `✓` and `×`, which the code calls marks.

Each mark has a symbol, an ASCII fallback, a description and a tone. The command line and the terminal UI each choose
the colour for a tone. No mark can be recognized by its colour alone.
"""

from enum import Enum, StrEnum


class Tone(StrEnum):
    """The general meaning of a mark, shown as its colour."""

    GOOD = "good"
    WARN = "warn"
    BAD = "bad"
    BUSY = "busy"
    MUTED = "muted"


class Mark(Enum):
    """A status symbol. The members are listed worst first, which is the sort order of lists.

    Marks that differ only in degree share a symbol.
    """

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
"""One mark for each distinct symbol, in the order of a legend."""
