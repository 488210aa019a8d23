"""The names and extensions of X.509 requests and certificates."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TypeVar

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import NameOID

from hsmctl.base.errors import UsageError

E = TypeVar("E", bound=x509.ExtensionType)
_MORE_ATTRIBUTES = {
    "EMAILADDRESS": NameOID.EMAIL_ADDRESS,
    "E": NameOID.EMAIL_ADDRESS,
    "S": NameOID.STATE_OR_PROVINCE_NAME,
    "SERIALNUMBER": NameOID.SERIAL_NUMBER,
    "POSTALCODE": NameOID.POSTAL_CODE,
    "TITLE": NameOID.TITLE,
    "GN": NameOID.GIVEN_NAME,
    "SN": NameOID.SURNAME,
}
"""Attributes that OpenSSL, keytool and Windows write, and RFC 4514 does not name."""
_DNS_NAME = re.compile(r"(\*\.)?([\w-]{1,63}\.)*(?!\d+$)[\w-]{1,63}", re.ASCII)
_CLOCK_SKEW = timedelta(minutes=5)


def parse_subject(text: str) -> x509.Name:
    """A name as RFC 4514 writes it, also with blanks, or as OpenSSL's `/O=Example/CN=www`.

    Raises:
        UsageError: It has another form.
    """
    parts = re.findall(r"(?:\\.|[^,])+", text)
    if text.startswith("/"):
        fields = reversed(re.findall(r"(?:\\.|[^/])+", text))
        parts = [re.sub(r'(?<!\\)([,;"<>])', r"\\\1", field.replace("\\/", "/")) for field in fields]
    pairs = (re.sub(r"(?<!\\) +$", "", part).partition("=") for part in parts)
    usual = ",".join(name.strip().upper() + equals + value.lstrip() for name, equals, value in pairs)
    try:
        return x509.Name.from_rfc4514_string(usual, _MORE_ATTRIBUTES)
    except ValueError as error:
        why = str(error) or r"it is not a list of NAME=VALUE (RFC 4514); a comma in a value is written \,"
        raise UsageError(f"invalid subject {text}", why, "--subject CN=www.example.com,O=Example") from error


def alternative_names(hosts: Iterable[str]) -> x509.SubjectAlternativeName:
    """The extension for DNS names and IP addresses; an item can be a list with commas, as OpenSSL takes it.

    Raises:
        UsageError: An item is neither.
    """
    single = (re.sub("^(DNS|IP):", "", each.strip()) for host in hosts for each in host.split(","))
    return x509.SubjectAlternativeName(dict.fromkeys(map(_host, single)))


def new_certificate(
    subject: x509.Name, public: CertificatePublicKeyTypes, now: datetime, end: datetime
) -> x509.CertificateBuilder:
    """The fields that every certificate has, except its issuer."""
    builder = x509.CertificateBuilder().subject_name(subject).public_key(public)
    builder = (
        builder.serial_number(x509.random_serial_number()).not_valid_before(now - _CLOCK_SKEW).not_valid_after(end)
    )
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)


def key_usage(*, ca: bool, encrypts: bool = False) -> x509.KeyUsage:
    """The key usage of a CA, or of a key that signs."""
    return x509.KeyUsage(
        digital_signature=not ca,
        content_commitment=False,
        key_encipherment=encrypts,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=ca,
        crl_sign=ca,
        encipher_only=False,
        decipher_only=False,
    )


def extension(of: x509.Certificate | x509.CertificateSigningRequest, kind: type[E]) -> E | None:
    """An extension, or None if it is missing or the extensions cannot be read."""
    try:
        return of.extensions.get_extension_for_class(kind).value
    except (ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return None


def is_authority(of: x509.Certificate | x509.CertificateSigningRequest) -> bool:
    """Whether the basic constraints mark a CA."""
    constraints = extension(of, x509.BasicConstraints)
    return constraints is not None and constraints.ca


def _host(text: str) -> x509.GeneralName:
    with suppress(ValueError):
        return x509.IPAddress(ipaddress.ip_address(text.strip("[]")))
    if not text.isascii():
        raise UsageError(f"invalid host {text}", "certificates hold only ASCII names", "give its xn-- form: idn2 NAME")
    if not _DNS_NAME.fullmatch(text.removesuffix(".")):
        raise UsageError(f"invalid host {text}", "it is not a DNS name or an IP address", "--host www.example.com")
    return x509.DNSName(text.removesuffix("."))
