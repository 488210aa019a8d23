"""Compares a certificate with the one that it replaces, and names what worked before and will not work afterwards.

`key cert import`, `key import` and `integration apply` all ask this one rule. It finds the breaks, and says which of
them need the override; each command decides which do not concern it.

`before` and `after` are the certificates from which a verifier
builds its chains: those on a token, or those that a server sends and its root.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, auto
from typing import NamedTuple

from cryptography import x509
from cryptography.x509.oid import CertificatePoliciesOID, ExtendedKeyUsageOID, ExtensionOID, NameOID

from hsmctl.base.certificate_signatures import identifier_mismatch, is_issued_by, issuer_of, subject_of
from hsmctl.base.text_format import join_first_names, printable
from hsmctl.change.rules.precondition import Precondition
from hsmctl.key.io.alternative_names import name_text
from hsmctl.key.io.certificates import extension, is_authority, readable_extensions
from hsmctl.key.io.chains import CertificateChain, has_same_key, is_root, may_issue, paths_of, readable_certificates
from hsmctl.key.io.constraints import HOST_NAME, constraint_violations
from hsmctl.key.io.requested_extensions import PURPOSE_OIDS, names_of, usages_of
from hsmctl.key.io.subjects import subject_difference
from hsmctl.key.io.trust_store import trusted_certificates
from hsmctl.key.rules.ca_keys import sounds_like_ca
from hsmctl.key.rules.issuing import CertificateProfile

type _Certificates = Sequence[x509.Certificate]
type _Path = tuple[x509.Certificate, ...]
type _Purpose = x509.ObjectIdentifier | None
_SOON = timedelta(days=30)


class BreakKind(Enum):
    """What a renewal does not continue."""

    ROOT = auto()
    """The chain no longer leads to the root that clients trust."""
    ISSUED = auto()
    """What a CA has issued does not verify under its new certificate."""
    SUBJECT = auto()
    NAMES = auto()
    PURPOSE = auto()
    END = auto()


class Break(NamedTuple):
    """One thing that stops working."""

    kind: BreakKind
    says: str
    needs_override: bool = False
    """Whether something that verifiers rely on is certainly lost. The other breaks are only warnings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Continuity:
    """The certificates that verifiers have before and after a change."""

    before: _Certificates
    after: _Certificates
    now: datetime

    @classmethod
    def of_der(cls, before: Iterable[bytes], after: Iterable[bytes], now: datetime) -> Continuity:
        """Parse both sides. A certificate that cannot be read is in no chain."""
        return cls(before=readable_certificates(before), after=readable_certificates(after), now=now)

    def missing_only_issuer(self, old: x509.Certificate, new: x509.Certificate) -> str:
        """Return the issuer of `new` if that is left without any, where `old` had an issuer or a root; else empty."""
        if not CertificateChain.of(old, self.before, self.now).path[1:]:
            return ""
        chain = CertificateChain.of(new, self.after, self.now)
        return "" if chain.path[1:] else chain.missing_issuer

    def replacement_breaks(
        self,
        old: x509.Certificate,
        new: x509.Certificate,
        purpose: _Purpose = None,
        retired_names: Sequence[x509.GeneralName] = (),
    ) -> Iterator[Break]:
        """Yield what breaks if `new` takes the place of `old`.

        Args:
            purpose: The one extended key usage that matters, if it is known what uses the certificate.
            retired_names: Alternative names that the operator has given up.
        """
        yield from self.addition_breaks(new, old)
        if self._is_placeholder(old, new):
            return
        if is_root(new) and not is_root(old):
            yield self_signed_break(old)
        else:
            yield from self.chain_breaks(old, new)
        if not acts_as_ca(old, self.before):
            names = extension(new, x509.SubjectAlternativeName) or _hosts_in_subject(new)
            yield from name_breaks(_certified_names(old), [*names, *retired_names])
        if self._was_ca(old, new):
            yield from authority_breaks(old, new, self.before)
        else:
            yield from _leaf_breaks(old, new, purpose)
        if new.not_valid_after_utc.date() < old.not_valid_after_utc.date():
            dates = f"on {new.not_valid_after_utc:%Y-%m-%d} instead of {old.not_valid_after_utc:%Y-%m-%d}"
            says = f"the new certificate expires earlier than the old one, {dates}"
            yield Break(BreakKind.END, says, needs_override=new.not_valid_after_utc - self.now <= _SOON)

    def addition_breaks(self, new: x509.Certificate, old: x509.Certificate | None = None) -> Iterator[Break]:
        """Yield what the CAs of a new chain break by standing beside the earlier ones. `new` may replace `old`."""
        for added in filter(is_authority, self.after):
            if added in self.before or (old and added == new):
                continue
            earlier = [ca for ca in self.before if has_same_key(ca, added) and acts_as_ca(ca, self.before)]
            if not is_root(added) and any(is_root(ca) and _stands_for(added, ca) for ca in earlier):
                continue  # a cross-certificate often permits less than the root, which clients keep
            differences = [list(authority_breaks(ca, added, self.before)) for ca in earlier]
            # It is enough to continue one of them. They stay, so nothing is certainly lost.
            yield from (found._replace(needs_override=False) for found in min(differences, key=len, default=()))

    def chain_breaks(self, old: x509.Certificate, start: x509.Certificate) -> Iterator[Break]:
        """Yield a break if the chain from `start` does not lead where that of `old` did.

        `start` is the new certificate, or the CA that is about to issue it.
        """
        old_chain = CertificateChain.of(old, self.before, self.now)
        # Clients keep the old roots, whether or not the new chain comes with them.
        old_roots = list(filter(is_root, self.before))
        if self._loses_trust(old, start):
            says = f"this machine trusts the old chain, but not the new one: {self._end(start)}"
            yield Break(BreakKind.ROOT, says, needs_override=True)
        elif old_chain.path[1:] and (lost := self._lost_anchor(old_chain, start, old_roots)):
            yield Break(BreakKind.ROOT, f"clients that trust only {lost} may refuse the new chain: {self._end(start)}")

    def _loses_trust(self, old: x509.Certificate, start: x509.Certificate) -> bool:
        """Return whether this machine's trust store accepts the chain of `old`, and not that of `start`."""
        issuers = {issuer_of(certificate).public_bytes() for certificate in (*self.before, *self.after)}
        anchors = readable_certificates(der for der in trusted_certificates() if any(name in der for name in issuers))

        def is_trusted(first: x509.Certificate, pool: _Certificates) -> bool:
            tops = (path[-1] for path in self._working_paths(first, [*anchors, *pool]))
            return any(top == anchor or _is_renewed_root(top, anchor) for top in tops for anchor in anchors)

        return is_trusted(old, self.before) and not is_trusted(start, self.after)

    def _lost_anchor(self, old_chain: CertificateChain, start: x509.Certificate, roots: _Certificates) -> str:
        """Return the name of a CA that the old certificate led to, and that `start` does not; empty if none."""
        working = self._working_paths(start, [*self.after, *roots])
        new_roots = [path[-1] for path in working if is_root(path[-1])]
        old_paths = self._working_paths(old_chain.path[0], self.before)
        if old_roots := [path[-1] for path in old_paths if is_root(path[-1])]:
            lost = (root for root in old_roots if not any(_stands_for(other, root) for other in new_roots))
            return next(map(_name, lost), "") or self._lost_cross_issuer(old_paths, working)
        top = old_chain.path[-1]
        if self._fault(old_chain.path):  # clients refuse it already, so any root is a gain
            return "" if new_roots or old_chain.missing_issuer else _name(top)
        # CAs hand out chains without their root, so its name stands in for it.
        return "" if any(issuer_of(path[-1]) == issuer_of(top) for path in working) else old_chain.missing_issuer

    def _lost_cross_issuer(self, old_paths: Sequence[_Path], new_paths: Sequence[_Path]) -> str:
        """Return the name of a CA that is not at hand, and has certified one in the old chain but none in the new."""
        known_names = set(map(subject_of, self.before))
        old_issuers = (issuer_of(path[-1]) for path in old_paths)
        new_issuers = {issuer_of(path[-1]) for path in new_paths}
        lost = (name for name in old_issuers if name not in known_names and name not in new_issuers)
        return next((printable(name.rfc4514_string()) for name in lost), "")

    def _end(self, start: x509.Certificate) -> str:
        """Say where the new chain ends."""
        chain = CertificateChain.of(start, self.after, self.now)
        if fault := self._fault(chain.path):
            return fault
        if chain.missing_issuer:
            return f"the issuer {chain.missing_issuer} is missing"
        if any(_stands_for(chain.path[-1], root) for root in filter(is_root, self.before)):
            return f"it leads only to {_name(chain.path[-1])}"
        return f"it leads to another root, {_name(chain.path[-1])}"

    def _working_paths(self, first: x509.Certificate, pool: _Certificates) -> list[_Path]:
        return [path for path in paths_of(first, pool) if not self._fault(path)]

    def _fault(self, path: _Path) -> str:
        first, *issuers = path
        names = extension(first, x509.SubjectAlternativeName) or ()
        purposes = [CertificateProfile.CA] if is_authority(first) else []
        violations = constraint_violations(issuers, subject_of(first), names, purposes)
        return CertificateChain(path, ()).fault(self.now) or next(violations, "")

    def _was_ca(self, old: x509.Certificate, new: x509.Certificate) -> bool:
        return acts_as_ca(old, self.before) or (may_issue(old) and is_authority(new))

    def _is_placeholder(self, old: x509.Certificate, new: x509.Certificate) -> bool:
        """Return whether `old` only stood in until the key had a real certificate, as that of keytool does."""
        is_real = not is_root(new) or is_authority(new)
        return is_root(old) and is_real and not self._was_ca(old, new)


