"""Shortens the title of an event. Its verb often comes last, so cutting off the end would hide what happened."""

from __future__ import annotations

import re

from hsmctl.base.text_format import shorten

_SHORTEST_NAME = 15
"""The length of an HSM's id, which is more than that of any verb."""
_REMARK = re.compile(r" \(|: ")


def shorten_event(title: str, width: int) -> str:
    """Take the middle out of long names, then leave out the remark, and then the words before the last one."""
    if len(title) <= width:
        return title
    statement = _REMARK.split(title, maxsplit=1)[0]
    remark = title.removeprefix(statement)
    words = statement.split(" ")
    for index, word in sorted(enumerate(words), key=lambda entry: -len(entry[1])):
        excess = len(" ".join(words)) + len(remark) - width
        words[index] = shorten(word, max(_SHORTEST_NAME, len(word) - excess))
    statement = " ".join(words)
    if len(statement) + len(" …") <= width:
        return statement + remark  # the line cuts the remark
    while len(statement) > width and len(words) > 2:
        del words[-2]
        statement = " ".join((*words[:-1], "…", words[-1]))
    return statement
