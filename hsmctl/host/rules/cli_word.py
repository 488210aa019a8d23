"""How a value is written in a command of cloudhsm-cli (user guide, cloudhsm_cli-modes)."""

from __future__ import annotations

import re

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import printable

_PLAIN = re.compile(r"[A-Za-z0-9_.:@+][A-Za-z0-9_.:/@+=-]*")
_QUOTABLE = re.compile(r'[^-"\\\x00-\x1f\x7f-\x9f][^"\\\x00-\x1f\x7f-\x9f]*')


def cli_word(text: str) -> str:
    """A value that becomes part of a command, in double quotes if it needs them.

    Raises:
        UsageError: it contains a quote, a backslash or a control character; how to write these is not documented.
    """
    if _PLAIN.fullmatch(text):
        return text
    if not _QUOTABLE.fullmatch(text):
        why = "hsmctl cannot pass values with quotes, backslashes or a leading hyphen to cloudhsm-cli"
        raise UsageError(f"'{printable(text)}'", why, "run cloudhsm-cli yourself on a client host")
    return f'"{text}"'


def cli_label(label: bytes) -> str:
    """A label as the text that `cli_word` takes.

    Raises:
        UsageError: cloudhsm-cli cannot be given this label.
    """
    decoded = label.decode(errors="backslashreplace")
    if not _QUOTABLE.fullmatch(decoded):
        why = "cloudhsm-cli gets only UTF-8 without double quotes, backslashes, control characters or a leading hyphen"
        raise UsageError(f"invalid label '{printable(decoded)}'", why, "choose another label")
    return decoded
