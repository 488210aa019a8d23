"""Imports keys and certificates from files."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import TypeVar

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, DeviceError, UsageError
from hsmctl.cluster.certificate_notes import CertificateNotes
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creation import creating
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.key_pairs import shown_public_key
from hsmctl.key.new_key_access import NewKeyAccess
from hsmctl.key.new_keys import check_name_is_free, narrowed
from hsmctl.key.refusals import explain_unsupported_type, explained_storage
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
from hsmctl.key.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.cloudhsm import CloudHsm
from hsmctl.token.rules.key import Key, ObjectClass
from hsmctl.token.rules.key_data import Imported, Value
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import oaep_hash

T = TypeVar("T")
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
_KIND = ("class", "key_type")
_EDWARDS = 0x40
_MONTGOMERY = 0x41


class KeyImportExport(Service):
    """Stores the content of key files on a token."""

    def import_object(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> tuple[Key, ...]:
        """Import an object and its certificates, all or nothing; return them as the token lists them.

        A secret is wrapped first if the token requires that.

        Raises:
            UsageError: The requested attributes contradict each other (`import_attributes`).
            Conflict: The label or id is already in use, or the token gives the key more rights (`narrowed`).
            DeviceError: The token refused.
        """
        template = import_template(imported, wanted)
        if wanted.access.has_quorum:
            unwrap_words(_KEY_WRAP, template, wanted.access)  # refuses a type or label before anything is created
        limits = self.use(CloudHsmLimits)
        limits.check(replicas, f"import {imported.says}", lambda hsm: hsm.storing(template))
        with _key_alone_advised(imported):
            for certificate in certificate_templates(imported, wanted):
                limits.check(replicas, "import the certificates", partial(CloudHsm.storing, template=certificate))
        break_glass = self.connection.check_may_write()

        def work(replica: Replica, token: Token) -> tuple[Key, ...]:
            check_name_is_free(self.connection, token, replica, wanted, imported.object_class)
            _check_same_pair(replica, token, imported, wanted)
            self.use(TransportKeys).delete_leftovers(replica, token)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "class": imported.object_class}
            self.journal.append("key-import", {**fields, "algorithm": imported.says, "break_glass": break_glass})
            with (
                creating(wanted.label),
                self._certificates_stored(replica, token, imported, wanted) as certificates,
                explained_storage(replica, token, imported.object_class),
                self._public_half(replica, token, imported, wanted),
            ):
                if wanted.access.has_quorum:
                    key = self._unsealed(replica, token, imported, template, wanted.access)
                else:
                    key = self._created(replica, token, imported, template)
            self.journal.append("key-imported", {"on": replica.name, "label": wanted.label, "id": wanted.key_id})
            if certificates or imported.object_class is ObjectClass.CERTIFICATE:
                self.use(CertificateNotes).note_stored(replica, token)
            return key, *certificates

        return self.connection.token_opener.change(replicas, seconds, work)

    def import_chain(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> tuple[Key, ...]:
        """Store a certificate and its issuers, all or nothing; those that are stored already are kept and returned.

        Raises:
            Conflict: Another certificate has the label, or the id belongs to another key.
            DeviceError: The token refused.
        """
        for template in certificate_templates(imported, wanted):
            self.use(CloudHsmLimits).check(
                replicas, "import the certificates", partial(CloudHsm.storing, template=template)
            )
        break_glass = self.connection.check_may_write()

        def work(replica: Replica, token: Token) -> tuple[Key, ...]:
            if _same_certificate(token, import_template(imported, wanted)) is None:
                check_name_is_free(self.connection, token, replica, wanted, imported.object_class)
                _check_same_pair(replica, token, imported, wanted)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id}
            details = {"class": imported.object_class, "algorithm": imported.says, "break_glass": break_glass}
            self.journal.append("key-import", {**fields, **details})
            with creating(wanted.label), self._certificates_stored(replica, token, imported, wanted) as certificates:
                stored = tuple(certificates)
            self.journal.append("key-imported", fields)
            self.use(CertificateNotes).note_stored(replica, token)
            return stored

        return self.connection.token_opener.change(replicas, seconds, work)

    @contextmanager
    def _certificates_stored(
        self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions
    ) -> Iterator[list[Key]]:
        """Store a certificate and its issuers, and delete the new ones if one of them or their key is refused.

        They come before the key, so that an interrupted import can be repeated.
        """
        certificates = []
        created: list[Key] = []
        try:
            with _key_alone_advised(imported), explained_storage(replica, token, ObjectClass.CERTIFICATE):
                for index, template in enumerate(certificate_templates(imported, wanted)):
                    certificate = _same_certificate(token, template)
                    if certificate is None:
                        if index and imported.object_class is ObjectClass.CERTIFICATE:
                            template["label"] = _free_issuer_label(token, wanted.label, index)
                        _check_certificate_label(replica, token, template, wanted)
                        certificate = self._retry_if_throttled(token, partial(token.objects.create, template))
                        created.append(certificate)
                    certificates.append(certificate)
            yield certificates
        except (Conflict, DeviceError):
            for certificate in created:
                self._retry_if_throttled(token, partial(token.objects.destroy, certificate))
            raise

    def _retry_if_throttled(self, token: Token, write: Callable[[], T]) -> T:
        """Write to certificate storage, and once more if CloudHSM may have refused because of its rate limit."""
        try:
            return write()
        except DeviceError as error:
            if error.ckr != "CKR_FUNCTION_FAILED" or not token.objects.describe().is_cloudhsm:
                raise
        self.clock.sleep(_WRITE_SECONDS)
        return write()

    @contextmanager
    def _public_half(self, replica: Replica, token: Token, imported: Imported, wanted: ImportOptions) -> Iterator[None]:
        """Create the public key of a private one that does not show it, and delete it if the private one is refused."""
        public_keys: Sequence[Key] = ()
        if imported.public:
            public_keys = token.objects.find({"class": 2, "id": wanted.key_id})
        if imported.public is None or any(shown_public_key(token, key) == imported.public_key for key in public_keys):
            yield
            return
        public_key = self._created(replica, token, imported.public, public_template(imported.public, wanted))
        try:
            yield
        except (Conflict, DeviceError):
            token.objects.destroy(public_key)
            raise

    def _created(self, replica: Replica, token: Token, imported: Imported, template: Mapping[str, Value]) -> Key:
        template = {**template, **_token_key_type(token, template)}
        try:
            return narrowed(token, token.objects.create(template), template)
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
        return self._unsealed(replica, token, imported, template, OWNER_ONLY)

    def _unsealed(
        self, replica: Replica, token: Token, imported: Imported, template: Mapping[str, Value], access: KeyAccess
    ) -> Key:
        """Wrap the key here with a temporary key pair of the token, and unwrap it there."""
        facts = token.objects.describe()
        transport = self.use(TransportKeys)
        wrap = aes_key_wrap(facts)
        hash_name = oaep_hash(facts)
        attributes = {name: value for name, value in template.items() if name not in imported.template or name in _KIND}
        with transport.temporary(replica, token) as name:
            values = transport.create_key_pair(token, name)
            sealed, data = KeyFormats().seal(
                values["modulus"], values["public_exponent"], hash_name, imported.wrapped_form
            )
            aes_key = transport.unwrap_aes_key(token, sealed, hash_name, name)
            if access.has_quorum:
                key = self.use(NewKeyAccess).unwrap(replica, token, aes_key, data, _KEY_WRAP, attributes, access)
            else:
                key = token.uses.unwrap(aes_key, data, wrap, attributes)
            return narrowed(token, key, attributes)


def _free_issuer_label(token: Token, label: bytes, first_number: int) -> bytes:
    """The first numbered label that no certificate has; after a renewal, the old issuers may still be stored."""
    labels = (issuer_label(label, number) for number in count(first_number))
    return next(candidate for candidate in labels if not token.objects.find({"class": 1, "label": candidate}))


def _same_certificate(token: Token, template: Mapping[str, Value]) -> Key | None:
    """The stored copy of a certificate; that of a key must have the key's id. Keys share their issuers."""
    digest = _fingerprint(template)
    for stored in token.objects.find({"class": template["class"]}):
        if stored.material and stored.material.digest == digest and template["id"] in (b"", stored.identity.key_id):
            return stored
    return None


