"""Creates CSRs and certificates with keys on a token, and finds, lists and exports stored certificates.

The public methods take `replicas`, the HSMs or tokens to try in turn, and `seconds`, the time limit.

In searches, PKCS#11's class 1 is a certificate and class 3 a private key.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, partial

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, NotFound, UsageError
from hsmctl.base.pem import PemBlock
from hsmctl.base.text_format import printable
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.cluster.io.seen_certificates import summarize_der_certificate
from hsmctl.connection import Service
from hsmctl.key.finding.chain_warnings import added_chain_warnings, renewed_issuer_warnings
from hsmctl.key.finding.namesake_steps import advise_on_import
from hsmctl.key.finding.public_keys import (
    known_public_key,
    own_public_key,
    public_fingerprints,
    public_key_of,
    signer,
    token_fingerprint,
)
from hsmctl.key.io.certificates import (
    certificate_facts,
    certified_key,
    cluster_certificate,
    load_cluster_ca,
    validity_period,
)
from hsmctl.key.io.chains import chain_of, is_newer, is_self_signed
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.io.self_signing import SelfSigned, self_signed_certificate, signing_request
from hsmctl.state.rules.certificate_steps import retirement_steps, shared_id_fix, shared_id_risk
from hsmctl.state.rules.succession import may_be_key_change, renews, successor_with_same_id
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import CertificateFacts, CertificateSubject, Imported
from hsmctl.token.rules.key_name import KeyName, NoSuchKey, unique_label
from hsmctl.token.rules.key_pairs import group_pairs
from hsmctl.token.rules.pkcs11_uri import exact_uris
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.stored_certificate import is_ca_certificate
from hsmctl.token.token_opener import find_one

_UNREADABLE = CertificateFacts(
    subject="(unreadable)", issuer="", serial="", not_before="", not_after="", authority=False, sha256=""
)
"""The placeholder for a stored certificate that cannot be parsed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredCertificate:
    """A certificate on a token."""

    key: Key
    """The PKCS#11 object of the certificate itself."""
    facts: CertificateFacts
    has_private: bool
    """Whether the token holds the certificate's private key. The public key decides; if the token does not show that of
    a private key, an equal id does."""
    is_self_signed: bool = False
    is_dismissed: bool = False


