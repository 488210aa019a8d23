"""Builds the chain of a certificate from other certificates, and checks that chain (RFC 5280, 6.1).

Issuers are found by verifying signatures, so the order of the input does not matter. `key issue` uses this to check its
CA's chain, imports to pick a certificate's issuers from a file, and the integration checks for a server's chain.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from hsmctl.base.certificate_signatures import (
    extensions_fault,
    identifier_mismatch,
    is_issued_by,
    issuer_of,
    subject_of,
)
from hsmctl.base.text_format import instant, printable
from hsmctl.key.io.certificates import certified_key, extension, is_authority
from hsmctl.state.rules.succession import Issuance, is_issued_later


@dataclass(frozen=True, slots=True)
class CertificateChain:
    """A certificate, followed by the issuers whose signatures were verified."""

    path: tuple[x509.Certificate, ...]
    unused: tuple[x509.Certificate, ...]
    """The candidate certificates that are not part of the chain."""

    @classmethod
    def of(
        cls,
        first: x509.Certificate,
        others: Sequence[x509.Certificate],
        now: datetime,
        spares: Sequence[x509.Certificate] = (),
    ) -> CertificateChain:
        """Build the chain of `first` from the candidates `others`.

        If an issuer has several certificates, one with the right key identifier is preferred, then a valid one, and
        then a cross-signed one over a self-signed one. Valid `spares` fill in for an issuer that `others` lack.
        """
        path = [first]
        unused = [certificate for certificate in dict.fromkeys(others) if certificate != first]
        while not is_root(path[-1]):
            issuers = [candidate for candidate in unused if is_issued_by(path[-1], candidate)]
            if not issuers:
                usable = (spare for spare in spares if spare not in path and _is_valid(spare, now))
                issuers = [spare for spare in usable if _verifies_under(path[-1], spare)]
            if not issuers:
                break
            best_issuer = max(issuers, key=lambda issuer: _preference(path[-1], issuer, now))
            path.append(best_issuer)
            unused = [candidate for candidate in unused if candidate != best_issuer]
        return cls(tuple(path), tuple(unused))

    @property
    def intermediates(self) -> tuple[x509.Certificate, ...]:
        """The issuers that a TLS server sends: all except the root."""
        return tuple(issuer for issuer in self.path[1:] if not is_root(issuer))

    @property
    def missing_issuer(self) -> str:
        """The name of the missing issuer at which the chain breaks off; empty if it ends in a root."""
        if is_root(self.path[-1]):
            return ""
        return printable(issuer_of(self.path[-1]).rfc4514_string())

    def fault(self, now: datetime, new_levels: int = 0) -> str:
        """Return why clients would reject the chain; empty if no reason is found.

        A chain that ends before a root is a fault only if an unused certificate has the missing issuer's name, but did
        not sign. The validity period of the first certificate is not checked.

        Args:
            new_levels: The CA levels to add for the path length check: 1 if the first certificate is about to issue a
                leaf certificate, 2 if it is about to issue a CA certificate.
        """
        top = self.path[-1]
        if self.missing_issuer and any(subject_of(certificate) == issuer_of(top) for certificate in self.unused):
            return f"{_name(top)} was not signed by the key of the given {self.missing_issuer}"
        # `issuer` is `self.path[index + 1]`, so `self.path[index]` is the certificate that it has signed.
        for index, issuer in enumerate(self.path[1:]):
            if fault := extensions_fault(issuer):
                return fault
            constraints = extension(issuer, x509.BasicConstraints)
            if not _is_valid(issuer, now):
                span = f"from {instant(issuer.not_valid_before_utc)} to {instant(issuer.not_valid_after_utc)}"
                return f"the issuer {_name(issuer)} is valid only {span}"
            digest = self.path[index].signature_hash_algorithm
            if digest and digest.name in ("md5", "sha1"):
                return f"{_name(self.path[index])} is signed with {digest.name}"
            if not may_issue(issuer):
                return f"the issuer {_name(issuer)} is not a CA certificate"
            if field := identifier_mismatch(self.path[index], issuer):
                return f"the issuer {_name(issuer)} does not have the {field} that {_name(self.path[index])} names"
            # Self-issued certificates do not count towards a path length.
            depth = new_levels + sum(subject_of(ca) != issuer_of(ca) for ca in self.path[1 : index + 1])
            if constraints and constraints.path_length is not None and depth > constraints.path_length:
                return (
                    f"the issuer {_name(issuer)} permits {constraints.path_length} levels of CAs below it, not {depth}"
                )
        return ""


def paths_of(first: x509.Certificate, others: Sequence[x509.Certificate]) -> Iterator[tuple[x509.Certificate, ...]]:
    """Yield every path that a verifier could build from `first`, whether or not it has reached a root."""
    paths: list[tuple[x509.Certificate, ...]] = [(first,)]
    for path in paths:  # it grows meanwhile
        yield path
        if is_root(path[-1]):
            continue
        issuers = (issuer for issuer in dict.fromkeys(others) if is_issued_by(path[-1], issuer))
        # CAs can certify each other in a circle.
        paths += [(*path, issuer) for issuer in issuers if not any(has_same_key(issuer, ca) for ca in path[1:])]


def readable_certificates(ders: Iterable[bytes]) -> list[x509.Certificate]:
    """Parse certificates, each once, and leave out those whose key or names cannot be read."""
    certificates = []
    for der in filter(certified_key, dict.fromkeys(ders)):
        with suppress(KeyError, TypeError, ValueError):
            certificate = x509.load_der_x509_certificate(der)
            subject_of(certificate), issuer_of(certificate)  # parsed only when they are read
            certificates.append(certificate)
    return certificates


def chain_of(der: bytes, others: Sequence[bytes], now: datetime) -> list[bytes]:
    """Return a certificate, followed by those of the others that are its issuers; all are DER."""
    first, *candidates = map(x509.load_der_x509_certificate, (der, *others))
    return [member.public_bytes(Encoding.DER) for member in CertificateChain.of(first, candidates, now).path]


def leaves_of(ders: Sequence[bytes]) -> list[bytes]:
    """Return the certificates that have issued none of the others, DER."""
    parsed = {der: x509.load_der_x509_certificate(der) for der in ders}
    return [
        der
        for der, certificate in parsed.items()
        if not any(other != certificate and is_issued_by(other, certificate) for other in parsed.values())
    ]


def is_self_signed(der: bytes) -> bool:
    """Return whether a certificate in DER is a root."""
    return is_root(x509.load_der_x509_certificate(der))


def is_newer(der: bytes, other_der: bytes) -> bool:
    """Return whether a certificate `is_issued_later` than another of the same key."""
    first, other = (
        Issuance(certificate.not_valid_before_utc, certificate.not_valid_after_utc, is_root(certificate))
        for certificate in map(x509.load_der_x509_certificate, (der, other_der))
    )
    return is_issued_later(first, other)


def is_root(certificate: x509.Certificate) -> bool:
    """Return whether the certificate is self-signed."""
    return is_issued_by(certificate, certificate)


def may_issue(certificate: x509.Certificate) -> bool:
    """Return whether verifiers accept it as an issuer. A root of X.509 version 1 counts: it cannot have extensions."""
    usage = extension(certificate, x509.KeyUsage)
    is_v1_root = certificate.version is x509.Version.v1 and is_root(certificate)
    return (is_authority(certificate) or is_v1_root) and (usage is None or usage.key_cert_sign)


def has_same_key(first: x509.Certificate, second: x509.Certificate) -> bool:
    """Return whether two certificates are for one public key."""
    return certified_key(first.public_bytes(Encoding.DER)) == certified_key(second.public_bytes(Encoding.DER))


def _verifies_under(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    return is_issued_by(certificate, issuer) and not identifier_mismatch(certificate, issuer)


def _preference(issued: x509.Certificate, issuer: x509.Certificate, now: datetime) -> tuple[bool, bool, bool, datetime]:
    is_named = not identifier_mismatch(issued, issuer)
    return is_named, _is_valid(issuer, now), not is_root(issuer), issuer.not_valid_after_utc


def _is_valid(certificate: x509.Certificate, now: datetime) -> bool:
    return certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc


def _name(certificate: x509.Certificate) -> str:
    return printable(subject_of(certificate).rfc4514_string())
