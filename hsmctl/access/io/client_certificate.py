"""Checks the X.509 certificates of mutual TLS: trust anchors and client certificates.

A *trust anchor* is a CA certificate that is registered on the HSMs; they accept the client certificates that it issued.
The mTLS services use these checks to predict whether the HSMs will accept an anchor or a client, without connecting.
All certificates are passed as PEM text.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from hsmctl.base.certificate_signatures import is_authority, is_issued_by, weak_hash
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError, reason
from hsmctl.base.pem import read_certificates
from hsmctl.host.rules.mtls import ANCHOR_EXPIRED, CERTIFICATE_EXPIRED, MAX_ANCHOR_BYTES

_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_RSA_BITS = (2048, 3072, 4096)
"""The RSA key sizes that CloudHSM accepts for a trust anchor (user guide, getting started with mTLS)."""


class ClientCertificates:
    """Checks certificates with `cryptography`."""

    def read_anchor(self, path: str) -> str:
        """Read a trust anchor from a file on this machine, in PEM.

        Raises:
            UsageError: it is not a CA certificate, its key is not allowed, or it is too long (user guide, mTLS).
        """
        try:
            text = read_certificates(Path(path))
        except OSError as error:
            raise UsageError(path, reason(error), "give a PEM file with the CA of the client certificates") from error
        if len(text.encode()) > MAX_ANCHOR_BYTES:
            raise UsageError(
                path, f"a trust anchor can have at most {MAX_ANCHOR_BYTES} bytes", "register the CA certificate alone"
            )
        certificate = _parse_first_certificate(text, path)
        if not is_authority(certificate):
            raise UsageError(path, "not a CA certificate", "register the CA that issued the client certificates")
        _check_key(certificate, path)
        return text

    def expires_at(self, certificate: str) -> datetime:
        """Return when a certificate in PEM expires.

        Raises:
            UsageError: it is not a certificate.
        """
        return _parse_first_certificate(certificate, "certificate").not_valid_after_utc

    def check(self, certificate: str, anchors: Sequence[str], until: datetime) -> None:
        """Check that a trust anchor issued the certificate and that it is valid until this time.

        Raises:
            Conflict: no anchor issued it, or it expires earlier.
            UsageError: it is not a certificate.
        """
        parsed_certificate = _parse_first_certificate(certificate, "client certificate")
        if hash_name := weak_hash(parsed_certificate):
            raise Conflict(
                "client certificate", f"it has a weak signature ({hash_name})", "have it signed with SHA-256"
            )
        if _find_issuing_anchor(certificate, anchors) is None:
            raise Conflict(
                "client certificate",
                "it was not issued by a registered trust anchor",
                Command("mtls status", cluster=SAME_CLUSTER),
            )
        if parsed_certificate.not_valid_after_utc < until:
            raise Conflict(
                "client certificate",
                f"it expires {parsed_certificate.not_valid_after_utc:%Y-%m-%d}",
                "issue a new certificate",
            )

    def rejection_reason(self, certificate: str, anchors: Sequence[str] | None, now: datetime) -> str:
        """Return why an HSM with these trust anchors would reject a client's certificate; empty if not.

        If `anchors` is None, they are unknown, and only the certificate itself is judged.
        """
        try:
            leaf = _parse_first_certificate(certificate, "client certificate")
        except UsageError:
            return "its client certificate is not in PEM"
        if leaf.not_valid_after_utc < now:
            return CERTIFICATE_EXPIRED.format(leaf.not_valid_after_utc)
        if anchors is None:
            return ""
        anchor = _find_issuing_anchor(certificate, anchors)
        if anchor is None:
            return f"no trust anchor vouches for its client certificate, issued by {leaf.issuer.rfc4514_string()}"
        if anchor.not_valid_after_utc < now:
            return ANCHOR_EXPIRED.format(anchor.not_valid_after_utc)
        return ""


def _parse_first_certificate(text: str, what: str) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificates(text.encode())[0]
    except (ValueError, IndexError) as error:
        raise UsageError(what, "not a certificate in PEM", "openssl x509 -noout -in FILE") from error


def _all_certificates(text: str) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(text.encode())
    except ValueError:
        return []


def _find_issuing_anchor(certificate: str, anchors: Sequence[str]) -> x509.Certificate | None:
    """Return the anchor that issued a PEM text's first certificate, directly or through the others in it."""
    trusted = [parsed for anchor in anchors for parsed in _all_certificates(anchor)]
    link, *intermediates = _all_certificates(certificate)
    while True:
        for anchor in trusted:
            if is_issued_by(link, anchor):
                return anchor
        issuers = [issuer for issuer in intermediates if is_authority(issuer) and is_issued_by(link, issuer)]
        if not issuers:
            return None
        link = issuers[0]
        intermediates.remove(link)


def _check_key(certificate: x509.Certificate, path: str) -> None:
    """Refuse a key that CloudHSM does not accept."""
    key = certificate.public_key()
    is_allowed_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS
    is_allowed_ec = isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, _CURVES)
    if not is_allowed_rsa and not is_allowed_ec:
        raise UsageError(
            path, "CloudHSM accepts EC P-256, P-384, P-521 and RSA 2048, 3072, 4096", "use a CA with such a key"
        )