class KeyCertificates(Service):
    """Signs X.509 objects with keys on a token, and reads the certificates stored there."""

    def request(
        self, replicas: Sequence[Replica], name: KeyName, subject: CertificateSubject, digest: str, *, seconds: float
    ) -> SelfSigned:
        """Create a certificate signing request in PEM format; `digest` names the hash algorithm.

        Raises Conflict if the name matches no private key, or its public key is not on the token.
        """

        def sign_request(replica: Replica, token: Token) -> SelfSigned:
            search = KeySearch.for_token(token)
            private = search.find_part(name, (ObjectClass.PRIVATE,), replica.name)
            stored = earlier_certificates(search, ca=False)
            return signing_request(public_key_of(token, private), subject, signer(token, private), digest, stored)

        return self.connection.token_opener.change(replicas, seconds, sign_request)

    def create_self_signed(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        subject: CertificateSubject,
        digest: str,
        days: int,
        *,
        ca: bool,
        path_length: int | None = None,
        seconds: float,
    ) -> SelfSigned:
        """Create a self-signed certificate in PEM format; `digest` names the hash algorithm.

        Raises Conflict if the name matches no private key, or its public key is not on the token.
        """

        def sign_certificate(replica: Replica, token: Token) -> SelfSigned:
            search = KeySearch.for_token(token)
            private = search.find_part(name, (ObjectClass.PRIVATE,), replica.name)
            public = public_key_of(token, private)
            stored = earlier_certificates(search, ca=ca)
            sign = signer(token, private)
            return self_signed_certificate(
                public, subject, sign, digest, self.clock.now(), days, ca=ca, path_length=path_length, stored=stored
            )

        return self.connection.token_opener.change(replicas, seconds, sign_certificate)

    def issue_for_csr(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        csr: str,
        anchor: str,
        *,
        before: Callable[[Key], None],
        seconds: float,
    ) -> str:
        """Issue a cluster's certificate for its CSR with a CA key on the token, and return it as PEM.

        Raises Conflict if the key or its public key is not found, the CA certificate belongs to another key or would be
        rejected by CloudHSM, or the CSR's signature is invalid. The key was not used then.

        Args:
            anchor: The CA certificate or its chain, as PEM.
            before: Called with the key when all checks have passed, directly before it signs.
        """

        def issue_certificate(replica: Replica, token: Token) -> str:
            private, public = _find_private_and_public(replica, token, name)
            sign = signer(token, private)

            def announce_and_sign(data: bytes, algorithm: str, digest: str) -> bytes:
                before(private)
                return sign(data, algorithm, digest)

            return cluster_certificate(public, csr, anchor, announce_and_sign, self.clock.now())

        return self.connection.token_opener.change(replicas, seconds, issue_certificate)

    def check_issuer(self, replicas: Sequence[Replica], name: KeyName, anchor: str, *, seconds: float) -> None:
        """Find out, without using the key, whether it can issue the certificate of a cluster.

        Raises:
            Conflict: The name matches no private key that may sign, or the CA certificate does not fit.
        """

        def check_key(replica: Replica, token: Token) -> None:
            token.objects.describe()  # unlike reading a key, this needs all the software that signing needs
            private = find_one(token, name, (ObjectClass.PRIVATE,), replica.name)
            if "sign" not in private.attributes:
                raise Conflict(f"{private.identity} cannot sign", "CKA_SIGN is false", "enable it, or use another CA")
            load_cluster_ca(known_public_key(token, private), anchor, self.clock.now())

        self.connection.token_opener.read(replicas, seconds, check_key)

    def find_key_pair(self, replicas: Sequence[Replica], name: KeyName, *, seconds: float) -> tuple[Key, bytes]:
        """Return the named private key, and its public key as PEM.

        Raises Conflict if the name matches no private key, or its public key is not on the token.
        """
        private, public = self.connection.token_opener.read(
            replicas, seconds, lambda replica, token: _find_private_and_public(replica, token, name)
        )
        return private, KeyFormats().encode_public_key(public, "pem")

    def match_certificate_to_key(
        self, replicas: Sequence[Replica], name: KeyName, certificates: Sequence[Imported], *, seconds: float
    ) -> tuple[Key, Imported]:
        """Find the named key, and return it with the one of `certificates` that belongs to it.

        Raises Conflict if no key matches, or every certificate belongs to another key.
        """

        def find_match(replica: Replica, token: Token) -> tuple[Key, Imported]:
            key = find_one(token, name, (ObjectClass.PRIVATE, ObjectClass.PUBLIC), replica.name)
            return key, self.own_certificate(token, key, certificates)

        return self.connection.token_opener.read(replicas, seconds, find_match)

    def own_certificate(self, token: Token, key: Key, certificates: Sequence[Imported]) -> Imported:
        """Return the one of `certificates` that has the public key of `key`.

        Of several, as after a renewal, those whose validity has started are preferred, and then the one that expires
        last.
        """
        public = own_public_key(token, key, [certificate.public_key for certificate in certificates])
        if not public:
            why = f"its public key does not match {key.identity}"
            raise Conflict(
                f"cannot use the certificate {certificates[0].says}",
                why,
                "specify the key that belongs to the certificate",
            )
        return max(
            (certificate for certificate in certificates if certificate.public_key == public), key=self._validity_rank
        )

    def stored_certificates(
        self, replica: Replica, search: KeySearch, key: Key, hint: str = "--ca-cert FILE"
    ) -> list[Imported]:
        """Return the certificates on the token that belong to `key`.

        Raises Conflict if there is none; `hint` is the next step that the error suggests.
        """
        search.find_related([key])
        search.find_certificates()
        if search.why_no_certificates:
            why, fix = search.why_no_certificates
            raise Conflict(f"cannot find the certificate of {key.identity}", why, f"{fix}; otherwise: " + hint)
        certificates = search.find_whole(key).certificates
        if not certificates:
            why = f"{replica.name} has no certificate for this key"
            raise Conflict(f"cannot find the certificate of {key.identity}", why, hint)
        parsed_certificates = []
        errors = []
        for certificate in certificates:
            try:
                parsed_certificates.append(KeyFormats().certificates(certificate.der)[0])
            except UsageError as error:
                errors.append(error)
        if not parsed_certificates:
            raise errors[0]
        return parsed_certificates

    def stored_issuers(self, search: KeySearch, der: bytes) -> list[bytes]:
        """Return the chain of issuers of the certificate `der`, as far as the token stores it, as DER."""
        if is_self_signed(der):
            return []
        stored = (key.der for key in search.find_certificates())
        return chain_of(der, [other for other in stored if certified_key(other)], self.clock.now())[1:]

    def certificate_of_key(self, replicas: Sequence[Replica], name: KeyName, *, seconds: float) -> str:
        """Return the current certificate of a private key on its token, PEM.

        Raises:
            Conflict: The name matches no private key, or the token has no certificate for it.
        """

        def read_pem(replica: Replica, token: Token) -> str:
            search = KeySearch.for_token(token)
            private = search.find_part(name, (ObjectClass.PRIVATE,), replica.name)
            certificate = self.own_certificate(token, private, self.stored_certificates(replica, search, private))
            return PemBlock("CERTIFICATE", bytes(certificate.template["value"])).pem.decode()

        return self.connection.token_opener.read(replicas, seconds, read_pem)

    def export(
        self, replicas: Sequence[Replica], name: KeyName, encoding: str, *, seconds: float
    ) -> tuple[bytes, tuple[str, ...]]:
        """Return the named certificate, or the current certificate of the named key, and any warnings.

        Raises Conflict if the name matches neither a certificate nor a key, or the key has no certificate.

        Args:
            encoding: `pem` or `der`.
        """

        def export_from_token(replica: Replica, token: Token) -> tuple[bytes, tuple[str, ...]]:
            search = KeySearch.for_token(token)
            all_certificates = search.find_certificates()
            try:
                key = search.find_part(name, (ObjectClass.CERTIFICATE, ObjectClass.PRIVATE), replica.name)
            except NoSuchKey as error:
                if search.why_no_certificates:
                    raise NotFound(f"found no certificate {name.text}", *search.why_no_certificates) from error
                raise
            if key.is_certificate:
                data = KeyFormats().encode_public_object(key, {"value": key.der}, encoding)
                return data, renewal_warnings(all_certificates, key, key.der, self.clock.now())
            store = Command("key cert import", Blank("FILE"), cluster=SAME_CLUSTER, options={"--key": name.text})
            namesakes = [other for other in search.keys if other.is_certificate and name.fits(other)]
            if namesakes and not search.find_whole(key).certificates:
                raise Conflict(
                    f"cannot find the certificate of {key.identity}",
                    f"the certificate {namesakes[0].title} on {replica.name} is for another key",
                    "to export that certificate: "
                    + Command("key cert export", exact_uris(search.keys)(namesakes[0]), cluster=SAME_CLUSTER),
                )
            stored = self.stored_certificates(replica, search, key, store)
            der = bytes(self.own_certificate(token, key, stored).template["value"])
            data = der if encoding == "der" else PemBlock("CERTIFICATE", der).pem
            return data, renewal_warnings(all_certificates, key, der, self.clock.now())

        return self.connection.token_opener.read(replicas, seconds, export_from_token)

    def list_certificates(
        self, replicas: Sequence[Replica], *, seconds: float
    ) -> tuple[str, tuple[StoredCertificate, ...], str]:
        """Return the name of the first replica that answers, its certificates, and a note if it may hide them."""

        def read_certificates(replica: Replica, token: Token) -> tuple[str, tuple[StoredCertificate, ...], str]:
            private_fingerprints = cache(partial(_private_fingerprints, token))
            search = KeySearch.for_token(token)
            certificates = search.find_certificates()
            dismissed = self.use(CertificateNotes).note_stored(replica, token, certificates)
            stored = tuple(_read_certificate(token, key, private_fingerprints, dismissed) for key in certificates)
            return replica.name, stored, search.note_on_certificates

        return self.connection.token_opener.read(replicas, seconds, read_certificates)

    def count_missing(self, replicas: Sequence[Replica], certificates: Sequence[Imported], *, seconds: float) -> int:
        """Return how many of these certificates are not stored, under whatever label."""

        def count(_: Replica, token: Token) -> int:
            search = KeySearch.for_token(token)
            search.try_certificates()  # the import is done, so a failed search must not fail the command
            stored = {key.der for key in search.keys}
            return sum(certificate.template["value"] not in stored for certificate in certificates)

        return self.connection.token_opener.read(replicas, seconds, count)

    def chain_warnings(
        self, replicas: Sequence[Replica], imported: Sequence[Key], *, is_new: bool, seconds: float
    ) -> list[str]:
        """Return the older certificates that the CAs of an imported chain renew, and what a new chain breaks."""
        if not any(map(is_ca_certificate, imported)):
            return []

        def read(_: Replica, token: Token) -> list[str]:
            search = KeySearch.for_token(token)
            search.try_certificates()
            stored = [key for key in search.keys if any(key.der == member.der for member in imported)]
            now = self.clock.now()
            breaks = added_chain_warnings(imported, search.keys, now) if is_new else []
            if is_new:
                breaks += advise_on_import(imported[0], search.keys, search.has_key_for, now).warnings
            return [*breaks, *renewed_issuer_warnings(stored, search.keys, now)]

        return self.connection.token_opener.read(replicas, seconds, read)

    def key_change_notes(self, replica: Replica, imported: Key) -> Iterator[str]:
        """Name the certificates of other keys that `status` will still report beside an imported one."""
        new = summarize_der_certificate(imported.der, imported.title)
        if new is None or not replica.known_cluster_id:
            return
        now = self.clock.now()
        known = {stored.sha256: stored for stored in self.use(CertificateNotes).stored(replica.known_cluster_id)}
        for old in known.values():
            is_renewed = any(renews(other, old, now) for other in known.values())
            if may_be_key_change(new, old, now) and old.not_after > now and not (old.is_dismissed or is_renewed):
                yield (
                    f"{printable(old.name)} has the same subject, but another key, so status still warns before it "
                    f"expires on {old.not_after:%Y-%m-%d}; if that key is no longer used, "
                    + retirement_steps(old, replica.known_cluster_id)
                )

    def _validity_rank(self, certificate: Imported) -> tuple[bool, str]:
        """Return the sort key of a certificate: whether its validity has started, then its expiry."""
        facts = certificate_facts(bytes(certificate.template["value"]))
        return datetime.fromisoformat(facts.not_before) <= self.clock.now(), facts.not_after


