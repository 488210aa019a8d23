"""Builds shell lines from template strings, so that quoting a value cannot be forgotten.

In `shell_line(t"chmod {mode:o} {path} && ls ~")`, the literal text stays, and each value is quoted as one word.
A collection gives several words. A nested template, such as an optional part, is treated like the outer one.
"""

import shlex
from collections.abc import Callable, Iterable
from string.templatelib import Template, convert

from hsmctl.base.text_format import shell_word


def shell_line(template: Template) -> str:
    """Return a line that people copy into their shell. Control characters are escaped, so that it can be printed."""
    return _quote_values(template, shell_word)


def posix_line(template: Template) -> str:
    """Return a line that `sh` or `shlex.split` reads. Neither knows the escapes of `shell_line`."""
    return _quote_values(template, shlex.quote)


def _quote_values(template: Template, quote: Callable[[str], str]) -> str:
    return "".join(
        part if isinstance(part, str) else _words(convert(part.value, part.conversion), part.format_spec, quote)
        for part in template
    )


def _words(value: object, format_spec: str, quote: Callable[[str], str]) -> str:
    if isinstance(value, Template):
        return _quote_values(value, quote)
    has_own_text = type(value).__str__ is not object.__str__  # a string, or a network, which is iterable too
    if isinstance(value, Iterable) and not has_own_text:
        return " ".join(_words(element, format_spec, quote) for element in value)
    return quote(format(value, format_spec))
