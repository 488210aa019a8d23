"""Quotes values, such as user names and key labels, for the command lines of cloudhsm-cli.

AWS documents double quotes but no escapes (user guide, cloudhsm_cli-modes), so a value that would need an escape is
refused. So is one with a leading hyphen, which would be read as an option.
"""

import re

from hsmctl.base.errors import UsageError
from hsmctl.base.text_format import printable

_PLAIN = re.compile(r"[A-Za-z0-9_.:@+][A-Za-z0-9_.:/@+=-]*")
_QUOTABLE = re.compile(r'[^-"\\\x00-\x1f\x7f-\x9f][^"\\\x00-\x1f\x7f-\x9f]*')


def cli_word(text: str) -> str:
    """Return a value as one word of a command, in double quotes if it needs them.

    Raises UsageError if it has a quote, a backslash, a control character or a leading hyphen.
    """
    if _PLAIN.fullmatch(text):
        return text
    if not _QUOTABLE.fullmatch(text):
        why = "hsmctl cannot pass values with quotes, backslashes or a leading hyphen to cloudhsm-cli"
        raise UsageError(f"'{printable(text)}'", why, "run cloudhsm-cli yourself on a client host")
    return f'"{text}"'


def cli_label(label: bytes) -> str:
    """Decode a key label to text that `cli_word` accepts. Raises UsageError if there is no such text."""
    decoded = label.decode(errors="backslashreplace")
    if not _QUOTABLE.fullmatch(decoded):
        why = "cloudhsm-cli gets only UTF-8 without double quotes, backslashes, control characters or a leading hyphen"
        raise UsageError(f"invalid label '{printable(decoded)}'", why, "choose another label")
    return decoded