def earlier_certificates(search: KeySearch, *, ca: bool) -> list[bytes]:
    """Return the stored certificates that a new one may have to continue, DER.

    Only for a CA are all of them read, which is slow on a cluster; otherwise those that the search has met will do.
    """
    if ca:
        search.try_certificates()
    return [key.der for key in search.keys if key.is_certificate]


def renewal_warnings(certificates: Sequence[Key], named: Key, der: bytes, now: datetime) -> tuple[str, ...]:
    """Return a warning for each stored certificate of the same key that is newer than `der`, or has outlasted it.

    Args:
        named: The object that the operator named; it is left out of the comparison.
    """
    public_key = certified_key(der)
    if not public_key:
        return ()
    _, end = validity_period(der)
    warnings = []
    for other in certificates:
        if other == named or certified_key(other.der) != public_key:
            continue
        other_start, other_end = validity_period(other.der)
        if is_newer(other.der, der) or end < now <= other_end:
            name = unique_label(other, certificates) or exact_uris(certificates)(other)
            warnings.append(
                f"this certificate expires on {end.date()}, and its key also has {other.identity}, valid "
                f"from {other_start.date()} to {other_end.date()}: "
                + Command("key cert export", name, cluster=SAME_CLUSTER)
            )
    return tuple(warnings)


