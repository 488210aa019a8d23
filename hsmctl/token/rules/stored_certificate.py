"""Reads from a listed certificate which key it certifies, and whether that is a CA's.

`cryptography` would take longer to load than most key commands take to run.
"""

import hashlib
from collections.abc import Iterator, Mapping
from functools import lru_cache

from hsmctl.agent.curves import ED25519, X25519
from hsmctl.agent.object_reader import usual_encoding
from hsmctl.token.rules.key import Key

_RSA_PREFIX = bytes.fromhex("2a864886f70d0101")
_EC = bytes.fromhex("2a8648ce3d0201")
_CURVE25519 = (X25519.oid[2:], ED25519.oid[2:])  # without tag and length
_VERSION_TAG = b"\xa0"
_UNCOMPRESSED = b"\x04"


@lru_cache(maxsize=1024)
def certified_values(der: bytes) -> Mapping[str, bytes]:
    """Return the public key as the attributes of a token; empty if it is damaged or of another type."""
    try:
        signed_part, *_ = _contents(next(_contents(der)))
        key_info = [*_contents(signed_part)][6 if signed_part.startswith(_VERSION_TAG) else 5]
        algorithm, bit_string = _contents(key_info)
        key_type = next(_contents(algorithm))
        value = bit_string[1:]
        if key_type.startswith(_RSA_PREFIX):
            modulus, exponent = _contents(next(_contents(value)))
            return {"modulus": usual_encoding(modulus), "public_exponent": usual_encoding(exponent)}
        if key_type in _CURVE25519 or (key_type == _EC and value.startswith(_UNCOMPRESSED)):
            return {"ec_point": usual_encoding(value)}
    except IndexError, StopIteration, ValueError:
        pass
    return {}


def certified_fingerprint(certificate: Key) -> bytes:
    """Return the fingerprint that a token lists for the certified public key; empty if it is unknown."""
    values = certified_values(certificate.der)
    return hashlib.sha256(b"".join(values.values())).digest() if values else b""


def is_ca_certificate(certificate: Key) -> bool:
    """Return whether its basic constraints mark a CA."""
    from asn1crypto.x509 import Certificate

    try:
        extensions = Certificate.load(certificate.der)["tbs_certificate"]["extensions"]
        return any(
            extension["extn_id"].native == "basic_constraints" and extension["extn_value"].native["ca"]
            for extension in extensions
        )
    except KeyError, TypeError, ValueError:
        return False


def _contents(der: bytes) -> Iterator[bytes]:
    """Yield the content of each DER value in a row."""
    from asn1crypto import parser

    while der:
        *_, content, _trailer = parser.parse(der)
        yield content
        der = der[parser.peek(der) :]
