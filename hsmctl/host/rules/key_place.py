"""Prepares the location of a signing key, such as an MFA or quorum key, for a plan.

The location (`place`) is a file on this machine, or a URI of a key on a token, which begins with `pkcs11:` (`SCHEME`).
A plan is stored and may be resumed from another folder, so it needs absolute paths, and lists in `Uses` the files and
tokens that it depends on.
"""

from hsmctl.change.rules.uses import Uses, absolute
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import SCHEME


def normalize_key_place(place: str) -> str:
    """Return the location as a plan stores it: an absolute path, or the unchanged URI.

    Raises UsageError if the URI is not valid.
    """
    if not place.startswith(SCHEME):
        return absolute(place)
    KeyName.parse(place)
    return place


def key_uses(*places: str) -> Uses:
    """Return the files and token labels that the keys at these locations depend on."""
    uris = [KeyName.parse(place).uri for place in places if place.startswith(SCHEME)]
    return Uses(
        files=tuple(place for place in places if not place.startswith(SCHEME)),
        tokens=tuple((uri.token or b"").decode(errors="replace") for uri in uris),
    )
