"""Derives secrets on a token for `key derive`: by ECDH with another party's public key, or by HKDF.

The result is returned as bytes or, for HKDF, stored as a new key. `token_opener.change` runs the work on the first
replica that answers and never repeats it, so each request uses only the named key, once.
"""

import secrets
from collections.abc import Sequence

from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import DeviceError, UsageError
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creating.excess_rights import remove_excess_rights
from hsmctl.key.creating.if_missing import ExistingKeys, source_digest
from hsmctl.key.creating.interruption import track_creation_request
from hsmctl.key.creating.labels import (
    LabelChecks,
    read_back,
)
from hsmctl.key.creating.transport_keys import TransportKeys, aes_key_wrap
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.import_templates import KEY_TYPE_NUMBERS, ImportOptions, import_attributes
from hsmctl.key.token_errors import explain_refused_use
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.key import Key, KeyKind, ObjectClass
from hsmctl.token.rules.key_data import Peer, Value
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.mechanism import DERIVES, Mechanism, explain_missing
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import explain_unsupported, find_one

_NOT_REVEALED = frozenset({"CKR_KEY_FUNCTION_NOT_PERMITTED", "CKR_ATTRIBUTE_SENSITIVE", "CKR_TEMPLATE_INCONSISTENT"})
"""Return values of tokens that do not reveal a derived secret."""
_WRAPPING_KEY_TEMPLATE = {
    "class": 4,
    "key_type": 0x1F,
    "private": True,
    "sensitive": True,
    "extractable": False,
    "wrap": True,
}
"""The template of a secret AES key that can wrap."""


