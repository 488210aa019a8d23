"""Parses and applies the filter patterns of CloudWatch Logs, for the lab's emulation of FilterLogEvents.

Only patterns for unstructured events are supported (user guide, filter pattern syntax): words or quoted phrases that
are required, excluded (`-term`) or alternatives (`?term`).
"""

import re
from dataclasses import dataclass

from hsmctl.lab.aws.protocol import AwsError, not_implemented

_TERM = re.compile(r'\s*([?-]?)(?:"([^"]+)"|(\w+))(?=\s|$)')
_MAX_PATTERN_LENGTH = 1024


@dataclass(frozen=True, slots=True)
class TermPattern:
    """The terms of a pattern. They are case sensitive, and match anywhere in an event."""

    required: tuple[str, ...]
    excluded: tuple[str, ...]
    alternatives: tuple[str, ...]

    def matches(self, message: str) -> bool:
        """Return whether CloudWatch Logs would select an event with this message."""
        if self.alternatives:
            return any(term in message for term in self.alternatives)
        return all(term in message for term in self.required) and not any(term in message for term in self.excluded)


def parse_pattern(text: str) -> TermPattern:
    """Parse a pattern. As in AWS, terms with `?` are ignored if there are others.

    Raises:
        AwsError: the pattern is not valid, or is one for JSON, fields or a regular expression.
    """
    if text.lstrip().startswith(("{", "[", "%")):
        raise not_implemented("This kind of filter pattern")
    if len(text) > _MAX_PATTERN_LENGTH or _TERM.sub("", text).strip():
        raise AwsError("InvalidParameterException", "Invalid filter pattern")
    terms: dict[str, tuple[str, ...]] = {"": (), "-": (), "?": ()}
    for sign, phrase, word in _TERM.findall(text):
        terms[sign] += (phrase or word,)
    if terms[""] or terms["-"]:
        return TermPattern(terms[""], terms["-"], ())
    return TermPattern((), (), terms["?"])