def renewal_checks(certificate: str, breaks: Iterable[Break], fix: str) -> Iterator[Precondition]:
    """Yield the refusal of a renewal if one of its breaks needs the override."""
    if losses := [found for found in breaks if found.needs_override]:
        yield Precondition.breaking(
            what=f"the renewal of {certificate} keeps every name and purpose",
            problem=f"cannot replace the certificate of {certificate}",
            why="; ".join(found.says for found in losses),
            fix=fix,
            harmed=[certificate],
        )


def authority_breaks(old: x509.Certificate, new: x509.Certificate, known: _Certificates) -> Iterator[Break]:
    """Yield why certificates that a CA has issued under `old` would not verify under `new`.

    Most of them are not among the `known` ones, so the two certificates of the CA decide.
    """
    issued = _issued_by(old, known)
    victims = f"what {_name(old)} has issued"
    if issued:
        victims += f", such as {join_first_names(sorted(set(map(_name, issued))), 3)},"
    if why := _identity_change(old, new, issued) or _newly_forbidden(old, new, issued):
        yield Break(
            BreakKind.ISSUED, f"{victims} will not verify under its new certificate: {why}", needs_override=True
        )
    elif why := _lost_policies(old, new):
        yield Break(BreakKind.ISSUED, f"{victims} is not valid under its policy any more: {why}", needs_override=True)
    elif why := _likely_change(old, new, issued):
        says = f"{victims} may not verify under its new certificate: {why}"
        is_lost = _drops_listed_purpose(old, new) or bool(_lost_usage(old, new, "cRLSign"))
        yield Break(BreakKind.ISSUED, says, needs_override=is_lost)


