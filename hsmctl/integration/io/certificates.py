"""Reads the certificates of services, verifies their chains, and orders them as a TLS server sends them."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from hsmctl.base.command import Blank
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import Finding
from hsmctl.integration.rules.finding import bad, ok, warn
from hsmctl.integration.rules.integration import Integration, ServiceKey
from hsmctl.integration.rules.key_checks import ServiceCertificate
from hsmctl.key.io.certificates import extension
from hsmctl.key.io.chains import CertificateChain, is_root


def read_certificates(pem: str, what: str) -> list[ServiceCertificate]:
    """The certificates in a text; raises Conflict if there is none or one is damaged."""
    try:
        return [_certificate(each) for each in x509.load_pem_x509_certificates(pem.encode())]
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise Conflict(what, "it holds no valid certificate", "give the certificate with --cert") from error


def with_chain(key: ServiceKey, own: str, given: str, now: datetime) -> ServiceKey:
    """The key with a certificate and its issuers among those given, PEM; raises Conflict if clients refuse them."""
    chain = _chain(own + given, now)
    if fault := chain.fault(now):
        raise Conflict(f"the certificate chain of {key.label} is not valid", fault, "ask the CA for its current chain")
    return replace(key, certificate=_pem(chain.path[0], *chain.sent), root=_root(chain))


def root_of(authorities: str, now: datetime) -> str:
    """The root among the certificates of a CA, which begin with its own; PEM."""
    return _root(_chain(authorities, now))


def chain_finding(one: Integration, key: ServiceKey, sent: str, now: datetime) -> Finding:
    """Whether clients can verify the certificates that a service sends, PEM."""
    chain = _chain(sent + key.root, now)
    what = "chain"
    its = f"the chain of {key.label}"
    fix = (
        one.command("apply").changed(options={"--cert": Blank("FILE")})
        + ", with the certificate and those of all its issuers"
    )
    if fault := chain.fault(now):
        return bad(what, f"{its} is not valid: {fault}", fix)
    if not chain.missing:
        return ok(what, f"{its} is verified up to its root" if chain.path[1:] else f"{key.label} is self-signed")
    if key.root:
        return warn(what, f"{its} lacks the intermediate certificate {chain.missing}, and does not reach its root", fix)
    if chain.sent:  # CAs hand out chains without their root
        return ok(what, f"{its} is verified up to its last issuer, {chain.missing}, which clients must have")
    says = (
        f"{its} does not include the issuer {chain.missing}; clients cannot verify it unless that is a root "
        "that they trust"
    )
    return warn(what, says, fix)


def _chain(pem: str, now: datetime) -> CertificateChain:
    first, *others = x509.load_pem_x509_certificates(pem.encode())
    return CertificateChain.of(first, others, now)


def _root(chain: CertificateChain) -> str:
    """The root that it reaches, else one that was given and that it should reach."""
    roots = (each for each in (chain.path[-1], *chain.unused) if is_root(each))
    return next(map(_pem, roots), "")


def _pem(*certificates: x509.Certificate) -> str:
    return "".join(each.public_bytes(Encoding.PEM).decode() for each in certificates)


def _certificate(certificate: x509.Certificate) -> ServiceCertificate:
    return ServiceCertificate(
        pem=_pem(certificate),
        subject=certificate.subject.rfc4514_string(),
        public_key=certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
        names=tuple(str(name.value) for name in extension(certificate, x509.SubjectAlternativeName) or ()),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )
