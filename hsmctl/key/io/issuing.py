"""Checks a certificate signing request, and builds its certificate (RFC 5280), for `key issue`.

Everything is checked before the CA's key is used.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import NameOID

from hsmctl.base.certificate_encoding import refuse_loose_encoding
from hsmctl.base.certificate_signatures import extensions_fault, subject_of
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.text_format import instant, printable
from hsmctl.cluster.io.ca_signing import check_issuer_name
from hsmctl.key.io.alternative_names import alternative_names, name_text
from hsmctl.key.io.ca_identity import CaIdentity
from hsmctl.key.io.certificates import certificate_facts, certified_key, extension, key_usage, new_certificate
from hsmctl.key.io.chains import CertificateChain, is_root
from hsmctl.key.io.constraints import constraint_violations
from hsmctl.key.io.file_formats import Content, file_parts, wrong_content
from hsmctl.key.io.ordered_extensions import ordered_extensions
from hsmctl.key.io.public_keys import RSA_PSS_OID
from hsmctl.key.io.request_purposes import check_limit_is_kept, check_purposes
from hsmctl.key.io.requested_extensions import PURPOSE_OIDS, RequestComparison, purpose_options, requested_purposes
from hsmctl.key.io.subjects import parse_subject
from hsmctl.key.io.token_keys import key_on_token, signature_hash
from hsmctl.key.rules.issuing import CertificateOrder, CertificateProfile, IssuedCertificate
from hsmctl.token.rules.key_data import Sign

_MIN_RSA_BITS = 2048


class CheckedRequest:
    """A valid certificate signing request, with the names that its certificate gets."""

    def __init__(self, data: bytes, order: CertificateOrder) -> None:
        """Read a request, PEM or DER.

        Raises:
            UsageError: The file is not one request, or names are missing or invalid.
            Conflict: The request's signature is not valid, or its key is too weak.
        """
        self._order = order
        self._ordered_extensions = list(ordered_extensions(order))
        self._request = _read_request(data)
        _check_request(self._request)
        check_purposes(self._request, order)
        if order.subject:
            self._subject = parse_subject(order.subject)
        else:
            self._subject = self._request.subject
        self._names = self._alternative_names()
        if not self._subject and (order.is_for_ca or not self._names):
            raise UsageError("cannot issue the certificate", "the request has no subject", "--subject CN=NAME")

    def issue(
        self,
        chain: Sequence[bytes],
        sign: Sign,
        now: datetime,
        stored_issuers: Sequence[bytes] = (),
        stored: Sequence[bytes] = (),
    ) -> IssuedCertificate:
        """Build the certificate, have it signed with `sign`, and return it with its chain and warnings.

        The CA's chain is checked twice. Before signing, it has only the operator's certificates, and a fault raises
        Conflict. Afterwards it also has `stored_issuers`, and a fault is only a warning. Conflict is also raised if the
        CA's own certificate does not permit the new one, or any CA forbids one of its names or purposes.

        The returned chain is the one that a TLS server sends: the new certificate and its issuers, without the root.

        Args:
            chain: The CA's certificate, followed by any others that the operator gave, as DER.
            stored_issuers: Further issuers from the token that complete the chain. The operator has not named them, and
                they may be outdated.
            stored: Certificates of the token. If one of them makes the requesting key a CA, the new one continues it.
        """
        issuer, *others = (x509.load_der_x509_certificate(der) for der in chain)
        authorities = CertificateChain.of(issuer, others, now)
        _check_issuer(issuer, self._order, now)
        if fault := authorities.fault(now, _new_levels(self._order)):
            raise Conflict(
                "the CA's certificate chain is not valid", fault, "give its current chain with --ca-cert FILE"
            )
        if stored_issuers:
            authorities = CertificateChain.of(
                issuer, [*others, *map(x509.load_der_x509_certificate, stored_issuers)], now
            )
        for violation in constraint_violations(
            authorities.path, self._subject, self._names or (), self._order.purposes
        ):
            fix = "change that with --host, --subject or --for, or use another CA"
            raise Conflict("clients would reject the certificate", violation, fix)
        ca_signing_key = key_on_token(certified_key(chain[0]), sign)
        expiry = self._order.expiry(now, issuer.not_valid_after_utc)
        public = self._request.public_key()
        public_der = public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        identity = CaIdentity.of(public_der, self._subject, [*stored, *chain], ca=self._order.is_for_ca)
        identifier = identity.identifier or self._requested_identifier()
        builder = new_certificate(identity.subject, public, now, expiry, identifier).issuer_name(issuer.subject)
        # Verifiers compare this identifier with the one in the CA's certificate, however that was computed.
        issuer_key_id = extension(issuer, x509.SubjectKeyIdentifier) or x509.SubjectKeyIdentifier.from_public_key(
            ca_signing_key.public_key()
        )
        builder = builder.add_extension(x509.AuthorityKeyIdentifier(issuer_key_id.digest, None, None), critical=False)
        limits = identity.limits_for(self._request) if self._order.is_for_ca else {}
        if self._order.is_for_ca and x509.ExtendedKeyUsage.oid not in limits:
            check_limit_is_kept(self._request, self._order)
        ordered = {value.oid: (value, critical) for value, critical in self._extensions()}
        for value, critical in {**limits, **ordered}.values():
            builder = builder.add_extension(value, critical)
        certificate = builder.sign(ca_signing_key, signature_hash(ca_signing_key, self._order.hash))
        comparison = RequestComparison(
            self._request, certificate, self._order, partial(self._permits, authorities, now)
        )
        warnings = [*identity.warnings, *_issuer_warnings(authorities, expiry), *comparison.warnings()]
        warnings += identity.new_policy_warnings({oid: limit for oid, limit in limits.items() if oid not in ordered})
        if fault := authorities.fault(now, _new_levels(self._order)):
            warnings.append(f"clients refuse the CA's stored chain: {fault}")
        server_chain = [certificate]
        if not is_root(issuer):
            server_chain.append(issuer)
        server_chain += authorities.intermediates
        return IssuedCertificate(
            pem=certificate.public_bytes(Encoding.PEM),
            chain=b"".join(member.public_bytes(Encoding.PEM) for member in server_chain),
            facts=certificate_facts(certificate.public_bytes(Encoding.DER)),
            names=tuple(map(name_text, self._names or ())),
            warnings=tuple(warnings),
            missing_issuer=authorities.missing_issuer,
        )

    def _requested_identifier(self) -> x509.SubjectKeyIdentifier | None:
        """Return the key identifier that a CA asks for, since it may have issued certificates under it."""
        requested = extension(self._request, x509.SubjectKeyIdentifier)
        return requested if self._order.is_for_ca and requested and requested.digest else None

    def _permits(self, authorities: CertificateChain, now: datetime, order: CertificateOrder) -> bool:
        """Return whether the CAs would allow another order for this request."""
        violations = constraint_violations(authorities.path, self._subject, self._names or (), order.purposes)
        is_too_deep = _exceeded_path_length(authorities.path[0], order) is not None
        return not (is_too_deep or any(violations) or authorities.fault(now, _new_levels(order)))

    def _alternative_names(self) -> x509.SubjectAlternativeName | None:
        """Return the alternative names from the order, or else from the request.

        A server certificate without any gets its common name as one, because TLS clients ignore the common name itself.
        """
        if self._order.hosts:
            return alternative_names(self._order.hosts)
        names = extension(self._request, x509.SubjectAlternativeName)
        if names or not self._order.is_for_server:
            return names
        common_names = [str(attribute.value) for attribute in self._subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
        try:
            return alternative_names(common_names or [""])
        except UsageError:
            hint = "--host www.example.com; or --for client, --for code-signing or --for ca"
            requested = requested_purposes(self._request)
            if requested and requested[0] is not CertificateProfile.SERVER:
                hint = f"for the purpose that the request asks for, give {purpose_options(requested)}"
            raise UsageError("cannot issue a server certificate", "the request names no host", hint) from None

    def _extensions(self) -> Iterator[tuple[x509.ExtensionType, bool]]:
        """Yield the extensions that the order requires, each with whether it is critical.

        Only a server's RSA key may also encrypt, for RSA key exchange in TLS. The alternative names are critical if the
        subject is empty, as RFC 5280 requires.
        """
        ca = self._order.is_for_ca
        encrypts = self._order.is_for_server and isinstance(self._request.public_key(), rsa.RSAPublicKey)
        path_length = self._order.path_length if ca else None
        yield x509.BasicConstraints(ca=ca, path_length=path_length), True
        yield key_usage(ca=ca, encrypts=encrypts), True
        if oids := [PURPOSE_OIDS[purpose] for purpose in self._order.purposes if purpose in PURPOSE_OIDS]:
            yield x509.ExtendedKeyUsage(oids), False
        if self._names:
            yield self._names, not self._subject
        for ordered in self._ordered_extensions:
            yield ordered, False


def _new_levels(order: CertificateOrder) -> int:
    """Count for the path lengths of the CA's issuers: the CA is one level below them, and a new CA a second."""
    return 2 if order.is_for_ca else 1


def _exceeded_path_length(issuer: x509.Certificate, order: CertificateOrder) -> int | None:
    """Return the issuer's path length if it leaves no room for the ordered CA."""
    constraints = extension(issuer, x509.BasicConstraints)
    levels = constraints.path_length if constraints else None
    return levels if order.is_for_ca and levels is not None and order.path_length >= levels else None


def _issuer_warnings(authorities: CertificateChain, end: datetime) -> Iterator[str]:
    """Yield warnings about CAs that restrict a new certificate, which is valid until `end`."""
    issuer = authorities.path[0]
    if end == issuer.not_valid_after_utc:
        yield f"the certificate expires together with the CA certificate, on {end:%Y-%m-%d}"
    for authority in authorities.path:
        if authority.not_valid_after_utc < end:
            yield (
                f"the issuer {printable(subject_of(authority).rfc4514_string())} expires earlier, on "
                f"{authority.not_valid_after_utc:%Y-%m-%d}; clients then refuse the certificate unless that is renewed"
            )


def _read_request(data: bytes) -> x509.CertificateSigningRequest:
    parts = file_parts(data)
    requests = [part for part in parts if part.content is Content.REQUEST]
    if len(requests) != 1:
        raise wrong_content(
            "cannot read a single certificate signing request",
            parts,
            "create one: "
            + Command("key csr", Blank("REQUESTING_KEY"), cluster=SAME_CLUSTER, options={"--subject": Blank("NAME")}),
        )
    try:
        return x509.load_der_x509_csr(requests[0].data)
    except (ValueError, x509.InvalidVersion) as error:
        refuse_loose_encoding(error, "the certificate signing request")
        raise UsageError(
            "cannot read the certificate signing request", "it is damaged", "ask the requester for a new copy"
        ) from error


def _check_request(request: x509.CertificateSigningRequest) -> None:
    what = "certificate signing request refused"
    try:
        public = request.public_key()
        digest = request.signature_hash_algorithm
        list(request.subject), list(request.extensions)  # parsed only when they are read
    except (
        KeyError,
        TypeError,
        ValueError,
        UnsupportedAlgorithm,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ) as error:
        raise Conflict(what, f"it cannot be read: {error}", "openssl req -noout -text -in FILE") from error
    if digest is not None and digest.name in ("md5", "sha1"):
        raise Conflict(what, f"it is signed with {digest.name}", "ask for a request that is signed with SHA-256")
    if RSA_PSS_OID in request.tbs_certrequest_bytes:
        raise Conflict(
            what,
            "its key is restricted to RSA-PSS, and the certificate would lose that restriction",
            "ask for a request with a different key",
        )
    if not request.is_signature_valid:
        raise Conflict(what, "its own signature is not valid", "ask the requester for a new copy")
    if isinstance(public, rsa.RSAPublicKey) and public.key_size < _MIN_RSA_BITS:
        raise Conflict(
            what, f"its RSA key has only {public.key_size} bits", f"ask for a key of {_MIN_RSA_BITS} or more"
        )


def _check_issuer(issuer: x509.Certificate, order: CertificateOrder, now: datetime) -> None:
    what = f"cannot issue with the certificate {subject_of(issuer).rfc4514_string()}"
    check_issuer_name(issuer)
    if fault := extensions_fault(issuer):
        raise Conflict(what, fault, "have that certificate issued again")
    constraints = extension(issuer, x509.BasicConstraints)
    usage = extension(issuer, x509.KeyUsage)
    if constraints is None or not constraints.ca or (usage and not usage.key_cert_sign):
        raise Conflict(
            what,
            "it is not a CA certificate",
            "for a root CA: "
            + Command(
                "key selfsign", Blank("KEY"), cluster=SAME_CLUSTER, options={"--subject": Blank("NAME"), "--ca": True}
            ),
        )
    if not issuer.not_valid_before_utc <= now < issuer.not_valid_after_utc:
        why = f"it is valid from {instant(issuer.not_valid_before_utc)} to {instant(issuer.not_valid_after_utc)}"
        raise Conflict(what, why, "give a valid one with --ca-cert FILE")
    if (levels := _exceeded_path_length(issuer, order)) is not None:
        if levels:
            hint = f"--path-length {levels - 1}"
        else:
            hint = "issue it with a CA that is higher in the chain"
        raise Conflict(what, f"its path length is {levels}, which does not permit this CA", hint)
