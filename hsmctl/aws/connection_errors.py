"""Explains why botocore could not connect to AWS because of TLS or a proxy.

Retrying does not help with these failures, so each becomes an error whose hint names the setting to correct, such as
the CA bundle or HTTPS_PROXY. `session.py` and `errors.py` pass botocore's exceptions here.
"""

import ssl
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from hsmctl.aws.foreign_answers import PROXY_DENIALS
from hsmctl.base.errors import Unreachable

_CHECK_ADDRESSES = "check the endpoint URL and the proxy (HTTPS_PROXY, NO_PROXY)"
_FALLBACK_VARIABLE = "REQUESTS_CA_BUNDLE"
"""The variable of the `requests` library. botocore reads it only if AWS's own settings name no bundle."""
_UNKNOWN_CA = frozenset({2, 18, 19, 20, 21})
"""OpenSSL's X509_V_ERR codes for a chain that ends at no trusted certificate."""
_OUT_OF_DATE = frozenset({9, 10})
"""OpenSSL's codes for a certificate that is not valid yet, or has expired."""


class CaBundle(NamedTuple):
    """The file with the trusted CAs, and the setting that names it."""

    path: str
    setting: str


def ca_bundle_in_use(configured: str | None, environ: Mapping[str, str]) -> CaBundle | None:
    """Return the CA bundle that botocore uses instead of its built-in one, or None.

    Args:
        configured: The value of botocore's configuration variable `ca_bundle`.
    """
    if configured and environ.get("AWS_CA_BUNDLE"):
        return CaBundle(configured, "AWS_CA_BUNDLE")
    if configured:
        return CaBundle(configured, "ca_bundle of the profile")
    if path := environ.get("REQUESTS_CA_BUNDLE"):
        return CaBundle(path, _FALLBACK_VARIABLE)
    return None


def tls_error(action: str, error: BaseException, ca_bundle: CaBundle | None) -> Unreachable | None:
    """Return an error for the permanent cause of botocore's SSLError; None if the connection only broke.

    Args:
        action: The request as IAM names it, such as `cloudhsm:DescribeClusters`.
    """
    for cause in _causes(error):
        if isinstance(cause, ssl.SSLCertVerificationError):
            why = f"the server's certificate is not trusted: {cause.verify_message.rstrip('.')}"
            return Unreachable(action, why, _certificate_hint(cause.verify_code, ca_bundle))
        if isinstance(cause, ValueError):  # urllib3 compares the host name itself
            return Unreachable(action, f"the server's certificate is for another name: {cause}", _CHECK_ADDRESSES)
        if isinstance(cause, FileNotFoundError | PermissionError | IsADirectoryError) and ca_bundle:
            return _unusable_bundle(ca_bundle, str(cause.strerror))
        if isinstance(cause, ssl.SSLError) and getattr(cause, "library", None) in ("X509", "PEM") and ca_bundle:
            return _unusable_bundle(ca_bundle, "it holds no PEM certificate")
        if isinstance(cause, ssl.SSLError) and getattr(cause, "reason", None) == "WRONG_VERSION_NUMBER":
            hint = "check the endpoint URL; the URL in HTTPS_PROXY usually begins with http://"
            return Unreachable(action, "the server does not speak TLS", hint)
    return None


def proxy_error(action: str, error: BaseException) -> Unreachable:
    """Return an error for botocore's ProxyConnectionError that includes what the proxy answered.

    botocore has already masked the password in the proxy's URL.
    """
    why = str(error)
    *_, first_cause = _causes(error)
    if isinstance(first_cause, OSError):
        why += f" ({first_cause.strerror or first_cause})"
    is_denied = any(f"Tunnel connection failed: {status}" in why for status in PROXY_DENIALS)
    hint = "check the address and login in HTTPS_PROXY, and that the proxy allows AWS"
    return Unreachable(action, why, hint).as_outage(when=not is_denied)


def _certificate_hint(code: int, ca_bundle: CaBundle | None) -> str:
    if code in _OUT_OF_DATE:
        return "check the clock of this machine, and the certificate of a proxy that inspects TLS"
    if code not in _UNKNOWN_CA:
        return _CHECK_ADDRESSES
    if ca_bundle and ca_bundle.setting != _FALLBACK_VARIABLE:
        return f"{ca_bundle.setting} names {ca_bundle.path}, which lacks the CA of this server or proxy: add it there"
    return "if a proxy inspects TLS, set AWS_CA_BUNDLE, or ca_bundle in the profile, to the file with its CA"


def _unusable_bundle(ca_bundle: CaBundle, why: str) -> Unreachable:
    return Unreachable(f"cannot read the CA bundle {ca_bundle.path}", why, f"correct {ca_bundle.setting}")


def _causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an error, then each error that led to it."""
    cause: BaseException | None = error
    while cause is not None:
        yield cause
        cause = cause.__cause__ or cause.__context__
