"""Compares the extensions that a certificate signing request asks for with those that `key issue` grants.

Of a request's extensions, hsmctl copies only those that limit a CA: the operator's options decide what a certificate
permits. `issuing.py` uses this file to warn about each extension that was left out or changed, and to suggest the
options that keep it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from hsmctl.base.text_format import printable
from hsmctl.key.io.alternative_names import name_text
from hsmctl.key.io.certificates import extension, is_authority
from hsmctl.key.io.ordered_extensions import options_for
from hsmctl.key.rules.issuing import LONGEST_PATH, CertificateOrder, CertificateProfile

PURPOSE_OIDS = {
    CertificateProfile.SERVER: ExtendedKeyUsageOID.SERVER_AUTH,
    CertificateProfile.CLIENT: ExtendedKeyUsageOID.CLIENT_AUTH,
    CertificateProfile.CODE_SIGNING: ExtendedKeyUsageOID.CODE_SIGNING,
}
_KEY_USAGES = {
    "digital_signature": "digitalSignature",
    "content_commitment": "nonRepudiation",
    "key_encipherment": "keyEncipherment",
    "data_encipherment": "dataEncipherment",
    "key_agreement": "keyAgreement",
    "key_cert_sign": "keyCertSign",
    "crl_sign": "cRLSign",
}
"""OpenSSL's names, by the attributes of `x509.KeyUsage`."""
_OID_NAMES = {
    ExtendedKeyUsageOID.SERVER_AUTH: "serverAuth",
    ExtendedKeyUsageOID.CLIENT_AUTH: "clientAuth",
    ExtendedKeyUsageOID.CODE_SIGNING: "codeSigning",
    ExtendedKeyUsageOID.EMAIL_PROTECTION: "emailProtection",
    ExtendedKeyUsageOID.TIME_STAMPING: "timeStamping",
    ExtendedKeyUsageOID.OCSP_SIGNING: "OCSPSigning",
    ExtendedKeyUsageOID.SMARTCARD_LOGON: "msSmartcardLogin",
    ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE: "anyExtendedKeyUsage",
    ExtensionOID.CERTIFICATE_POLICIES: "certificatePolicies",
    ExtensionOID.CRL_DISTRIBUTION_POINTS: "crlDistributionPoints",
    ExtensionOID.AUTHORITY_INFORMATION_ACCESS: "authorityInfoAccess",
    ExtensionOID.SUBJECT_INFORMATION_ACCESS: "subjectInfoAccess",
    ExtensionOID.ISSUER_ALTERNATIVE_NAME: "issuerAltName",
    ExtensionOID.NAME_CONSTRAINTS: "nameConstraints",
    ExtensionOID.POLICY_CONSTRAINTS: "policyConstraints",
    ExtensionOID.POLICY_MAPPINGS: "policyMappings",
    ExtensionOID.INHIBIT_ANY_POLICY: "inhibitAnyPolicy",
    ExtensionOID.FRESHEST_CRL: "freshestCRL",
    ExtensionOID.OCSP_NO_CHECK: "noCheck",
    ExtensionOID.TLS_FEATURE: "tlsfeature",
    x509.ObjectIdentifier("2.16.840.1.113730.1.1"): "nsCertType",
    x509.ObjectIdentifier("2.16.840.1.113730.1.13"): "nsComment",
}


def requested_purposes(request: x509.CertificateSigningRequest) -> list[CertificateProfile]:
    """Return the purposes of a request that `--for` can give."""
    requested_oids = extension(request, x509.ExtendedKeyUsage) or ()
    purposes = [purpose for purpose, oid in PURPOSE_OIDS.items() if oid in requested_oids]
    return [CertificateProfile.CA, *purposes] if is_authority(request) else purposes


def purpose_options(purposes: Sequence[CertificateProfile]) -> str:
    """Return the options of `key issue` that give these purposes."""
    return " ".join(f"--for {purpose}" for purpose in purposes)


