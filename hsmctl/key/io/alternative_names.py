"""Parses and prints X.509 subject alternative names (RFC 5280, 4.2.1.6).

`alternative_names` turns the values of --host, --uri and --email into the extension for a request or certificate.
`name_text` formats a name for output, with OpenSSL's prefixes.
"""

import ipaddress
import re
from collections.abc import Iterable
from contextlib import suppress

from asn1crypto import core
from cryptography import x509

from hsmctl.base.errors import UsageError

_DNS_NAME = re.compile(r"(\*\.)?([\w-]{1,63}\.)*(?!\d+$)[\w-]{1,63}", re.ASCII)
_URI = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:[!-~]+")
_MAIL_ADDRESS = re.compile(r"[\w.!#$%&'*+/=?^`{|}~-]+@[\w.-]+", re.ASCII)
_OTHER_NAMES = {
    "1.3.6.1.4.1.311.20.2.3": "UPN",
    "1.3.6.1.5.5.7.8.5": "XmppAddr",
    "1.3.6.1.5.5.7.8.7": "SRVName",
    "1.3.6.1.5.5.7.8.9": "SmtpUTF8Mailbox",
}
"""OpenSSL's names for the types of otherName."""


def alternative_names(
    hosts: Iterable[str], uris: Iterable[str] = (), emails: Iterable[str] = ()
) -> x509.SubjectAlternativeName | None:
    """Return the extension with these names, or None without any: it must not be empty.

    An item of `hosts` is a DNS name, an IP address, or a list as OpenSSL takes it: `DNS:www,URI:spiffe://a/b`.

    Raises:
        UsageError: A name is not valid.
    """
    names = [_parse_prefixed_name(name.strip()) for host in hosts for name in host.split(",")]
    names += map(_parse_uri, uris)
    names += map(_parse_mail_address, emails)
    if not names:
        return None
    return x509.SubjectAlternativeName(dict.fromkeys(names))


def name_text(name: x509.GeneralName) -> str:
    """Format a name for output. Names other than hosts, URIs and mail addresses get a prefix, as in `UPN:a@b`."""
    match name:
        case x509.OtherName():
            kind = name.type_id.dotted_string
            return f"{_OTHER_NAMES.get(kind, kind)}:{_other_name_value(name.value)}"
        case x509.DirectoryName():
            return f"DirName:{name.value.rfc4514_string()}"
        case x509.RegisteredID():
            return f"RID:{name.value.dotted_string}"
        case _:
            return str(name.value)


def is_uri(text: str) -> bool:
    """Return whether a certificate can hold this text as a URI."""
    return bool(_URI.fullmatch(text))


def _other_name_value(der: bytes) -> str:
    """Return the text of an ASN.1 string, and any other value in hex."""
    with suppress(ValueError):
        value = core.load(der)
        if isinstance(value, core.AbstractString):
            return str(value.native)
    return der.hex()


def _parse_prefixed_name(text: str) -> x509.GeneralName:
    """Parse one item of a --host list, which may have a prefix such as `DNS:` or `URI:`.

    An address after `DNS:` is stored as an address, because TLS clients do not match it against a DNS name.
    """
    kind, _, value = text.partition(":")
    match kind:
        case "URI":
            return _parse_uri(value)
        case "email":
            return _parse_mail_address(value)
        case "IP":
            return _parse_address(value)
        case "DNS":
            return _parse_host(value)
        case _:
            return _parse_host(text)


def _parse_address(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text.strip("[]")))
    except ValueError as error:
        hint = "write it like IP:10.0.0.1, or a name like DNS:www.example.com"
        raise UsageError(f"invalid host IP:{text}", "it is not an IP address", hint) from error


def _parse_host(text: str) -> x509.GeneralName:
    with suppress(UsageError):
        return _parse_address(text)
    if not text.isascii():
        raise UsageError(f"invalid host {text}", "certificates hold only ASCII names", "give its xn-- form: idn2 NAME")
    if not _DNS_NAME.fullmatch(text.removesuffix(".")):
        hint = "--host www.example.com; write a URI as URI:spiffe://example.com/web, a mail address as email:ADDRESS"
        raise UsageError(f"invalid host {text}", "it is not a DNS name or an IP address", hint)
    return x509.DNSName(text.removesuffix("."))


def _parse_uri(text: str) -> x509.GeneralName:
    if not is_uri(text):
        why = "it needs a scheme, and only ASCII characters without blanks"
        raise UsageError(f"invalid URI {text}", why, "write it like spiffe://example.com/web")
    return x509.UniformResourceIdentifier(text)


def _parse_mail_address(text: str) -> x509.GeneralName:
    if not _MAIL_ADDRESS.fullmatch(text):
        why = "it needs one @, and only ASCII characters without blanks"
        raise UsageError(f"invalid mail address {text}", why, "write it like ops@example.com")
    return x509.RFC822Name(text)
