"""Recognizes files that hold a private or secret key, encrypted or not, without parsing the key.

`output_files.py` asks before it replaces a file, so that an output never overwrites a key.
"""

import re

_LENGTH = rb"(?:[\x00-\x80]|\x81.|\x82..|\x83...)"
"""Matches the length field of an ASN.1 value."""
_BINARY = (
    rb"\x30" + _LENGTH + rb"\x02\x01[\x00\x01\x03][\x02\x04\x30]",  # PKCS#1, PKCS#8, SEC 1, PKCS#12
    rb"\x30" + _LENGTH + rb"\x30" + _LENGTH + rb"\x06.\x2a\x86\x48\x86\xf7\x0d\x01[\x05\x0c]",  # encrypted PKCS#8
    rb"\xfe\xed\xfe\xed|\xce\xce\xce\xce",  # Java key stores
    rb"openssh-key-v1\0|PuTTY-User-Key-File",
)
"""Patterns for the first bytes of key files that are not PEM."""
_ARMOURED = rb"BEGIN [A-Z0-9 ]{0,30}(?:PRIVATE|SECRET) KEY[A-Z ]{0,8}--.{0,300}?[A-Za-z0-9+/]{32}"
"""Matches a PEM or PGP header of a key that is followed by base64 data."""
_HEX_LENGTH = "([0-7].|80|81 ..|82 .. ..|83 .. .. ..)"
KEY_START_IN_HEX = (
    f"^(30 {_HEX_LENGTH} (02 01 0[013] (02|04|30)|30 {_HEX_LENGTH} 06 .. 2a 86 48 86 f7 0d 01 0[5c])"
    "|fe ed fe ed|ce ce ce ce)"
)
"""With `KEY_WORDS`, lets another host recognize a key without sending it: `grep -E` on the first bytes from `od`."""
KEY_WORDS = 'BEGIN [A-Z0-9 ]*(PRIVATE|SECRET) KEY|^openssh-key-v1|^PuTTY-User-Key-File|"[dk]" *: *"'
"""For `grep -E` on the whole file."""


def holds_key(content: bytes) -> bool:
    """Return whether the content is a DER key, PKCS#12 or a key store, or contains a PEM or JWK key."""
    if re.match(b"|".join(_BINARY), content, re.DOTALL):
        return True
    text = content.replace(b"\0", b"")  # UTF-16
    is_jwk = b'"kty"' in text and re.search(rb'"[dk]"\s*:\s*"', text)
    return bool(is_jwk or re.search(_ARMOURED, text, re.DOTALL))