def self_signed_break(old: x509.Certificate) -> Break:
    """Return the break of a self-signed certificate in the place of one that a CA has issued."""
    issuer = printable(issuer_of(old).rfc4514_string())
    says = f"the new certificate is self-signed, so clients that trust only {issuer} will refuse it"
    return Break(BreakKind.ROOT, says, needs_override=True)


def name_breaks(old_names: Iterable[x509.GeneralName], names: Iterable[x509.GeneralName]) -> Iterator[Break]:
    """Yield a break if `names` do not cover all those of the old certificate."""
    kept = {name_text(name).lower() for name in names}
    lost = []
    for name in old_names:
        covering = {name_text(name).lower()}
        if isinstance(name, x509.DNSName):
            covering.add(f"*.{name.value.lower().partition('.')[2]}")
        if kept.isdisjoint(covering):
            lost.append(name_text(name))
    if lost:
        says = f"the new certificate is not valid for {printable(', '.join(lost))}"
        yield Break(BreakKind.NAMES, says, needs_override=True)


def server_profile_breaks(old: x509.Certificate) -> Iterator[Break]:
    """Yield a break if a certificate that permits only serverAuth would lack a purpose that `old` lists."""
    if lost := _dropped_purposes(old, [ExtendedKeyUsageOID.SERVER_AUTH]):
        says = f"the new certificate has another purpose: it permits serverAuth, but no longer {names_of(lost)}"
        yield Break(BreakKind.PURPOSE, says, needs_override=True)


def _certified_names(certificate: x509.Certificate) -> list[x509.GeneralName]:
    """Return the alternative names. Without any, OpenSSL and Java take a server's common name for its host."""
    names = extension(certificate, x509.SubjectAlternativeName)
    purposes = extension(certificate, x509.ExtendedKeyUsage)
    if names or (purposes and ExtendedKeyUsageOID.SERVER_AUTH not in purposes):
        return list(names or ())
    return _hosts_in_subject(certificate)


