"""Stores keys and certificates from files on a token, for `key import` and `key cert import`.

Exports are in `using/exporting.py`.

A key is normally created from its plain value. It is instead wrapped locally, and unwrapped on the token with temporary
*transport keys*, in two cases: the token refuses plain values, or the key is to have a quorum.

Tokens do not always apply a template, so `remove_excess_rights` clears any permission of a new key that the template
denies. If that fails, it deletes the key and raises Conflict.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import AlreadyExists, Conflict, DeviceError, UsageError
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creating.excess_rights import remove_excess_rights
from hsmctl.key.creating.interruption import track_creation_request
from hsmctl.key.creating.labels import (
    LabelChecks,
    check_chain_label,
    read_back,
    renewal_hint,
)
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.creating.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.key.finding.public_keys import has_public_key, shown_public_key
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.cli_key_words import unwrap_words
from hsmctl.key.rules.import_templates import (
    KINDS,
    ImportOptions,
    certificate_templates,
    import_template,
    issuer_label,
    public_template,
)
from hsmctl.key.rules.key_access import OWNER_ONLY, KeyAccess
from hsmctl.key.token_errors import explain_certificate_storage, explain_unsupported_type
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.cloudhsm import CloudHsmToken
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Imported, Value
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import oaep_hash

_NO_PLAINTEXT = frozenset(
    {
        "CKR_TEMPLATE_INCONSISTENT",
        "CKR_ATTRIBUTE_VALUE_INVALID",
        "CKR_ATTRIBUTE_READ_ONLY",
        "CKR_ATTRIBUTE_TYPE_INVALID",
        "CKR_FUNCTION_NOT_SUPPORTED",
        "CKR_ACTION_PROHIBITED",
        "CKR_FUNCTION_REJECTED",
    }
)
"""Return values of tokens that accept no unencrypted secret keys."""

_KEY_WRAP = Mechanism(name="AES_KEY_WRAP_PAD")
_WRITE_SECONDS = 1.0
"""CloudHSM stores one certificate a second, and libraries before 5.18 fail instead of waiting."""
_TYPE_ATTRIBUTES = ("class", "key_type")
_EDWARDS = 0x40
"""CKK_EC_EDWARDS."""
_MONTGOMERY = 0x41
"""CKK_EC_MONTGOMERY."""


class KeyImportExport(Service):
    """Stores the content of key files on a token.

    `replicas` are the HSMs or tokens to try in turn, of which the first that answers gets the objects, and `seconds` is
    the time limit for the login and the work there.
    """

    def import_object(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> tuple[Key, ...]:
        """Import an object and its certificates, all or nothing; return them as the token lists them.

        Raises UsageError if the requested attributes contradict each other.

        Raises Conflict if the label or id is already in use, or the token gives the key more rights than requested.

        Raises DeviceError if the token refused.
        """
        template = import_template(imported, wanted)
        if wanted.access.has_quorum:
            unwrap_words(_KEY_WRAP, template, wanted.access)  # refuses a type or label before anything is created
        self.use(CloudHsmLimits).check(replicas, f"import {imported.says}", lambda hsm: hsm.import_limit(template))
        with _suggest_key_only_import(imported):
            self.check_certificates(replicas, imported, wanted)
        break_glass = self.connection.check_may_write()

        def import_on_token(replica: Replica, token: Token) -> tuple[Key, ...]:
            earlier = self._check_name(replica, token, imported, wanted)
            self.use(TransportKeys).delete_leftovers(replica, token)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "class": imported.object_class}
            self.journal.append("key-import", {**fields, "algorithm": imported.says, "break_glass": break_glass})
            with (
                track_creation_request(wanted.label),
                self._store_certificates(replica, token, imported, wanted) as certificates,
                explain_certificate_storage(replica, token, imported.object_class),
                self._create_public_half(replica, token, imported, wanted),
            ):
                if wanted.access.has_quorum:
                    key = self._import_by_unwrapping(replica, token, imported, template, wanted.access)
                else:
                    key = self._create_object(replica, token, imported, template)
                read_back(replica, token, [key], earlier)
            self.journal.append("key-imported", {"on": replica.name, "label": wanted.label, "id": wanted.key_id})
            if certificates or imported.object_class is ObjectClass.CERTIFICATE:
                self.use(CertificateNotes).note_stored(replica, token)
            return key, *certificates

        return self.connection.token_opener.change(replicas, seconds, import_on_token)

    def has_chain(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> bool:
        """Return whether `import_chain` has nothing to store."""

        def has_all(_: Replica, token: Token) -> bool:
            return all(
                _find_stored_certificate(token, part, wanted) for part in certificate_templates(imported, wanted)
            )

        return self.connection.token_opener.read(replicas, seconds, has_all)

    def import_chain(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> tuple[Key, ...]:
        """Store a certificate and its issuers, all or nothing; those that are stored already are kept and returned.

        Raises:
            Conflict: Another certificate has the label, or the id belongs to another key.
            DeviceError: The token refused.
        """
        self.check_certificates(replicas, imported, wanted)
        self.connection.check_may_write()

        def store_on_token(replica: Replica, token: Token) -> tuple[Key, ...]:
            if _find_stored_certificate(token, import_template(imported, wanted), wanted) is None:
                self._check_name(replica, token, imported, wanted)
            stored = self.store_chain(replica, token, imported, wanted)
            self.use(CertificateNotes).note_stored(replica, token)
            return stored

        return self.connection.token_opener.change(replicas, seconds, store_on_token)

    def check_certificates(self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions) -> None:
        """Refuse the certificates of a file if CloudHSM's limits do not allow one of them."""
        for template in certificate_templates(imported, wanted):
            self.use(CloudHsmLimits).check(
                replicas, "import the certificates", partial(CloudHsmToken.import_limit, template=template)
            )

    def rehearse(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> list[Imported]:
        """Make the checks of a certificate's import, and return the certificates that it would store."""
        template = import_template(imported, wanted)
        self.use(CloudHsmLimits).check(replicas, f"import {imported.says}", lambda hsm: hsm.import_limit(template))
        self.check_certificates(replicas, imported, wanted)

        def read(replica: Replica, token: Token) -> list[Imported]:
            if why_none := KeySearch.for_token(token).why_no_certificates:
                raise Conflict(f"cannot store certificates on {replica.name}", *why_none)
            if not (imported.certificates and _find_stored_certificate(token, template, wanted)):
                self._check_name(replica, token, imported, wanted)
            parts = zip(imported.certificates, certificate_templates(imported, wanted), strict=True)
            missing = [part for part, named in parts if not _find_stored_certificate(token, named, wanted)]
            return missing if imported.certificates else [imported]

        return self.connection.token_opener.read(replicas, seconds, read)

    def store_chain(
        self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions, allow_break: str = ""
    ) -> tuple[Key, ...]:
        """Store what an open token lacks of a certificate and its issuers, without checking the label; return all.

        Args:
            allow_break: The reason with which the operator has overridden a check, for the journal.
        """
        fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id}
        details = {"class": imported.object_class, "algorithm": imported.says, "allow_break": allow_break or None}
        self.journal.append("key-import", {**fields, **details, "break_glass": self.connection.check_may_write()})
        with (
            track_creation_request(wanted.label),
            self._store_certificates(replica, token, imported, wanted) as certificates,
        ):
            stored = tuple(certificates)
        self.journal.append("key-imported", fields)
        return stored

    def _check_name(
        self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions
    ) -> list[Key] | None:
        _check_same_pair(replica, token, imported, wanted)
        is_related = partial(_belongs_to_file, token, imported, wanted)
        der = bytes(imported.template["value"]) if imported.object_class is ObjectClass.CERTIFICATE else b""
        try:
            return self.use(LabelChecks).check_new(replica, token, wanted, imported.object_class, is_related, der)
        except AlreadyExists as error:
            error.hint = renewal_hint(token, imported, wanted.label) or error.hint
            raise

    @contextmanager
    def _store_certificates(
        self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions
    ) -> Iterator[list[Key]]:
        """Store the file's certificates and yield them; delete the new ones if storing or the block is refused.

        They are stored before the key, so that an interrupted import can be repeated.
        """
        certificates = []
        created: list[Key] = []
        try:
            with (
                _suggest_key_only_import(imported),
                explain_certificate_storage(replica, token, ObjectClass.CERTIFICATE),
            ):
                for index, template in enumerate(certificate_templates(imported, wanted)):
                    certificate = _find_stored_certificate(token, template, wanted)
                    if certificate is None:
                        # Index 0 is the certificate itself; the later ones are its issuers.
                        if index and imported.object_class is ObjectClass.CERTIFICATE:
                            template["label"] = _free_issuer_label(token, wanted.label, index)
                        if not wanted.allow_duplicate and imported.object_class is not ObjectClass.CERTIFICATE:
                            check_chain_label(replica, token, bytes(template["label"]), bytes(template["value"]))
                        certificate = self._retry_if_throttled(token, partial(token.objects.create, template))
                        created.append(certificate)
                    certificates.append(certificate)
            yield certificates
        except Conflict, DeviceError:
            for certificate in created:
                self._retry_if_throttled(token, partial(token.objects.destroy, certificate))
            raise

    def _retry_if_throttled[T](self, token: Token, write: Callable[[], T]) -> T:
        """Write to certificate storage, and once more if CloudHSM may have refused because of its rate limit."""
        try:
            return write()
        except DeviceError as error:
            if error.ckr != "CKR_FUNCTION_FAILED" or not token.objects.describe().is_cloudhsm:
                raise
        self.clock.sleep(_WRITE_SECONDS)
        return write()

    @contextmanager
    def _create_public_half(
        self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions
    ) -> Iterator[None]:
        """Create the public key object for a private key that does not expose its public key.

        An existing one is kept. A new one is deleted again if the token refuses the private key in the block.
        """
        public_keys: Sequence[Key] = ()
        # `imported.public` is the public key to store beside a private key, or None. Class 2 is a public key.
        if imported.public:
            public_keys = token.objects.find({"class": 2, "id": wanted.key_id})
        if imported.public is None or any(shown_public_key(token, key) == imported.public_key for key in public_keys):
            yield
            return
        public_key = self._create_object(replica, token, imported.public, public_template(imported.public, wanted))
        try:
            yield
        except Conflict, DeviceError:
            token.objects.destroy(public_key)
            raise

    def _create_object(self, replica: Replica, token: Token, imported: Imported, template: Mapping[str, Value]) -> Key:
        """Create the object from its plain value, or by unwrapping if the token refuses plain secrets.

        Unwrapping is tried only if the error is one of `_NO_PLAINTEXT`, and the object has a `wrapped_form`: the bytes
        to wrap, which only private and secret keys have.
        """
        template = {**template, **_token_key_type(token, template)}
        try:
            return remove_excess_rights(token, token.objects.create(template), template)
        except DeviceError as error:
            explain_unsupported_type(replica, token, KINDS.get(int(imported.template.get("key_type", -1))), error)
            if not imported.wrapped_form or error.ckr not in _NO_PLAINTEXT:
                raise
            if not any("unwrap" in mechanism.uses for mechanism in token.objects.describe().mechanisms):
                why = f"it rejects plaintext keys ({error.why}) and has no unwrap mechanism"
                fix = "import it with the vendor's own tool, or create a new key: " + Command(
                    "key generate", Blank("TYPE"), cluster=SAME_CLUSTER, options={"--label": Blank("NAME")}
                )
                raise DeviceError(f"{replica.name} cannot import the key", why, fix, ckr=error.ckr) from error
        return self._import_by_unwrapping(replica, token, imported, template, OWNER_ONLY)

    def _import_by_unwrapping(
        self, replica: Replica, token: Token, imported: Imported, template: Mapping[str, Value], access: KeyAccess
    ) -> Key:
        """Wrap the key locally for a temporary key pair of the token, and unwrap it on the token.

        Only cloudhsm-cli can set a quorum, so `NewKeyAccess` does the last unwrap with it if `access` has one.
        """
        facts = token.objects.describe()
        transport = self.use(TransportKeys)
        wrap_mechanism = aes_key_wrap(facts)
        hash_name = oaep_hash(facts)
        # Leave out the key's values, which travel in the wrapped data; class and type must still be named.
        attributes = {
            name: value for name, value in template.items() if name not in imported.template or name in _TYPE_ATTRIBUTES
        }
        with transport.temporary(replica, token) as name:
            public_values = transport.create_key_pair(token, name)
            encrypted_aes_key, wrapped_key = KeyFormats().seal(
                public_values["modulus"], public_values["public_exponent"], hash_name, imported.wrapped_form
            )
            aes_key = transport.unwrap_aes_key(token, encrypted_aes_key, hash_name, name)
            if access.has_quorum:
                key = self.use(NewKeyAccess).unwrap(replica, token, aes_key, wrapped_key, _KEY_WRAP, attributes, access)
            else:
                key = token.uses.unwrap(aes_key, wrapped_key, wrap_mechanism, attributes)
            return remove_excess_rights(token, key, attributes)


def _free_issuer_label(token: Token, label: bytes, first_number: int) -> bytes:
    """Return the first numbered issuer label that is unused; after a renewal, old issuers may still be stored."""
    labels = (issuer_label(label, number) for number in count(first_number))
    return next(candidate for candidate in labels if not token.objects.find({"class": 1, "label": candidate}))


def _find_stored_certificate(token: Token, template: Mapping[str, Value], wanted: ImportOptions) -> Key | None:
    """Return the token's copy of a certificate, or None.

    A key's own certificate must also have the key's id, and a label that was asked for. Issuers are shared.
    """
    digest = _fingerprint(template)
    search = {"class": template["class"]}
    if template["label"] == wanted.label and not wanted.is_label_of_key:
        search["label"] = wanted.label
    for stored in token.objects.find(search):
        if stored.material and stored.material.digest == digest and template["id"] in (b"", stored.identity.key_id):
            return stored
    return None


def _fingerprint(certificate: Mapping[str, Value]) -> bytes:
    return hashlib.sha256(bytes(certificate["value"])).digest()


@contextmanager
def _suggest_key_only_import(imported: Imported) -> Iterator[None]:
    """If the block fails on the certificates of a private key, add --kind private to the error's hint."""
    try:
        yield
    except (DeviceError, UsageError) as error:
        if imported.object_class is ObjectClass.PRIVATE:
            error.hint += "; to import only the key, add --kind private"
        raise


def _belongs_to_file(token: Token, imported: Imported, wanted: ImportOptions, key: Key) -> bool:
    """Return whether a half or certificate has the file's public key. If it cannot show that, --id vouches for it."""
    if key.material is None and "sign" not in key.attributes and key.identity.key_id == wanted.key_id:
        return True
    return has_public_key(token, key, imported.public_key)


def _check_same_pair(replica: Replica, token: Token, imported: Imported, wanted: ImportOptions) -> None:
    """Refuse an id that would join a key or certificate to the parts of another key pair."""
    if not imported.public_key or not wanted.key_id or wanted.allow_duplicate:
        return
    for key in token.objects.find({"id": wanted.key_id}):
        if shown_public_key(token, key) not in (b"", imported.public_key):
            why = f"{replica.name} already uses it for the {key.identity.object_class} {key.identity}"
            raise AlreadyExists(
                f"id {wanted.key_id.hex()} is already in use",
                f"{why}, and the file belongs to another private key",
                "choose another --id",
            )


def _token_key_type(token: Token, template: Mapping[str, Value]) -> Mapping[str, int]:
    """Return the override of an X25519 key's type for this token; empty if none is needed.

    PKCS#11 3.0 calls the type Montgomery, but SoftHSM expects Edwards.
    """
    if template.get("key_type") != _MONTGOMERY or token.objects.describe().offers("EC_MONTGOMERY_KEY_PAIR_GEN"):
        return {}
    return {"key_type": _EDWARDS}
