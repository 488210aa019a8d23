"""Tells a certificate that is not strictly encoded from a damaged one.

`cryptography` reads only strict DER. OpenSSL also accepts a default that is written out, such as `critical` FALSE, or
`*`, `&` and `_` in a PrintableString, so the operator's own tools show nothing wrong with such a certificate.
"""

from hsmctl.base.errors import HsmctlError, UsageError

_LOOSE_PARTS = {
    "EncodedDefault": ": it writes out a default value, such as critical FALSE",
    "PrintableString": ": a PrintableString holds a character such as *, & or _",
}
"""What is wrong, by a word in the error of `cryptography`."""


def refuse_loose_encoding(
    error: Exception, what: str, certificates: bytes | str = b"", kind: type[HsmctlError] = UsageError
) -> None:
    """Raise an error of this `kind` if `cryptography` has failed to parse `what` only because it is strict.

    Args:
        certificates: The data as DER or PEM text, for OpenSSL to try. Without it, only the usual causes are known.
    """
    if is_parse_error(error) and (_openssl_reads(certificates) if certificates else _loose_part(error)):
        raise not_strictly_encoded(error, what, kind) from error


def is_parse_error(error: Exception) -> bool:
    """Return whether an error of `cryptography` is about the ASN.1 encoding."""
    return "ParseError" in str(error)


def not_strictly_encoded(error: Exception, what: str, kind: type[HsmctlError] = UsageError) -> HsmctlError:
    """Return the error for something that OpenSSL reads, and `cryptography` has refused with this error."""
    hint = "have it issued again in strict DER; OpenSSL reads it as it is, but hsmctl cannot"
    return kind(f"cannot read {what}", f"it is not strictly encoded{_loose_part(error)}", hint)


def _loose_part(error: Exception) -> str:
    return next((part for word, part in _LOOSE_PARTS.items() if word in str(error)), "")


def _openssl_reads(certificates: bytes | str) -> bool:
    import ssl

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except ssl.SSLError, TypeError:  # TypeError: the text is not ASCII
        return False
    return True