class KeyDerive(Service):
    """Derives secrets."""

    def agree(self, replicas: Sequence[Replica], name: KeyName, peer: Peer, *, seconds: float) -> bytes:
        """Return the raw ECDH secret shared with `peer`; no key derivation function is applied.

        Raises DeviceError if the token refused.
        """

        def agree_on_token(replica: Replica, token: Token) -> bytes:
            key = find_one(token, name, (ObjectClass.PRIVATE,), replica.name)
            if key.curve and key.curve != peer.curve:
                raise UsageError(
                    f"--peer on {peer.curve}", f"{key.identity} is on {key.curve}", "both keys must use the same curve"
                )
            mechanism = Mechanism(name="ECDH1_DERIVE", public=peer.point)
            with explain_refused_use(token, "derive", key, mechanism):
                if token.objects.describe().is_cloudhsm:
                    return self._extract_secret_by_wrapping(replica, token, key, mechanism, peer.size)
                return token.uses.agree(key, mechanism, peer.size)

        return self.connection.token_opener.change(replicas, seconds, agree_on_token)

    def _extract_secret_by_wrapping(
        self, replica: Replica, token: Token, key: Key, mechanism: Mechanism, size: int
    ) -> bytes:
        """Derive the secret on CloudHSM, where a derived key is always sensitive and cannot be read.

        The secret is wrapped with a temporary AES key whose value is generated here, and then unwrapped locally. Both
        are created on the token under one temporary name, so the context must allow changes.
        """
        self.connection.check_may_write()
        transport = self.use(TransportKeys)
        wrapping_value = secrets.token_bytes(32)
        transport.delete_leftovers(replica, token)
        with transport.temporary(replica, token) as name:
            names: dict[str, Value] = {"label": name.label, "id": name.key_id}
            # Key type 0x10 is CKK_GENERIC_SECRET.
            secret = token.uses.derive(
                key, mechanism, {**names, "key_type": 0x10, "bits": 8 * size, "extractable": True}
            )
            wrapping_key = token.objects.create({**names, **_WRAPPING_KEY_TEMPLATE, "value": wrapping_value})
            wrapped = token.uses.wrap(wrapping_key, secret, aes_key_wrap(token.objects.describe())).data
        return KeyFormats().unwrap_locally(wrapping_value, wrapped)[:size]

    def expand(
        self, replicas: Sequence[Replica], name: KeyName, mechanism: Mechanism, size: int, *, seconds: float
    ) -> bytes:
        """Derive `size` bytes from a secret key by HKDF, and return them.

        Raises DeviceError if the token does not support HKDF, or refused.
        """
        self.use(CloudHsmLimits).check(replicas, "derive the secret", lambda hsm: hsm.mechanism_limit(mechanism))

        def expand_on_token(replica: Replica, token: Token) -> bytes:
            key = find_one(token, name, (ObjectClass.SECRET,), replica.name)
            try:
                with explain_unsupported(token, f"{replica.name} does not support HKDF", [mechanism.name], DERIVES):
                    # Despite its name, `agree` derives with any mechanism and returns the secret's value.
                    return token.uses.agree(key, mechanism, size)
            except DeviceError as error:
                if error.ckr not in _NOT_REVEALED or "sensitive" not in key.attributes:
                    raise
                facts = token.objects.describe()
                if not facts.offers(mechanism.name):
                    what = f"{replica.name} does not support HKDF"
                    why = explain_missing(facts, [mechanism.name], DERIVES)
                    raise DeviceError(what, why, Command("token show", cluster=SAME_CLUSTER), ckr=error.ckr) from error
                if "derive" not in key.attributes:
                    why = f"the key has no permission to derive ({error.ckr})"
                    fix = Command("key set", Blank("KEY"), "derive=true", cluster=SAME_CLUSTER)
                    raise DeviceError(f"cannot derive with {key.identity}", why, fix, ckr=error.ckr) from error
                why = f"{key.identity} is sensitive, so the derived secret cannot be read ({error.ckr})"
                raise DeviceError(
                    f"{replica.name} does not reveal the HKDF secret",
                    why,
                    "store it as a key with --label NAME",
                    ckr=error.ckr,
                ) from error

        return self.connection.token_opener.change(replicas, seconds, expand_on_token)

    def find_derived(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        mechanism: Mechanism,
        kind: KeyKind,
        bits: int,
        wanted: ImportOptions,
        *,
        with_id: bool,
    ) -> Key | None:
        """Return the key that `derive_key` would create if it exists; raise AlreadyExists if it differs."""
        existing_keys = self.use(ExistingKeys)

        def has_value(replica: Replica, token: Token, key: Key) -> bool:
            base_key = find_one(token, name, (ObjectClass.SECRET,), replica.name)
            return existing_keys.was_made_from(replicas, key, source_digest(base_key, mechanism, b"%d" % bits))

        return existing_keys.find_computed(replicas, kind, wanted, has_value, with_id=with_id)

    def derive_key(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        mechanism: Mechanism,
        kind: KeyKind,
        bits: int,
        wanted: ImportOptions,
        *,
        seconds: float,
    ) -> Key:
        """Create a token key from a secret key by HKDF; its value is not revealed.

        If the token gives the new key a permission that the template denies, that permission is removed, or else the
        key is deleted.

        Raises Conflict if the label or id is already in use, or such a permission cannot be removed.

        Raises DeviceError if the token does not support HKDF, or refused.
        """
        self.use(CloudHsmLimits).check(replicas, "derive the key", lambda hsm: hsm.mechanism_limit(mechanism))
        template = {
            "key_type": KEY_TYPE_NUMBERS[kind],
            "bits": bits,
            **import_attributes(kind, ObjectClass.SECRET, wanted),
        }
        break_glass = self.connection.check_may_write()

        def derive_on_token(replica: Replica, token: Token) -> Key:
            earlier = self.use(LabelChecks).check_new(replica, token, wanted, ObjectClass.SECRET)
            key = find_one(token, name, (ObjectClass.SECRET,), replica.name)
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "by": str(key.identity)}
            fields["made_from"] = source_digest(key, mechanism, b"%d" % bits)
            self.journal.append("key-derive", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
            what = f"{replica.name} does not support HKDF"
            with track_creation_request(wanted.label), explain_unsupported(token, what, [mechanism.name], DERIVES):
                derived = remove_excess_rights(token, token.uses.derive(key, mechanism, template), template)
                read_back(replica, token, [derived], earlier)
            return derived

        return self.connection.token_opener.change(replicas, seconds, derive_on_token)
