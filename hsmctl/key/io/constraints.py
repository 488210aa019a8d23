"""Checks the names and purposes of a new certificate against the restrictions of its CAs (RFC 5280, 4.2.1.10).

The verifier of `cryptography` cannot do this: it needs a signed certificate and a root, and accepts only the key types
of the Web PKI. Where verifiers differ, OpenSSL's reading is taken.
"""

import re
from collections.abc import Iterable, Iterator, Sequence

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from hsmctl.base.certificate_signatures import issuer_of, subject_of
from hsmctl.base.text_format import printable
from hsmctl.key.io.alternative_names import name_text
from hsmctl.key.io.certificates import extension
from hsmctl.key.io.requested_extensions import PURPOSE_OIDS
from hsmctl.key.rules.issuing import CertificateProfile

HOST_NAME = re.compile(r"[\w-]+(\.[\w-]+)+", re.ASCII)
_URI_HOST = re.compile(r"[^:]+://(?:[^/@]*@)?([^/:?#]+)")


def constraint_violations(
    authorities: Sequence[x509.Certificate],
    subject: x509.Name,
    alternative_names: Iterable[x509.GeneralName],
    purposes: Sequence[CertificateProfile],
) -> Iterator[str]:
    """Yield what the CAs forbid. `authorities` begins with the issuer; each also restricts the CAs before it."""
    names = _constrained_names(subject, alternative_names, is_ca=CertificateProfile.CA in purposes)
    for authority in authorities:
        issuer = printable(subject_of(authority).rfc4514_string())
        if constraints := extension(authority, x509.NameConstraints):
            for name in names:
                if not _is_permitted(name, constraints):
                    yield f"the name constraints of {issuer} do not permit {printable(name_text(name))}"
        for purpose in purposes:
            if not _permits_purpose(authority, purpose):
                yield f"the extended key usage of {issuer} does not permit {purpose} certificates"
        if subject_of(authority) != issuer_of(authority):
            own_names = extension(authority, x509.SubjectAlternativeName) or ()
            names += _constrained_names(subject_of(authority), own_names, is_ca=True)


def _permits_purpose(authority: x509.Certificate, purpose: CertificateProfile) -> bool:
    usages = extension(authority, x509.ExtendedKeyUsage)
    if usages is None or purpose is CertificateProfile.CA or PURPOSE_OIDS[purpose] in usages:
        return True
    # For TLS, OpenSSL does not accept "any".
    return purpose is CertificateProfile.CODE_SIGNING and ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE in usages


def _constrained_names(
    subject: x509.Name, alternative_names: Iterable[x509.GeneralName], *, is_ca: bool
) -> list[x509.GeneralName]:
    """Return the names to which constraints apply. Without a DNS name, a leaf's common name can count as one."""
    names = list(alternative_names)
    has_host = any(isinstance(name, x509.DNSName) for name in names)
    for attribute in subject:
        value = str(attribute.value)
        if attribute.oid == NameOID.COMMON_NAME and not (is_ca or has_host) and HOST_NAME.fullmatch(value):
            names.append(x509.DNSName(value))
        elif attribute.oid == NameOID.EMAIL_ADDRESS and re.fullmatch(r"[\w.+-]+@[\w.-]+", value, re.ASCII):
            names.append(x509.RFC822Name(value))
    if subject:
        names.append(x509.DirectoryName(subject))
    return names


def _is_permitted(name: x509.GeneralName, constraints: x509.NameConstraints) -> bool:
    permitted = [subtree for subtree in constraints.permitted_subtrees or () if _kind(subtree) == _kind(name)]
    excluded = [subtree for subtree in constraints.excluded_subtrees or () if _kind(subtree) == _kind(name)]
    if isinstance(name, x509.OtherName | x509.RegisteredID):  # a verifier that cannot compare a name rejects it
        return not (permitted or excluded)
    if any(_is_within(name, subtree) for subtree in excluded):
        return False
    return not permitted or any(_is_within(name, subtree) for subtree in permitted)


def _kind(name: x509.GeneralName) -> object:
    return name.type_id if isinstance(name, x509.OtherName) else type(name)


def _is_within(name: x509.GeneralName, subtree: x509.GeneralName) -> bool:
    if isinstance(name, x509.IPAddress):
        return name.value in subtree.value
    if isinstance(name, x509.DirectoryName):
        beginning = _comparable_parts(subtree.value)
        return _comparable_parts(name.value)[: len(beginning)] == beginning
    text = str(name.value).lower()
    base = str(subtree.value).lower()
    if isinstance(name, x509.DNSName):
        return base in ("", text) or text.endswith("." + base.removeprefix("."))
    if isinstance(name, x509.UniformResourceIdentifier):
        host = _URI_HOST.match(text)
        text = host[1] if host else ""
    elif "@" not in base:
        text = text.rpartition("@")[2]
    return text.endswith(base) if base.startswith((".", "@")) else text == base


def _comparable_parts(name: x509.Name) -> list[str]:
    return [" ".join(part.rfc4514_string().lower().split()) for part in name.rdns]
