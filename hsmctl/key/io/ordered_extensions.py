"""Turns the policies and addresses of a `CertificateOrder` into X.509 extensions, and extensions back into options."""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress

from cryptography import x509
from cryptography.x509.oid import AuthorityInformationAccessOID

from hsmctl.base.errors import UsageError
from hsmctl.base.shell_lines import shell_line
from hsmctl.key.io.alternative_names import is_uri
from hsmctl.key.rules.issuing import CertificateOrder

_OCSP = AuthorityInformationAccessOID.OCSP
_CA_ISSUERS = AuthorityInformationAccessOID.CA_ISSUERS


def ordered_extensions(order: CertificateOrder) -> Iterator[x509.ExtensionType]:
    """Yield the extensions for the order's policies and addresses; raises UsageError if one is not valid."""
    if order.policies:
        yield x509.CertificatePolicies(_policies(order.policies))
    if order.crl_urls:
        yield x509.CRLDistributionPoints(
            x509.DistributionPoint([url], None, None, None) for url in _urls(order.crl_urls)
        )
    access = [x509.AccessDescription(_OCSP, url) for url in _urls(order.ocsp_urls)]
    access += (x509.AccessDescription(_CA_ISSUERS, url) for url in _urls(order.issuer_urls))
    if access:
        yield x509.AuthorityInformationAccess(access)


def options_for(extension: x509.ExtensionType | None) -> set[str | None]:
    """Return the options that give the same content, with None among them if a part of it has no option."""
    options: set[str | None] = set()
    match extension:
        case x509.CertificatePolicies():
            for policy in extension:
                oid = policy.policy_identifier.dotted_string
                qualifiers = policy.policy_qualifiers or ()
                urls = [qualifier for qualifier in qualifiers if isinstance(qualifier, str) and _is_url(qualifier)]
                options.update(shell_line(t"--policy-oid {word}") for word in [f"{oid}={url}" for url in urls] or [oid])
                if len(urls) < len(qualifiers):
                    options.add(None)
        case x509.CRLDistributionPoints():
            for point in extension:
                options.update(_url_option("--crl-url", name) for name in point.full_name or ())
                if point.relative_name or point.reasons or point.crl_issuer:
                    options.add(None)
        case x509.AuthorityInformationAccess():
            for description in extension:
                option = {_OCSP: "--ocsp-url", _CA_ISSUERS: "--issuer-url"}.get(description.access_method)
                options.add(option and _url_option(option, description.access_location))
    return options


def _is_url(text: str) -> bool:
    """Return whether it is one address that a client could fetch. Only LDAP's may lack a host (RFC 4516)."""
    has_host = re.match(r"[^:]+://[\w\[]|(?i:ldap):///.", text)
    return is_uri(text) and bool(has_host) and not re.search(r"[,;]\w+://", text)


def _url_option(option: str, name: x509.GeneralName) -> str | None:
    if isinstance(name, x509.UniformResourceIdentifier) and _is_url(name.value):
        return shell_line(t"{option} {name.value}")
    return None


def _policies(words: Iterable[str]) -> Iterator[x509.PolicyInformation]:
    """Parse `OID` and `OID=URL`. A policy may appear only once, so its addresses are joined."""
    urls_by_oid: dict[x509.ObjectIdentifier, list[str]] = {}
    for word in dict.fromkeys(words):
        oid, equals, url = word.partition("=")
        urls_by_oid.setdefault(_oid(oid), []).extend(name.value for name in _urls([url] if equals else []))
    return (x509.PolicyInformation(oid, urls or None) for oid, urls in urls_by_oid.items())


def _oid(text: str) -> x509.ObjectIdentifier:
    with suppress(ValueError):
        return x509.ObjectIdentifier(text)
    raise UsageError(f"invalid policy {text}", "it is not an OID", "write it like 1.3.6.1.4.1.32473.1")


def _urls(texts: Iterable[str]) -> Iterator[x509.UniformResourceIdentifier]:
    for text in dict.fromkeys(texts):
        if not _is_url(text):
            why = "it must be one address, with a scheme and a host, in ASCII characters without blanks"
            hint = "write it like http://pki.example.com/ca; for several, repeat the option"
            raise UsageError(f"invalid URL {text}", why, hint)
        yield x509.UniformResourceIdentifier(text)