def shared_id_warnings(stored: Sequence[StoredCertificate], now: datetime) -> Iterator[str]:
    """Name each old certificate that still has the id of its successor, as `status` does."""
    certificates = []
    for certificate in stored:
        identity = certificate.key.identity
        if seen := summarize_der_certificate(certificate.key.der, str(identity)):
            seen = replace(seen, key_id=identity.key_id.hex(), has_key=certificate.has_private)
            certificates.append(replace(seen, is_dismissed=certificate.is_dismissed))
    for old in certificates:
        if not old.is_dismissed and (successor := successor_with_same_id(old, certificates, now)):
            fix = shared_id_fix(old, successor, certificates, SAME_CLUSTER, now)
            yield f"the old certificate {printable(old.name)} {shared_id_risk(successor)}; " + str(fix)


def _read_certificate(
    token: Token, key: Key, private_fingerprints: Callable[[], set[bytes]], dismissed: set[str]
) -> StoredCertificate:
    key_id = key.identity.key_id
    try:
        facts = certificate_facts(key.der)
    except UsageError:
        return StoredCertificate(key=key, facts=_UNREADABLE, has_private=False)
    public = certified_key(key.der)
    same_id = token.objects.find({"class": 3, "id": key_id}) if key_id else ()
    # Empty bytes mean that the private key's public key is unknown; the equal id then suffices.
    has_private = any(known_public_key(token, private) in (b"", public) for private in same_id)
    has_private = has_private or token_fingerprint(public) in private_fingerprints()
    return StoredCertificate(
        key=key,
        facts=facts,
        has_private=has_private,
        is_self_signed=is_self_signed(key.der),
        is_dismissed=facts.sha256 in dismissed,
    )


def _private_fingerprints(token: Token) -> set[bytes]:
    """Return the fingerprints of the public keys whose private keys are on the token."""
    search = KeySearch.for_token(token)
    search.find_halves()
    groups = group_pairs(search.keys)
    pairs = (group for group in groups if group.key.identity.object_class is ObjectClass.PRIVATE)
    return {fingerprint for pair in pairs for fingerprint in public_fingerprints(pair)}


def _find_private_and_public(replica: Replica, token: Token, name: KeyName) -> tuple[Key, bytes]:
    """Return a private key and its public key, DER."""
    private = find_one(token, name, (ObjectClass.PRIVATE,), replica.name)
    return private, public_key_of(token, private)
