"""Parses the certificates of services, verifies their chains, and orders them as a TLS server sends them.

`integration apply` uses this module to attach the operator's certificates to a key, and `integration check` to verify
those on the host. Certificates are passed as PEM text.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import issuer_of, subject_of
from hsmctl.base.command import Blank
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import Finding
from hsmctl.base.text_format import printable
from hsmctl.integration.rules.finding import bad, ok, warn
from hsmctl.integration.rules.integration import SERVERS, Integration, ServiceKey
from hsmctl.integration.rules.key_checks import ServiceCertificate
from hsmctl.key.io.certificates import extension
from hsmctl.key.io.chains import CertificateChain, is_root, paths_of
from hsmctl.key.io.requested_extensions import names_of, usages_of


def read_certificates(pem: str, source: str) -> list[ServiceCertificate]:
    """Parse all certificates in PEM text; raise Conflict if there is none or one is damaged.

    Args:
        source: Where the text comes from, for the error message.
    """
    try:
        return [_to_service_certificate(certificate) for certificate in x509.load_pem_x509_certificates(pem.encode())]
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        refuse_loose_encoding(error, source, pem, Conflict)
        raise Conflict(source, "it holds no valid certificate", "give the certificate with --cert") from error


def attach_chain(key: ServiceKey, leaf_pem: str, issuers_pem: str, installed_pem: str, now: datetime) -> ServiceKey:
    """Return the key with its certificate, the ordered chain of issuers, and the root.

    Raises Conflict if clients would reject the chain.

    Args:
        issuers_pem: Certificates in any order, from which the issuers are picked.
        installed_pem: The server's present certificates, which supply the issuers that those lack.
    """
    first, *others = x509.load_pem_x509_certificates((leaf_pem + issuers_pem).encode())
    installed = certificates_in(installed_pem)
    chain = CertificateChain.of(first, others, now, installed)
    roots = list(filter(is_root, (*others, *installed)))
    if chain.fault(now) or not _path_to_root(first, [*chain.intermediates, *roots], now):
        # A cross-certificate that has expired, or that leads elsewhere, must not displace the path to a known root.
        chain = _path_to_root(first, [*others, *roots], now) or chain
    if fault := chain.fault(now):
        raise Conflict(f"the certificate chain of {key.label} is not valid", fault, "ask the CA for its current chain")
    return replace(key, certificate=_to_pem(chain.path[0], *chain.intermediates), root=_root_pem(chain))


def with_known_root(key: ServiceKey, installed: ServiceKey) -> ServiceKey:
    """Return the key with the installed root if its chain has none, so that `check` asks for the missing issuer.

    A root that has the name of that issuer and has not signed is known to be outdated. A self-signed
    certificate of the service is recorded as its own root, and is none for its successor.
    """
    missing = issuer_of(certificates_in(key.certificate)[-1])
    roots = [root for root in certificates_in(installed.root) if root not in certificates_in(installed.certificate)[:1]]
    if key.root or any(subject_of(root) == missing for root in roots):
        return key
    return replace(key, root=_to_pem(*roots))


def complete_chain(ca_pem: str, installed_pem: str, now: datetime) -> str:
    """Return a CA's certificates, followed by the installed issuers that they lack."""
    first, *others = x509.load_pem_x509_certificates(ca_pem.encode())
    chain = CertificateChain.of(first, others, now, certificates_in(installed_pem))
    return ca_pem + _to_pem(*(issuer for issuer in chain.path[1:] if issuer not in others))


def root_of(ca_pem: str, now: datetime) -> str:
    """Return the root among a CA's certificates as PEM, or an empty string if there is none.

    Args:
        ca_pem: The CA's own certificate, followed by any others.
    """
    first, *others = x509.load_pem_x509_certificates(ca_pem.encode())
    return _root_pem(CertificateChain.of(first, others, now))


