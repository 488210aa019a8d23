"""Tells which of a token's certificates has issued which.

An issuer is stored once, however many keys need it, so its label says nothing about whose chain it is in. Names and
signatures decide.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.base.certificate_signatures import identifier_mismatch, is_issued_by, issuer_of, subject_of
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import other_halves
from hsmctl.token.rules.stored_certificate import certified_fingerprint
from hsmctl.token.rules.whole_key import certificates_left

if TYPE_CHECKING:
    from cryptography import x509


class StoredChains:
    """The certificates among a token's objects. One that cannot be parsed is in no chain."""

    def __init__(self, objects: Iterable[Key]) -> None:
        self._parsed: dict[Key, x509.Certificate] = {}
        self._issuer_names: dict[Key, x509.Name] = {}
        self._by_subject: dict[x509.Name, list[Key]] = {}
        self._signers: dict[Key, list[Key]] = {}
        certificates = [key for key in objects if key.is_certificate]
        if len(certificates) > 1:  # otherwise cryptography need not be loaded
            for certificate in certificates:
                self._add(certificate)

    def issuers(self, certificates: Iterable[Key], without: Collection[Key] = ()) -> list[Key]:
        """Return every certificate above these, the nearest first, as if `without` were not stored."""
        issuers: dict[Key, None] = {}
        waiting = list(certificates)
        for certificate in waiting:  # it grows meanwhile
            for signer in self._signers_of(certificate):
                if signer not in issuers and signer not in without:
                    issuers[signer] = None
                    waiting.append(signer)
        return list(issuers)

    def issued_by(self, issuers: Collection[Key]) -> list[Key]:
        """Return the certificates that have one of `issuers` in their chain."""
        if not any(issuer in self._parsed for issuer in issuers):
            return []
        return [key for key in self._parsed if any(issuer in issuers for issuer in self.issuers([key]))]

    def lost_issuers(self, certificate: Key, deleted: Collection[Key], now: datetime) -> list[Key]:
        """Return the `deleted` issuers of a certificate that no other certificate of the same CA replaces."""
        remaining = self.issuers([certificate], deleted)
        return [
            issuer
            for issuer in self.issuers([certificate])
            if issuer in deleted and not any(self._replaces(other, issuer, now) for other in remaining)
        ]

    def lacks_issuer(self, der: bytes) -> bool:
        """Return whether another CA has signed a certificate, and no certificate of that CA is stored.

        The certificate itself need not be stored.
        """
        from cryptography import x509

        try:
            parsed = x509.load_der_x509_certificate(der)
            issuer_name = issuer_of(parsed)
        except KeyError, TypeError, ValueError, x509.InvalidVersion:
            return False
        namesakes = (self._parsed[key] for key in self._by_subject.get(issuer_name, ()))
        return not any(is_issued_by(parsed, candidate) for candidate in (parsed, *namesakes))

    def renewed_by(self, issuer: Key, now: datetime) -> list[Key]:
        """Return the certificates that a CA's certificate renews, and under which it breaks nothing."""
        new = self._parsed.get(issuer)
        if new is None:
            return []
        from hsmctl.cluster.io.seen_certificates import is_renewal  # loads cryptography
        from hsmctl.key.io.continuity import authority_breaks

        return [
            other
            for other in self._by_subject[subject_of(new)]
            if is_renewal(issuer.der, other.der, now)
            and not any(authority_breaks(self._parsed[other], new, list(self._parsed.values())))
        ]

    def stored_as(self, certificates: Collection[x509.Certificate]) -> list[Key]:
        """Return the objects that hold these certificates."""
        return [key for key, parsed in self._parsed.items() if parsed in certificates]

    def is_older(self, certificate: Key, other: Key) -> bool:
        """Return whether the other certificate succeeds this one, or this one cannot be parsed."""
        from hsmctl.key.io.chains import is_newer  # loads cryptography

        if certificate not in self._parsed or other not in self._parsed:
            return certificate not in self._parsed
        return is_newer(other.der, certificate.der)

    def _add(self, certificate: Key) -> None:
        from cryptography import x509

        with suppress(KeyError, TypeError, ValueError, x509.InvalidVersion):
            parsed = x509.load_der_x509_certificate(certificate.der)
            subject = subject_of(parsed)
            self._issuer_names[certificate] = issuer_of(parsed)
            self._parsed[certificate] = parsed
            self._by_subject.setdefault(subject, []).append(certificate)

    def _signers_of(self, certificate: Key) -> list[Key]:
        """Return the certificates of the CA that has signed this one; none for a root.

        If some of them have the key identifier that it names, verifiers take only those.
        """
        if certificate not in self._parsed:
            return []
        if certificate not in self._signers:
            parsed = self._parsed[certificate]
            signers = [
                candidate
                for candidate in self._by_subject.get(self._issuer_names[certificate], ())
                if not self._is_same_ca(candidate, certificate) and is_issued_by(parsed, self._parsed[candidate])
            ]
            named = [signer for signer in signers if not identifier_mismatch(parsed, self._parsed[signer])]
            self._signers[certificate] = named or signers
        return self._signers[certificate]

    def _replaces(self, other: Key, issuer: Key, now: datetime) -> bool:
        """Return whether `other` serves as well as `issuer`: an expired certificate replaces no valid one."""
        is_current = self._parsed[other].not_valid_after_utc >= min(now, self._parsed[issuer].not_valid_after_utc)
        return is_current and self._is_same_ca(other, issuer)

    def _is_same_ca(self, first: Key, second: Key) -> bool:
        has_same_name = subject_of(self._parsed[first]) == subject_of(self._parsed[second])
        return has_same_name and certified_fingerprint(first) == certified_fingerprint(second)


def find_chains(search: KeySearch, names: Sequence[KeyName]) -> None:
    """Add the certificates to a search for `names`, and the keys of those above and below the named ones."""
    search.find_loose_certificates()
    named = [key for key in search.keys if any(name.fits(key) for name in names)]
    if certificates := certificates_of([*named, *other_halves(named, search.keys)], search.keys):
        chains = StoredChains(search.keys)
        search.find_related([*certificates, *chains.issuers(certificates), *chains.issued_by(certificates)])


def certificates_of(selected: Sequence[Key], objects: Sequence[Key]) -> list[Key]:
    """Return the selected certificates, and those of the selected private keys."""
    return [*(key for key in selected if key.is_certificate), *certificates_left(selected, objects)]
