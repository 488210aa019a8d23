"""Marks at the beginning of a line, in colour or in ASCII."""

from __future__ import annotations

from hsmctl.base.marks import SIGNS, Tone

_SGR = {Tone.GOOD: 32, Tone.WARN: 33, Tone.BAD: 31, Tone.BUSY: 36, Tone.MUTED: 2}
_TONES = {mark.glyph: mark.tone for mark in SIGNS}
_OTHER = {"…": ".", "–": "-", "·": "-", "→": ">", "•": "*", "─": "-"}
_ASCII = str.maketrans({mark.glyph: mark.plain for mark in SIGNS} | _OTHER)


def coloured_mark(line: str) -> str:
    """The line with its first character in colour, if that is a mark."""
    text = line.lstrip()
    tone = _TONES.get(text[:1])
    if tone is None or text[1:2] not in ("", " "):
        return line
    return f"{line[: len(line) - len(text)]}\x1b[{_SGR[tone]}m{text[0]}\x1b[0m{text[1:]}"


def ascii_only(line: str) -> str:
    """The line with marks and punctuation in ASCII; other characters stay, and the stream escapes them if necessary."""
    return line.translate(_ASCII)
