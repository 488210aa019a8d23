"""Applies the rule for renewals (`key/io/continuity.py`) to a key of an integration."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import datetime

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from hsmctl.base.certificate_signatures import subject_of
from hsmctl.base.text_format import printable
from hsmctl.integration.io.certificates import certificates_in
from hsmctl.integration.rules.integration import SERVERS, HsmLibrary, Integration, ServiceKey
from hsmctl.key.io.alternative_names import alternative_names
from hsmctl.key.io.certificates import extension
from hsmctl.key.io.chains import CertificateChain, is_root
from hsmctl.key.io.continuity import Break, BreakKind, Continuity, name_breaks, self_signed_break, server_profile_breaks


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceRenewal:
    """The change from an installed certificate to the one that a plan gives a key."""

    integration: Integration
    key: ServiceKey
    before: Integration
    served_pem: str
    """What the certificate files of the installed integration hold."""
    ca_pem: str
    """The chain of the CA if a step will issue the certificate; empty if it is given or will be self-signed."""
    now: datetime

    @property
    def missing_only_issuer(self) -> str:
        """The issuer of a certificate that would be sent alone, where the installed one had an issuer or a root."""
        if not self.key.certificate:
            return ""
        # An earlier issuer that stays on the token is in the new chain already, unless it is expired or does not fit.
        continuity = replace(self._continuity(), after=self._new_chain)
        return continuity.missing_only_issuer(self._old, self._new_chain[0])

    def breaks(self) -> list[Break]:
        """Return the breaks that concern this kind of service."""
        ignored = set()
        if self.integration.product in SERVERS:  # CAs change both, and TLS clients do not mind
            ignored |= {BreakKind.SUBJECT, BreakKind.END}
        if not self._keeps_old_issuers:  # it has one chain, in which each CA has one certificate
            ignored |= {BreakKind.ISSUED}
        breaks = self._all_breaks()
        return [
            found
            for found in breaks
            if found.kind not in ignored or (found.kind is BreakKind.END and found.needs_override)
        ]

    def kept_issuers(self, given_pem: str) -> list[str]:
        """Describe the issuers that will be sent although they are not among the given certificates."""
        if not self._new_chain:
            return []
        given = certificates_in(given_pem)
        first, *others = self._new_chain
        return [
            f"{printable(subject_of(issuer).rfc4514_string())} (until {issuer.not_valid_after_utc:%Y-%m-%d})"
            for issuer in CertificateChain.of(first, others, self.now).intermediates
            if issuer not in given
        ]

    def _all_breaks(self) -> Iterator[Break]:
        continuity = self._continuity()
        retired = _names_for(set(self.before.server_names) - set(self.integration.server_names))
        if self.key.certificate:
            purpose = ExtendedKeyUsageOID.SERVER_AUTH if self.integration.product in SERVERS else None
            yield from continuity.replacement_breaks(self._old, self._new_chain[0], purpose, retired)
            return
        if self._new_chain:
            yield from continuity.addition_breaks(self._new_chain[0], self._old)
            yield from continuity.chain_breaks(self._old, self._new_chain[0])
            if self.integration.product not in SERVERS and not is_root(self._old):
                yield from server_profile_breaks(self._old)
        elif not is_root(self._old):
            yield self_signed_break(self._old)
        old_names = extension(self._old, x509.SubjectAlternativeName) or ()
        yield from name_breaks(old_names, [*_names_for(self.integration.server_names), *retired])

    def _continuity(self) -> Continuity:
        installed = predecessor(self.before, self.key)
        before = certificates_in(installed.certificate + installed.root + self.served_pem)
        stored_issuers = certificates_in(installed.certificate)[1:] if self._keeps_old_issuers else []
        return Continuity(before=before, after=self._new_chain + stored_issuers, now=self.now)

    @property
    def _keeps_old_issuers(self) -> bool:
        """Whether the chain is stored on the token, beside the earlier ones."""
        return self.integration.library is HsmLibrary.SUNPKCS11

    @property
    def _old(self) -> x509.Certificate:
        return certificates_in(predecessor(self.before, self.key).certificate)[0]

    @property
    def _new_chain(self) -> list[x509.Certificate]:
        return certificates_in(self.key.certificate + self.key.root if self.key.certificate else self.ca_pem)


def predecessor(before: Integration, key: ServiceKey) -> ServiceKey:
    """Return the installed key whose certificate a new one succeeds: that of the same type, or else any."""
    return min(before.keys, key=lambda installed: installed.kind != key.kind)


def _names_for(hosts: Iterable[str]) -> list[x509.GeneralName]:
    return list(alternative_names(list(hosts)) or ())