def chain_finding(integration: Integration, key: ServiceKey, sent_pem: str, now: datetime) -> Finding:
    """Check whether clients can verify the certificates that a service sends for this key.

    Any path to a root will do. A missing issuer above an intermediate is accepted if no root is known, because it is
    probably the root.

    Args:
        sent_pem: The key's certificate, followed by the issuers that the server sends.
    """
    first, *others = x509.load_pem_x509_certificates((sent_pem + key.root).encode())
    chain = _path_to_root(first, others, now) or CertificateChain.of(first, others, now)
    check_name = "chain"
    chain_name = f"the chain of {key.label}"
    fix = (
        integration.command("apply").with_changes(options={"--cert": Blank("FILE")})
        + ", with the certificate and those of all its issuers, including the root"
    )
    if fault := chain.fault(now):
        return bad(check_name, f"{chain_name} is not valid: {fault}", fix)
    if not chain.missing_issuer:
        return ok(
            check_name, f"{chain_name} is verified up to its root" if chain.path[1:] else f"{key.label} is self-signed"
        )
    if key.root:
        root = printable(read_certificates(key.root, f"the record of {integration}")[0].subject)
        says = f"{chain_name} lacks the issuer {chain.missing_issuer}, and does not reach its root {root}"
        return warn(check_name, says, fix)
    if chain.intermediates:  # CAs hand out chains without their root
        return ok(
            check_name,
            f"{chain_name} is verified up to its last issuer, {chain.missing_issuer}, which clients must have",
        )
    message = (
        f"{chain_name} does not include the issuer {chain.missing_issuer}; "
        "clients cannot verify it unless that is a root "
        "that they trust"
    )
    return warn(check_name, message, fix)


def purpose_findings(integration: Integration, key: ServiceKey, sent_pem: str, now: datetime) -> Iterator[Finding]:
    """Yield an error if a web server's certificate, or one of its CAs, does not permit a TLS server.

    Args:
        sent_pem: The key's certificate, followed by the issuers that the server sends.
    """
    if integration.product not in SERVERS:
        return
    first, *others = x509.load_pem_x509_certificates((sent_pem + key.root).encode())
    chain = _path_to_root(first, others, now) or CertificateChain.of(first, others, now)
    install = integration.command("apply").with_changes(options={"--cert": Blank("FILE")})
    fix = "ask the CA for a server certificate, then: " + install
    refused = f"clients refuse the certificate of {key.label}"
    for member in chain.path:
        purposes = extension(member, x509.ExtendedKeyUsage)
        if purposes and ExtendedKeyUsageOID.SERVER_AUTH not in purposes:
            limited = "it" if member == first else f"its issuer {printable(subject_of(member).rfc4514_string())}"
            yield bad("purpose", f"{refused}: {limited} permits only {names_of(purposes)}, and not serverAuth", fix)
            return
    usage = extension(first, x509.KeyUsage)
    if usage and not (usage.digital_signature or usage.key_encipherment or usage.key_agreement):
        yield bad("purpose", f"{refused}: its key usage permits only {', '.join(usages_of(usage))}", fix)


def _path_to_root(first: x509.Certificate, others: list[x509.Certificate], now: datetime) -> CertificateChain | None:
    """Return the shortest chain without a fault that ends in a root among the others; None if there is none."""
    chains = (CertificateChain(path, ()) for path in paths_of(first, others) if is_root(path[-1]))
    return next((chain for chain in chains if not chain.fault(now)), None)


def certificates_in(pem: str) -> list[x509.Certificate]:
    """Return the certificates in a text that somebody may have edited."""
    certificates = []
    for block in re.findall("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----", pem):
        with suppress(ValueError, x509.InvalidVersion):
            certificates.append(x509.load_pem_x509_certificate(block.encode()))
    return certificates


def _root_pem(chain: CertificateChain) -> str:
    """Return the root that the chain reaches, or else a supplied root that it does not reach; empty if none."""
    roots = (certificate for certificate in (chain.path[-1], *chain.unused) if is_root(certificate))
    return next(map(_to_pem, roots), "")


def _to_pem(*certificates: x509.Certificate) -> str:
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)


def _to_service_certificate(certificate: x509.Certificate) -> ServiceCertificate:
    return ServiceCertificate(
        pem=_to_pem(certificate),
        subject=subject_of(certificate).rfc4514_string(),
        public_key=certificate.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode(),
        names=tuple(str(name.value) for name in extension(certificate, x509.SubjectAlternativeName) or ()),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
    )
