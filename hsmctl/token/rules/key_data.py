"""The values that pass between key files and tokens: parsed keys, certificate fields and attribute templates.

The `key` commands fill them from files and certificates, so that the rules need no cryptographic library. Secret values
are left out of `repr`.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_purpose import Purpose

type Value = bool | int | bytes


type Template = Mapping[str, Value]
"""PKCS#11 attribute names in lower case, without CKA_, and their values."""


type Sign = Callable[[bytes, str, str], bytes]
"""A function that signs data. It takes the data, an algorithm of `token.rules.algorithms` and a hash, and returns the
signature as X.509 encodes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Imported:
    """The content of a key file, converted to token attributes."""

    object_class: ObjectClass
    says: str
    """Algorithm and size, for display."""
    template: Mapping[str, bool | int | bytes] = field(repr=False)
    """The attributes for C_CreateObject: class, key_type and the values."""
    wrapped_form: bytes = field(repr=False, default=b"")
    """The bytes to wrap if the token accepts no unencrypted key: PKCS#8, or the secret itself."""
    public: Imported | None = None
    """The public key to store beside a private key that does not reveal it on a token."""
    public_key: bytes = b""
    """The public key of a key pair or certificate, DER."""
    certificates: tuple[Imported, ...] = ()
    """The certificate of a private key or the certificate itself, followed by the issuers that are to be stored."""
    purpose: Purpose | None = None
    """What the file says that the key is for."""
    warning: str = ""
    """A warning about information in the file that a token cannot keep; empty if there is none."""


class Peer(NamedTuple):
    """The other party's public key in a key agreement."""

    point: bytes
    """Uncompressed; for X25519, the raw 32 bytes."""
    size: int
    """Length of the shared secret in bytes."""
    curve: str


class CertificateSubject(NamedTuple):
    """The subject of a certificate."""

    name: str
    """RFC 4514, such as `CN=www.example.com,O=Example`."""
    hosts: tuple[str, ...] = ()
    """DNS names and IP addresses."""
    uris: tuple[str, ...] = ()
    emails: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFacts:
    """The fields of a certificate."""

    subject: str
    issuer: str
    serial: str
    not_before: str
    not_after: str
    authority: bool
    """Whether it is the certificate of a CA."""
    sha256: str

    def has_expired(self, now: datetime) -> bool:
        """Return whether the certificate has expired; False if its end date could not be read."""
        return bool(self.not_after) and datetime.fromisoformat(self.not_after) < now
