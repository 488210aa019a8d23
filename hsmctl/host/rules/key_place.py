"""Where a signing key is: in a file of this machine, or on a token that a `pkcs11:` URI names."""

from __future__ import annotations

from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import SCHEME


def planned_key(place: str) -> str:
    """The place as a plan stores it.

    Raises:
        UsageError: the URI is not valid.
    """
    if not place.startswith(SCHEME):
        return absolute(place)
    KeyName.parse(place)
    return place


def key_uses(*places: str) -> Uses:
    """The files and tokens of these keys."""
    uris = [KeyName.parse(place).uri for place in places if place.startswith(SCHEME)]
    return Uses(
        files=tuple(place for place in places if not place.startswith(SCHEME)),
        tokens=tuple((uri.token or b"").decode(errors="replace") for uri in uris),
    )