def _hosts_in_subject(certificate: x509.Certificate) -> list[x509.GeneralName]:
    common_names = (str(name.value) for name in subject_of(certificate).get_attributes_for_oid(NameOID.COMMON_NAME))
    return [x509.DNSName(name) for name in common_names if HOST_NAME.fullmatch(name)]


def _leaf_breaks(old: x509.Certificate, new: x509.Certificate, purpose: _Purpose) -> Iterator[Break]:
    if subject_of(old) != subject_of(new):
        subjects = f"{_name(new) or 'none'} instead of {_name(old) or 'none'}"
        yield Break(BreakKind.SUBJECT, f"the new certificate has another subject: {subjects}")
    if is_authority(new) and not is_authority(old):
        yield Break(BreakKind.PURPOSE, "the new certificate is a CA certificate, and the old one was not")
    if why := _lost_usage(old, new, "digitalSignature"):
        yield Break(BreakKind.PURPOSE, f"the new certificate has another purpose: {why}", needs_override=True)
    elif why := _lost_purposes(old, new, purpose):
        is_lost = not _stays_a_server(old, new)
        yield Break(BreakKind.PURPOSE, f"the new certificate has another purpose: {why}", needs_override=is_lost)


def _stays_a_server(old: x509.Certificate, new: x509.Certificate) -> bool:
    """Return whether a server's certificate loses at most clientAuth, which public CAs no longer give."""
    if extension(old, x509.ExtendedKeyUsage):
        return not _drops_listed_purpose(old, new)
    has_host = any(isinstance(name, x509.DNSName | x509.IPAddress) for name in _certified_names(old))
    return has_host and ExtendedKeyUsageOID.SERVER_AUTH in (extension(new, x509.ExtendedKeyUsage) or ())


def _drops_listed_purpose(old: x509.Certificate, new: x509.Certificate) -> bool:
    """Return whether an extended key usage of `old` is lost, other than clientAuth beside serverAuth."""
    purposes = extension(new, x509.ExtendedKeyUsage)
    if purposes is None:
        return False
    return bool(_dropped_purposes(old, list(purposes)))


def _dropped_purposes(old: x509.Certificate, kept: Sequence[x509.ObjectIdentifier]) -> list[x509.ObjectIdentifier]:
    listed = extension(old, x509.ExtendedKeyUsage) or ()
    if ExtendedKeyUsageOID.SERVER_AUTH in listed and ExtendedKeyUsageOID.SERVER_AUTH in kept:
        kept = [*kept, ExtendedKeyUsageOID.CLIENT_AUTH]
    return [oid for oid in listed if oid not in kept]


def _newly_forbidden(old: x509.Certificate, new: x509.Certificate, issued: _Certificates) -> str:
    """Return what `new` forbids in a certificate that the CA has issued, and `old` permits; empty if nothing."""
    for certificate in issued:
        names = extension(certificate, x509.SubjectAlternativeName) or ()
        listed = extension(certificate, x509.ExtendedKeyUsage) or ()
        purposes = [purpose for purpose, oid in PURPOSE_OIDS.items() if oid in listed]
        if CertificateProfile.SERVER in purposes:
            purposes = [purpose for purpose in purposes if purpose is not CertificateProfile.CLIENT]
        if is_authority(certificate):
            purposes = [CertificateProfile.CA]
            if _path_length(new) == 0 != _path_length(old):
                return "its path length is 0, which permits no CA below it"
        before, after = (
            list(constraint_violations([ca], subject_of(certificate), names, purposes)) for ca in (old, new)
        )
        if after and not before:
            return after[0]
    return ""


def _identity_change(old: x509.Certificate, new: x509.Certificate, issued: _Certificates) -> str:
    """Return why verifiers do not take `new` for the CA of `old`; empty if they do."""
    if not may_issue(new):
        return "that is not a CA certificate"
    if difference := subject_difference(subject_of(old), subject_of(new)):
        return difference
    if _has_other_identifier(old, new):
        return "it has another key identifier"
    mismatches = (identifier_mismatch(other, new) for other in issued if not identifier_mismatch(other, old))
    return next((f"it has another {field}, by which they name their issuer" for field in mismatches if field), "")


def _lost_policies(old: x509.Certificate, new: x509.Certificate) -> str:
    """Say which of a CA's policies its new certificate lacks, or that it lacks their mappings."""
    old_oids, oids = (
        [policy.policy_identifier for policy in extension(ca, x509.CertificatePolicies) or ()] for ca in (old, new)
    )
    if CertificatePoliciesOID.ANY_POLICY not in oids and (lost := [oid for oid in old_oids if oid not in oids]):
        return f"the new certificate lacks the policy {names_of(lost)}"
    return "the new certificate lacks its policy mappings" if _mappings(old) and not _mappings(new) else ""


