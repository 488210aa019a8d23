"""Imports, exports, wraps and unwraps keys."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

from hsmctl.base.errors import Conflict, DeviceError, UsageError
from hsmctl.base.pem import binary_of
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.key_pairs import public_key_of, shown_public_key
from hsmctl.key.new_keys import check_name_is_free, narrowed
from hsmctl.key.refusals import explain_unsupported_type, explained_storage, explained_use, missing_attributes_error
from hsmctl.key.rules.algorithm_options import check_key_type
from hsmctl.key.rules.import_templates import (
    KEY_TYPE_NUMBERS,
    KINDS,
    ImportOptions,
    import_attributes,
    import_template,
    public_template,
)
from hsmctl.key.transport_keys import TransportKeys, aes_key_wrap, by_token_name, parse_wrapped_file, wrapped_file
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.algorithms import GCM_IV_BYTES, new_iv
from hsmctl.token.rules.cloudhsm import CloudHsm, Limit
from hsmctl.token.rules.key import CLASS_NUMBERS, Key, KeyKind, ObjectClass
from hsmctl.token.rules.key_data import Imported, Value
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.transport_name import oaep_hash
from hsmctl.token.token_opener import find_one

_logger = logging.getLogger(__name__)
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
_WRAPS = (ObjectClass.SECRET, ObjectClass.PUBLIC)
_UNWRAPS = (ObjectClass.SECRET, ObjectClass.PRIVATE)

_KIND = ("class", "key_type")
_EDWARDS = 0x40
_MONTGOMERY = 0x41


class KeyImportExport(Service):
    """Moves single keys between files and a token."""

    def import_object(
        self, replicas: Sequence[Replica], imported: Imported, wanted: ImportOptions, *, seconds: float
    ) -> Key:
        """Import an object, and return it as the token lists it; a secret is wrapped first if the token requires that.

        Raises:
            UsageError: The requested attributes contradict each other (`import_attributes`).
            Conflict: The label or id is already in use, or the token gives the key more rights (`narrowed`).
            DeviceError: The token refused.
        """
        template = import_template(imported, wanted)
        self.use(CloudHsmLimits).check(replicas, f"import {imported.says}", lambda hsm: hsm.storing(template))
        break_glass = self.connection.check_may_write()

        def work(replica: Replica, token: Token) -> Key:
            check_name_is_free(token, replica, wanted, imported.object_class)
            _check_same_pair(replica, token, imported, wanted)
            self.use(TransportKeys).delete_leftovers(replica, token)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "class": imported.object_class}
            self.journal.append("key-import", {**fields, "algorithm": imported.says, "break_glass": break_glass})
            with (
                explained_storage(replica, token, imported.object_class),
                self._public_half(replica, token, imported, wanted),
            ):
                key = self._created(replica, token, imported, template)
            self.journal.append("key-imported", {"on": replica.name, "label": wanted.label, "id": wanted.key_id})
            return key

        return self.connection.token_opener.change(replicas, seconds, work)

    def public(self, replicas: Sequence[Replica], name: KeyName, encoding: str, *, seconds: float) -> tuple[Key, bytes]:
        """Export a public key or certificate in a file format.

        Raises:
            UsageError: The object is secret, or does not exist in this format.
        """

        def look(replica: Replica, token: Token) -> tuple[Key, bytes]:
            classes = (ObjectClass.PUBLIC, ObjectClass.CERTIFICATE, ObjectClass.PRIVATE, ObjectClass.SECRET)
            key = find_one(token, name, classes, replica.name)
            if key.identity.object_class is ObjectClass.SECRET:
                raise UsageError(
                    f"cannot export {key.identity}", "secret keys can only be exported wrapped", "hsmctl key wrap"
                )
            if key.identity.object_class is ObjectClass.PRIVATE:
                return key, KeyFormats().encoded(public_key_of(token, key), encoding)
            return key, KeyFormats().public(key, token.objects.values(key), encoding)

        return self.connection.token_opener.look(replicas, seconds, look)

    def wrap(
        self, replicas: Sequence[Replica], name: KeyName, by: KeyName, mechanism: Mechanism, *, seconds: float
    ) -> bytes:
        """Wrap a key with another key of the same token.

        Raises:
            DeviceError: The token does not allow the key to be wrapped, or not with this key.
        """
        self.use(CloudHsmLimits).check(replicas, "wrap the key", lambda hsm: hsm.using(mechanism))
        break_glass = self.connection.check_may_write()

        def work(replica: Replica, token: Token) -> bytes:
            key = find_one(token, name, _UNWRAPS, replica.name)
            wrapping = find_one(token, by, _WRAPS, replica.name)
            check_key_type(wrapping, mechanism.name)
            _warn_about_zeros(token, key, mechanism)
            fields = {"on": replica.name, "key": str(key.identity), "by": str(wrapping.identity)}
            self.journal.append("key-wrap", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
            token_mechanism = by_token_name(token.objects.describe(), mechanism)
            if token_mechanism.name == "AES_GCM":
                # Every key needs a new IV; for GCM with the caller's IV, 96 random bits (NIST SP 800-38D, 8.2.2).
                token_mechanism = replace(token_mechanism, iv=new_iv("aes-gcm")[:GCM_IV_BYTES])
            with explained_use(token, "wrap", wrapping, token_mechanism):
                return wrapped_file(token_mechanism, token.uses.wrap(wrapping, key, token_mechanism))

        return self.connection.token_opener.change(replicas, seconds, work)

    def unwrap(
        self,
        replicas: Sequence[Replica],
        data: bytes,
        by: KeyName,
        mechanism: Mechanism,
        kind: KeyKind,
        wanted: ImportOptions,
        *,
        seconds: float,
    ) -> Key:
        """Create a key from wrapped data.

        Raises:
            Conflict: The label or id is already in use, or the token gives the key more rights (`narrowed`).
            DeviceError: The token cannot unwrap the data.
        """
        secret = kind in (KeyKind.AES, KeyKind.GENERIC)
        object_class = ObjectClass.SECRET if secret else ObjectClass.PRIVATE
        template = {
            "class": CLASS_NUMBERS[object_class],
            "key_type": KEY_TYPE_NUMBERS[kind],
            **import_attributes(kind, object_class, wanted),
        }

        def limit(hsm: CloudHsm) -> Limit | None:
            return hsm.using(mechanism) or hsm.storing(template)

        self.use(CloudHsmLimits).check(replicas, "unwrap the key", limit)
        break_glass = self.connection.check_may_write()

        def work(replica: Replica, token: Token) -> Key:
            check_name_is_free(token, replica, wanted, object_class)
            unwrapping = find_one(token, by, _UNWRAPS, replica.name)
            check_key_type(unwrapping, mechanism.name)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "by": str(unwrapping.identity)}
            self.journal.append("key-unwrap", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
            token_mechanism, wrapped = parse_wrapped_file(
                by_token_name(token.objects.describe(), mechanism), binary_of(data)
            )
            try:
                with explained_use(token, "unwrap", unwrapping, token_mechanism):
                    key = token.uses.unwrap(unwrapping, wrapped, token_mechanism, template)
            except DeviceError as error:
                if error.ckr != "CKR_TEMPLATE_INCOMPLETE":
                    raise
                raise missing_attributes_error(replica, kind, error) from error
            return narrowed(token, key, template)

        return self.connection.token_opener.change(replicas, seconds, work)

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
                fix = "import it with the token's own tool, or create a new key: hsmctl key generate"
                raise DeviceError(f"{replica.name} cannot import the key", why, fix, ckr=error.ckr) from error
        return self._unsealed(replica, token, imported, template)

    def _unsealed(self, replica: Replica, token: Token, imported: Imported, template: Mapping[str, Value]) -> Key:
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
            return narrowed(token, token.uses.unwrap(aes_key, data, wrap, attributes), attributes)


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


def _warn_about_zeros(token: Token, key: Key, mechanism: Mechanism) -> None:
    bits = key.bits or 0
    is_odd = key.identity.object_class is ObjectClass.SECRET and bits % 64
    if is_odd and mechanism.name.startswith("AES_KEY_WRAP") and token.objects.describe().is_softhsm:
        _logger.warning("SoftHSM may pad the wrapped key with zeros, from %d to %d bits", bits, bits + -bits % 64)


def _token_key_type(token: Token, template: Mapping[str, Value]) -> Mapping[str, int]:
    """The key type of an X25519 key: Montgomery in PKCS#11 3.0, Edwards in SoftHSM."""
    if template.get("key_type") != _MONTGOMERY or token.objects.describe().offers("EC_MONTGOMERY_KEY_PAIR_GEN"):
        return {}
    return {"key_type": _EDWARDS}