def _check_certificate_label(
    replica: Replica, token: Token, template: Mapping[str, Value], wanted: ImportOptions
) -> None:
    """Refuse a label that is in use. For the same certificate, name the id with which the import is completed."""
    if wanted.allow_duplicate:
        return
    for stored in token.objects.find({"class": template["class"], "label": template["label"]}):
        hint = "choose another --label, or use --allow-duplicate"
        if stored.identity.key_id and stored.material and stored.material.digest == _fingerprint(template):
            hint = f"to join the key to it, add --id {stored.identity.key_id.hex()}"
        raise Conflict(f"label {stored.identity} is already in use", f"{replica.name} has such a certificate", hint)


def _fingerprint(certificate: Mapping[str, Value]) -> bytes:
    return hashlib.sha256(bytes(certificate["value"])).digest()


@contextmanager
def _key_alone_advised(imported: Imported) -> Iterator[None]:
    """If a token does not take the certificates of a file, name the way around that."""
    try:
        yield
    except (DeviceError, UsageError) as error:
        if imported.object_class is ObjectClass.PRIVATE:
            error.hint += "; to import only the key, add --kind private"
        raise


def _check_same_pair(replica: Replica, token: Token, imported: Imported, wanted: ImportOptions) -> None:
    """Refuse an id that would join a key or certificate to the parts of another key pair."""
    if not imported.public_key or not wanted.key_id or wanted.allow_duplicate:
        return
    for key in token.objects.find({"id": wanted.key_id}):
        if shown_public_key(token, key) not in (b"", imported.public_key):
            why = f"{replica.name} already uses it for the {key.identity.object_class} {key.identity}"
            raise Conflict(
                f"id {wanted.key_id.hex()} is already in use",
                f"{why}, and the file belongs to another private key",
                "choose another --id",
            )


def _token_key_type(token: Token, template: Mapping[str, Value]) -> Mapping[str, int]:
    """The key type of an X25519 key: Montgomery in PKCS#11 3.0, Edwards in SoftHSM."""
    if template.get("key_type") != _MONTGOMERY or token.objects.describe().offers("EC_MONTGOMERY_KEY_PAIR_GEN"):
        return {}
    return {"key_type": _EDWARDS}