def _mappings(ca: x509.Certificate) -> list[x509.ExtensionType]:
    return [found.value for found in readable_extensions(ca) if found.oid == ExtensionOID.POLICY_MAPPINGS]


def _likely_change(old: x509.Certificate, new: x509.Certificate, issued: _Certificates) -> str:
    """Return a change that breaks some certificates, though the CA need not have issued any such."""
    # A root shows in its own certificate how it names itself in the others.
    if is_root(old) and (field := identifier_mismatch(old, new)):
        return f"it has another {field}, by which this CA names itself"
    # Where its CA has no key identifier, OpenSSL names it by its serial number. The `issued` ones would show that.
    if not (issued or extension(old, x509.SubjectKeyIdentifier)) and old.serial_number != new.serial_number:
        return "the old one has no key identifier, so certificates can name it by its serial number, which has changed"
    old_levels = _path_length(old)
    levels = _path_length(new)
    if levels is not None and (old_levels is None or levels < old_levels):
        return f"its path length is {levels}, and was {'unlimited' if old_levels is None else old_levels}"
    if extension(new, x509.NameConstraints) not in (None, extension(old, x509.NameConstraints)):
        return "it has other name constraints"
    if _mappings(old) and _mappings(old) != _mappings(new):
        return "it has other policy mappings"
    return _lost_purposes(old, new, None) or _lost_usage(old, new, "cRLSign")


def _lost_purposes(old: x509.Certificate, new: x509.Certificate, purpose: _Purpose) -> str:
    """Say which extended key usages are lost. A certificate without that extension permits all."""
    old_purposes = extension(old, x509.ExtendedKeyUsage)
    purposes = extension(new, x509.ExtendedKeyUsage)
    if purposes is None or purpose in purposes:
        return ""
    if old_purposes is None:
        return f"it permits only {names_of(purposes)}, and the old one had no limit"
    lost = [oid for oid in old_purposes if oid not in purposes]
    return f"it permits {names_of(purposes)}, but no longer {names_of(lost)}" if lost else ""


def _lost_usage(old: x509.Certificate, new: x509.Certificate, name: str) -> str:
    usage = extension(new, x509.KeyUsage)
    is_lost = usage and name not in usages_of(usage) and name in usages_of(extension(old, x509.KeyUsage))
    return f"its key usage lacks {name}" if is_lost else ""


def acts_as_ca(certificate: x509.Certificate, known: _Certificates) -> bool:
    """Return whether a certificate is that of a CA.

    OpenSSL lets every self-signed certificate issue others. So without the key usage of a CA, it takes another sign: a
    name such as Root, or something that it has issued.
    """
    if not may_issue(certificate):
        return False
    if extension(certificate, x509.KeyUsage) or not is_root(certificate):
        return True
    names = (str(name.value) for name in subject_of(certificate).get_attributes_for_oid(NameOID.COMMON_NAME))
    has_ca_name = any(sounds_like_ca(name) for name in names if "." not in name)  # example.ca is a host
    return has_ca_name or bool(_issued_by(certificate, known))


def _issued_by(ca: x509.Certificate, known: _Certificates) -> list[x509.Certificate]:
    return [other for other in known if is_issued_by(other, ca) and not has_same_key(other, ca)]


def _stands_for(root: x509.Certificate, old_root: x509.Certificate) -> bool:
    is_same_ca = subject_of(root) == subject_of(old_root) and has_same_key(root, old_root)
    return is_same_ca and not _has_other_identifier(old_root, root)


def _is_renewed_root(root: x509.Certificate, old_root: x509.Certificate) -> bool:
    """Return whether what one CA has issued verifies under the other. A pinned server's certificate is no CA."""
    return is_authority(root) and _stands_for(root, old_root)


def _has_other_identifier(old: x509.Certificate, new: x509.Certificate) -> bool:
    """Return whether both have a key identifier, and not the same. Verifiers do not compare a missing one."""
    return len({extension(certificate, x509.SubjectKeyIdentifier) for certificate in (old, new)} - {None}) > 1


def _path_length(ca: x509.Certificate) -> int | None:
    constraints = extension(ca, x509.BasicConstraints)
    return constraints.path_length if constraints else None


def _name(certificate: x509.Certificate) -> str:
    return printable(subject_of(certificate).rfc4514_string())
