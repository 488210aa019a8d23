"""Removes secrets from a text that is logged or reported."""

import re

from hsmctl.base.secret import redact

_PEM = r"(?s)-----BEGIN ([A-Z ]*PRIVATE KEY)-----.*?(?:-----END \1-----|\Z)"
_NAME_AND_VALUE = (
    r"""(?i)((?:password|passwd|passphrase|pin|secret(?:_?access_?key)?|session_?token)["']?\s*[=:]\s*)"""
    r"""("[^"]*"|'[^']*'|[^\s,;)\]}]+)"""
)
"""Matches the name of a secret, such as `password=`, and its value. It is compiled only when the first record is
written, because most runs write none."""


def redacted(text: str) -> str:
    """Return the text without known secrets, private keys, and values after names such as `password=`."""
    return re.sub(_NAME_AND_VALUE, r"\1•••", re.sub(_PEM, r"-----BEGIN \1----- •••", redact(text)))
