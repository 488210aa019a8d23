"""Checks the X.509 certificates of mutual TLS: trust anchors and client certificates.

The mTLS services use these checks to predict whether the HSMs will accept an anchor or a client, without connecting.
All certificates are passed as PEM text.
"""

from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from hsmctl.agent.curves import CA_CURVE_NAMES, curve_named
from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import (
    is_authority,
    is_issued_by,
    issuer_of,
    parse_certificates,
    subject_of,
    weak_hash,
)
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, UsageError, reason
from hsmctl.base.pem import read_certificates
from hsmctl.host.rules.client_check import MOST_SKEW
from hsmctl.host.rules.mtls import ANCHOR_EXPIRED, CERTIFICATE_EXPIRED, MAX_ANCHOR_BYTES

_RSA_BITS = (2048, 3072, 4096)
"""The RSA key sizes that CloudHSM accepts for a trust anchor (user guide, getting started with mTLS)."""


class ClientCertificates:
    """Checks certificates with `cryptography`."""

    def read_anchor(self, path: str) -> str:
        """Read a trust anchor from a file on this machine, in PEM.

        Raises:
            UsageError: it is not a CA certificate, its chain is incomplete, a key is not allowed, or it is too long
                (user guide, mTLS).
        """
        try:
            text = read_certificates(Path(path))
        except OSError as error:
            raise UsageError(path, reason(error), "give a PEM file with the CA of the client certificates") from error
        if len(text.encode()) > MAX_ANCHOR_BYTES:
            raise UsageError(
                path, f"a trust anchor can have at most {MAX_ANCHOR_BYTES} bytes", "register the root CA alone"
            )
        certificate = _parse_first_certificate(text, path)
        if not is_authority(certificate):
            raise UsageError(path, "not a CA certificate", "register the CA that issued the client certificates")
        chain = parse_certificates(text)
        for link in chain:
            _check_key(link, path)
            if not any(is_issued_by(link, issuer) for issuer in chain):
                missing = issuer_of(link).rfc4514_string()
                why = f"its chain lacks {missing}, the issuer of {subject_of(link).rfc4514_string()}"
                raise UsageError(path, why, "put the whole chain into the file, in order up to the root")
        return text

    def expires_at(self, certificate: str) -> datetime:
        """Return when a chain in PEM expires, which is when any of its certificates does.

        Raises:
            UsageError: it is not a certificate.
        """
        first = _parse_first_certificate(certificate, "certificate")
        return _expiry([first, *parse_certificates(certificate)])

    def check(self, certificate: str, anchors: Sequence[str], until: datetime) -> None:
        """Check that a trust anchor issued the certificate and that its chain is valid until this time.

        Raises:
            Conflict: no anchor issued it, or it expires earlier.
            UsageError: it is not a certificate.
        """
        parsed_certificate = _parse_first_certificate(certificate, "client certificate")
        if hash_name := weak_hash(parsed_certificate):
            raise Conflict(
                "client certificate", f"it has a weak signature ({hash_name})", "have it signed with SHA-256"
            )
        links, anchor = _chain_to_anchor(certificate, anchors)
        if not anchor:
            raise Conflict(
                "client certificate",
                "it was not issued by a registered trust anchor",
                Command("mtls status", cluster=SAME_CLUSTER),
            )
        for link in links:
            if link.not_valid_after_utc < until:
                name = "it" if link == parsed_certificate else f"{subject_of(link).rfc4514_string()} in its chain"
                why = f"{name} expires {link.not_valid_after_utc:%Y-%m-%d}"
                raise Conflict("client certificate", why, "issue a new certificate")

    def rejection_reason(self, certificate: str, anchors: Sequence[str] | None, now: datetime) -> str:
        """Return why an HSM with these trust anchors would reject a client's certificate; empty if not.

        If `anchors` is None, they are unknown, and only the certificate itself is judged.
        """
        try:
            leaf = _parse_first_certificate(certificate, "client certificate")
        except UsageError:
            return "its client certificate is not in PEM"
        links, anchor = _chain_to_anchor(certificate, anchors or ())
        if _expiry(links) < now:
            return CERTIFICATE_EXPIRED.format(_expiry(links))
        valid_from = max(link.not_valid_before_utc for link in links)
        if valid_from > now + MOST_SKEW:
            return f"its client certificate is valid only from {valid_from:%Y-%m-%d %H:%M} UTC"
        if anchors is None:
            return ""
        if not anchor:
            return f"no trust anchor vouches for its client certificate, issued by {issuer_of(leaf).rfc4514_string()}"
        if _expiry(anchor) < now:
            return ANCHOR_EXPIRED.format(_expiry(anchor))
        return ""


def _parse_first_certificate(text: str, what: str) -> x509.Certificate:
    try:
        return x509.load_pem_x509_certificates(text.encode())[0]
    except (ValueError, IndexError) as error:
        refuse_loose_encoding(error, what, text)
        raise UsageError(what, "not a certificate in PEM", "openssl x509 -noout -in FILE") from error


def _expiry(chain: Sequence[x509.Certificate]) -> datetime:
    return min(link.not_valid_after_utc for link in chain)


def _chain_to_anchor(pem: str, anchors: Sequence[str]) -> tuple[list[x509.Certificate], list[x509.Certificate]]:
    """Follow a PEM text's first certificate through the others in it, until a trust anchor has issued one.

    Return those certificates, and the anchor's own chain, which is empty if none is reached. Of a CA that was renewed,
    the certificate that lasts longer counts.
    """
    anchor_chains = [parse_certificates(anchor) for anchor in anchors]
    leaf, *intermediates = parse_certificates(pem)
    links = [leaf]
    while True:
        issuing_chains = [chain for chain in anchor_chains if any(is_issued_by(links[-1], ca) for ca in chain)]
        if issuing_chains:
            return links, max(issuing_chains, key=_expiry)
        issuers = [issuer for issuer in intermediates if is_authority(issuer) and is_issued_by(links[-1], issuer)]
        if not issuers:
            return links, []
        links.append(max(issuers, key=lambda issuer: issuer.not_valid_after_utc))
        intermediates = [other for other in intermediates if other not in issuers]


def _check_key(certificate: x509.Certificate, path: str) -> None:
    """Refuse a key that CloudHSM does not accept."""
    key = certificate.public_key()
    is_allowed_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS
    is_allowed_ec = isinstance(key, ec.EllipticCurvePublicKey) and curve_named(key.curve.name).suits_cloudhsm_ca
    if not is_allowed_rsa and not is_allowed_ec:
        raise UsageError(
            path, f"CloudHSM accepts EC {CA_CURVE_NAMES} and RSA 2048, 3072, 4096", "use a CA with such a key"
        )
