"""Adapts a line of output to the terminal: colours its mark, or replaces symbols with ASCII.

`Output` calls these functions for each line, depending on what the stream supports.
"""

from hsmctl.base.marks import SIGNS, Tone

_SGR = {Tone.GOOD: 32, Tone.WARN: 33, Tone.BAD: 31, Tone.BUSY: 36, Tone.MUTED: 2}
"""The ANSI style (SGR parameter) for each tone of a mark."""
_TONES = {mark.glyph: mark.tone for mark in SIGNS}
_ASCII_PUNCTUATION = {"…": ".", "–": "-", "·": "-", "→": ">", "•": "*", "─": "-"}
_ASCII = str.maketrans({mark.glyph: mark.plain for mark in SIGNS} | _ASCII_PUNCTUATION)


def coloured_mark(line: str) -> str:
    """Return the line with its first non-blank character in colour, if that is a mark."""
    text = line.lstrip()
    tone = _TONES.get(text[:1])
    if tone is None or text[1:2] not in ("", " "):
        return line
    return f"{line[: len(line) - len(text)]}\x1b[{_SGR[tone]}m{text[0]}\x1b[0m{text[1:]}"


def ascii_only(line: str) -> str:
    """Return the line with its marks and punctuation in ASCII.

    Other characters stay, and the stream escapes them if necessary.
    """
    return line.translate(_ASCII)
