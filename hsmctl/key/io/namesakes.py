"""Finds the stored CAs that Java confuses.

SunPKCS11 searches the token for an issuer by its name alone, and takes the first that it finds. Two CAs with one name
are *namesakes* if their keys or their issuers differ: with the wrong one, a chain does not verify or leads elsewhere.
"""

from collections.abc import Sequence
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from hsmctl.base.certificate_signatures import subject_of
from hsmctl.base.text_format import printable
from hsmctl.cluster.io.seen_certificates import are_cross_certificates
from hsmctl.key.io.certificates import is_authority
from hsmctl.key.io.chains import has_same_key, paths_of
from hsmctl.key.io.continuity import acts_as_ca

type _Certificates = Sequence[x509.Certificate]


class Namesakes(NamedTuple):
    """All CA certificates with one name, of which at least two are namesakes."""

    certificates: tuple[x509.Certificate, ...]

    @property
    def says(self) -> str:
        """The warning."""
        first, *others = self.certificates
        difference = "issuers" if all(has_same_key(first, other) for other in others) else "keys"
        return (
            f"two stored CAs have the name {printable(subject_of(first).rfc4514_string())} and different {difference}; "
            "Java picks an issuer by its name, so jarsigner can get the wrong chain"
        )


def namesakes_above(certificate: x509.Certificate, stored: _Certificates) -> list[Namesakes]:
    """Return the namesakes among the issuers of a certificate."""
    return _grouped([ca for ca in _ambiguous_members(certificate, stored) if ca != certificate], stored)


def new_namesakes(
    new: x509.Certificate, after: _Certificates, old: x509.Certificate | None = None, before: _Certificates = ()
) -> list[Namesakes]:
    """Return the namesakes in the chain of a new certificate, except those that the chain of the `old` one had."""
    known = _ambiguous_members(old, before) if old else []
    members = _ambiguous_members(new, after)
    return _grouped([ca for ca in members if not any(_is_interchangeable(ca, other) for other in known)], after)


def _ambiguous_members(first: x509.Certificate, stored: _Certificates) -> list[x509.Certificate]:
    """Return the CAs in a certificate's chains that have a namesake."""
    members = dict.fromkeys(path[-1] for path in paths_of(first, stored))
    return [
        member
        for member in filter(is_authority, members)
        if any(
            not _is_interchangeable(other, member) and (acts_as_ca(member, stored) or acts_as_ca(other, stored))
            for other in _named(subject_of(member), stored)
        )
    ]


def _grouped(members: _Certificates, stored: _Certificates) -> list[Namesakes]:
    return [Namesakes(_named(name, stored)) for name in dict.fromkeys(map(subject_of, members))]


def _named(name: x509.Name, stored: _Certificates) -> tuple[x509.Certificate, ...]:
    return tuple(ca for ca in dict.fromkeys(stored) if subject_of(ca) == name and is_authority(ca))


def _is_interchangeable(first: x509.Certificate, second: x509.Certificate) -> bool:
    if subject_of(first) != subject_of(second) or not has_same_key(first, second):
        return False
    return not are_cross_certificates(first.public_bytes(Encoding.DER), second.public_bytes(Encoding.DER))
