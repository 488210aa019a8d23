"""Keeps the name, key identifier and limits of a CA when its key gets another certificate.

Every certificate that the CA has issued refers to it by the first two. Tools compute the identifier in
different ways, so it cannot be derived from the key again.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from hsmctl.base.certificate_signatures import subject_of
from hsmctl.base.shell_lines import shell_line
from hsmctl.key.io.certificates import certified_key, extension, is_authority, readable_extensions
from hsmctl.key.io.chains import readable_certificates
from hsmctl.key.io.continuity import acts_as_ca
from hsmctl.key.io.subjects import subject_difference

_LIMITS = (x509.NameConstraints, x509.ExtendedKeyUsage, x509.PolicyConstraints, x509.InhibitAnyPolicy)
"""The extensions that restrict what a CA can vouch for."""
_POLICIES = (ExtensionOID.CERTIFICATE_POLICIES, ExtensionOID.POLICY_MAPPINGS)
"""What a CA issues is valid only under its policies, and under constraints on them not at all without any."""
type CaLimits = Mapping[x509.ObjectIdentifier, tuple[x509.ExtensionType, bool]]
"""Extensions by their OID, each with whether it is critical."""


def _limits_in(source: x509.Certificate | x509.CertificateSigningRequest) -> CaLimits:
    """Return the limits of a CA's certificate or request. RFC 5280 makes all but the extended key usage critical."""
    values = filter(None, (extension(source, kind) for kind in _LIMITS))
    limits = {value.oid: (value, not isinstance(value, x509.ExtendedKeyUsage)) for value in values}
    policies = (found for found in readable_extensions(source) if found.oid in _POLICIES)
    return limits | {found.oid: (found.value, found.critical) for found in policies}


@dataclass(frozen=True, slots=True, kw_only=True)
class CaIdentity:
    """The subject and key identifier for a new certificate or request."""

    subject: x509.Name
    identifier: x509.SubjectKeyIdentifier | None = None
    """That of the key's CA certificate; None if there is none."""
    limits: CaLimits = field(default_factory=dict)
    """Those of the key's CA certificate."""
    warnings: tuple[str, ...] = ()

    @classmethod
    def of(cls, public: bytes, subject: x509.Name, stored: Sequence[bytes], *, ca: bool) -> CaIdentity:
        """Continue the CA certificate of a public key among `stored`; all are DER.

        Of several, one with this subject is taken, and then the one that expires last.

        Args:
            ca: Whether the new one is known to be a CA's. If not, a self-signed placeholder need not be continued.
        """
        own = readable_certificates(der for der in stored if certified_key(der) == public)
        earlier = max(
            filter(is_authority, own),
            key=lambda authority: (subject_of(authority) == subject, authority.not_valid_after_utc),
            default=None,
        )
        if earlier is None or not (ca or acts_as_ca(earlier, readable_certificates(stored))):
            return cls(subject=subject)
        identifier = extension(earlier, x509.SubjectKeyIdentifier)
        earlier_subject = subject_of(earlier)
        if difference := subject_difference(earlier_subject, subject):
            warning = (
                f"what this CA has issued will not verify under the new certificate: {difference}; to continue the "
                "stored certificate, give " + shell_line(t"--subject {earlier_subject.rfc4514_string()}")
            )
            return cls(subject=subject, identifier=identifier, limits=_limits_in(earlier), warnings=(warning,))
        # The stored name also has its ASN.1 string types, which some verifiers compare.
        return cls(subject=earlier_subject, identifier=identifier, limits=_limits_in(earlier))

    @property
    def answers_ocsp(self) -> bool:
        """Whether the key's CA certificate has OCSPSigning."""
        present, _ = self.limits.get(x509.ExtendedKeyUsage.oid, (None, False))
        return isinstance(present, x509.ExtendedKeyUsage) and ExtendedKeyUsageOID.OCSP_SIGNING in present

    def limits_for(self, request: x509.CertificateSigningRequest) -> CaLimits:
        """Return the limits of the CA's next certificate: those of its request, or else the present ones.

        OCSPSigning is no limit. It lets the CA answer for all certificates of its *issuer* (RFC 6960, 4.2.2.2), so a
        request cannot add it.
        """
        requested = dict(_limits_in(request))
        oid = x509.ExtendedKeyUsage.oid
        if not self.answers_ocsp:
            requested.pop(oid, None)
            listed = extension(request, x509.ExtendedKeyUsage) or ()
            if purposes := [purpose for purpose in listed if purpose != ExtendedKeyUsageOID.OCSP_SIGNING]:
                requested[oid] = (x509.ExtendedKeyUsage(purposes), False)
        return {**self.limits, **requested}

    def new_policy_warnings(self, requested: CaLimits) -> Iterator[str]:
        """Name the policies and mappings that a CA gets from its request, and does not have yet. They widen it."""
        new = {oid: value for oid, (value, _) in requested.items() if value != self.limits.get(oid, (None,))[0]}
        policies = new.get(ExtensionOID.CERTIFICATE_POLICIES)
        listed = policies if isinstance(policies, x509.CertificatePolicies) else ()
        names = [f"the policy {policy.policy_identifier.dotted_string}" for policy in listed]
        names += ["policy mappings"] * (ExtensionOID.POLICY_MAPPINGS in new)
        if names:
            yield f"as its request asks, the CA gets {' and '.join(names)}; if it should not, ask for another request"