@dataclass(frozen=True, slots=True)
class RequestComparison:
    """A request, and the certificate that `order` has given it."""

    request: x509.CertificateSigningRequest
    certificate: x509.Certificate
    order: CertificateOrder
    permits: Callable[[CertificateOrder], bool]
    """Whether the CA could also issue this other order."""

    def warnings(self) -> Iterator[str]:
        """Yield what differs. Key identifiers, criticality and usages that the key cannot have do not count."""
        issued = [granted.value for granted in self.certificate.extensions]
        for requested in (requested for requested in self.request.extensions if requested.value not in issued):
            match requested.value:
                case x509.SubjectKeyIdentifier() | x509.AuthorityKeyIdentifier():
                    continue
                case x509.BasicConstraints() as constraints:
                    yield from self._constraints(constraints)
                case x509.ExtendedKeyUsage() as purposes:
                    yield from self._purposes(purposes)
                case x509.KeyUsage() as usage:
                    yield from self._key_usage(usage)
                case x509.SubjectAlternativeName() as names:
                    yield from self._names(names)
                case other:
                    yield from self._other(other)

    def _constraints(self, requested: x509.BasicConstraints) -> Iterator[str]:
        levels = requested.path_length
        if not requested.ca:
            if self.order.is_for_ca:
                yield "the request's basicConstraints exclude a CA, but this is a CA certificate; omit --for ca"
        elif not self.order.is_for_ca:
            asked = f"the request's basicConstraints ask for a CA, but this is a {self.order.purposes[0]} certificate"
            yield asked + self._advice(requested_purposes(self.request), levels or 0)
        elif levels != self.order.path_length:
            asked = "no limit on the path length" if levels is None else f"the path length {levels}"
            warning = (
                f"the request's basicConstraints ask for {asked}, but the certificate has {self.order.path_length}"
            )
            if levels is None or levels > LONGEST_PATH:
                yield f"{warning}; --path-length gives the levels of CAs below it"
            else:
                yield warning + self._advice((), levels)

    def _purposes(self, requested: x509.ExtendedKeyUsage) -> Iterator[str]:
        issued = extension(self.certificate, x509.ExtendedKeyUsage) or ()
        wanted = requested_purposes(self.request)
        if self.order.is_for_ca and CertificateProfile.CA not in wanted:
            wanted.insert(0, CertificateProfile.CA)
        without_option = [oid for oid in requested if oid not in PURPOSE_OIDS.values()]
        advice = self._advice(wanted) if len(without_option) < len(requested) else ""
        asked = "the request's extendedKeyUsage"
        if dropped := [purpose for purpose, oid in PURPOSE_OIDS.items() if oid in requested and oid not in issued]:
            yield f"{asked} asks for {' and '.join(dropped)} use, which was left out{advice}"
        elif added := [oid for oid in issued if oid not in requested]:
            yield f"{asked} lacks {names_of(added)}, which the certificate permits{advice}"
        if left_out := [oid for oid in without_option if oid not in issued]:
            yield _not_issued(f"{asked} asks for {names_of(left_out)}")

    def _key_usage(self, usage: x509.KeyUsage) -> Iterator[str]:
        key = self.request.public_key()
        requested = usages_of(usage)
        issued = usages_of(extension(self.certificate, x509.KeyUsage))
        # Many templates ask for these whatever the key is.
        impossible = set() if isinstance(key, rsa.RSAPublicKey) else {"keyEncipherment", "dataEncipherment"}
        if not isinstance(key, ec.EllipticCurvePublicKey):
            impossible |= {"keyAgreement", "encipherOnly", "decipherOnly"}
        dropped = [name for name in requested if name not in (*issued, *impossible)]
        givers: dict[CertificateProfile, tuple[str, ...]] = {}
        if not self.order.is_for_ca:
            givers[CertificateProfile.CA] = ("keyCertSign", "cRLSign")
            givers[CertificateProfile.SERVER] = ("keyEncipherment",)
        for purpose, usages in givers.items():
            if names := [name for name in dropped if name in usages]:
                dropped = [name for name in dropped if name not in usages]
                yield f"the request's keyUsage asks for {', '.join(names)}, which only --for {purpose} gives"
        if dropped:
            yield _not_issued(f"the request's keyUsage asks for {', '.join(dropped)}")
        if added := [name for name in issued if name not in requested]:
            yield f"the request's keyUsage lacks {', '.join(added)}, which the certificate permits"

    def _names(self, requested: x509.SubjectAlternativeName) -> Iterator[str]:
        issued = extension(self.certificate, x509.SubjectAlternativeName) or ()
        if set(requested) != set(issued):
            names = printable(", ".join(map(name_text, requested)))
            yield f"the request's subjectAltName has other names: {names}; to keep them, omit --host"

    def _other(self, requested: x509.ExtensionType) -> Iterator[str]:
        asked = f"the request asks for {names_of([requested.oid])}"
        issued = extension(self.certificate, type(requested)) if options_for(requested) else None
        options = options_for(requested) - {None}
        if not options:
            yield _not_issued(asked)
            return
        if options != options_for(issued):
            change = "which was left out" if issued is None else "which was changed"
            yield f"{asked}, {change}; to keep it, issue it with {' '.join(sorted(map(str, options)))}"
        if None in options_for(requested):
            yield _not_issued(f"{asked} with more than OIDs and URLs")

    def _advice(self, purposes: Sequence[CertificateProfile], path_length: int | None = None) -> str:
        """Return the end of a warning: the options for these purposes and this path length, if the CA permits them."""
        options = purpose_options(purposes)
        if path_length is not None and path_length != self.order.path_length:
            options += f" --path-length {path_length}"
        levels = self.order.path_length if path_length is None else path_length
        if not self.permits(replace(self.order, purposes=tuple(purposes) or self.order.purposes, path_length=levels)):
            return f"; this CA does not permit {options.strip()}"
        return f"; to keep it, issue it with {options.strip()}"


def usages_of(usage: x509.KeyUsage | None) -> list[str]:
    """Return OpenSSL's names of the key usages."""
    names = [name for attribute, name in _KEY_USAGES.items() if getattr(usage, attribute, False)]
    if usage and usage.key_agreement:  # the last two can be read only then
        names += ["encipherOnly"] * usage.encipher_only + ["decipherOnly"] * usage.decipher_only
    return names


def names_of(oids: Iterable[x509.ObjectIdentifier]) -> str:
    """Return OpenSSL's names of purposes or extensions, as a list in a sentence."""
    return ", ".join(_OID_NAMES.get(oid, oid.dotted_string) for oid in oids)


def _not_issued(asked: str) -> str:
    return f"{asked}, which hsmctl does not issue and left out"
