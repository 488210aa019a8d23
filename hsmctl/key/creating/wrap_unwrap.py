"""Wraps and unwraps secret and private keys on a token, for `key wrap` and `key unwrap`.

A key is wrapped either with another key of the same token, or for a *partner*, whose RSA public key is stored on the
token temporarily. The public methods take `replicas`, the HSMs or tokens to try in turn; `name` names the key to wrap,
and `by` the wrapping or unwrapping key.
"""

import hashlib
import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from hsmctl.base.errors import DeviceError, UsageError
from hsmctl.base.pem import binary_of
from hsmctl.connection import Service
from hsmctl.key.cloudhsm_limits import CloudHsmLimits
from hsmctl.key.creating.excess_rights import remove_excess_rights
from hsmctl.key.creating.if_missing import ExistingKeys, source_digest
from hsmctl.key.creating.interruption import track_creation_request
from hsmctl.key.creating.labels import (
    LabelChecks,
    read_back,
)
from hsmctl.key.creating.sharing_and_quorum import NewKeyAccess
from hsmctl.key.creating.transport_keys import (
    TransportKeys,
    aes_key_wrap,
    mechanism_for_token,
    parse_wrapped_file,
    wrapped_file,
)
from hsmctl.key.creating.unwrap_checks import UnwrappedKey, check_no_padding, unpadded_bytes, with_size_and_check_value
from hsmctl.key.finding.public_keys import has_public_key, shown_public_key
from hsmctl.key.rules.algorithm_options import check_key_type
from hsmctl.key.rules.copy_rules import same_fingerprint
from hsmctl.key.rules.import_templates import KEY_TYPE_NUMBERS, ImportOptions, import_attributes, import_template
from hsmctl.key.rules.wrap_options import WrapOptions, rsa_block_size
from hsmctl.key.token_errors import SAME_MASK_HINT, explain_missing_trust, explain_refused_use, missing_attributes_error
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.algorithms import GCM_IV_BYTES, new_iv
from hsmctl.token.rules.cloudhsm import CloudHsmToken, Limit
from hsmctl.token.rules.key import CLASS_NUMBERS, Key, KeyKind, ObjectClass
from hsmctl.token.rules.key_data import Imported
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.key_pairs import group_of
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, Purpose
from hsmctl.token.rules.mechanism import Mechanism
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one

_logger = logging.getLogger(__name__)
_WRAPPING_CLASSES = (ObjectClass.SECRET, ObjectClass.PUBLIC)
_SECRET_CLASSES = (ObjectClass.SECRET, ObjectClass.PRIVATE)


@dataclass(frozen=True, slots=True, kw_only=True)
class WrappedKey:
    """A wrapped key, and what its recipient must know."""

    data: bytes
    algorithm: str
    digest: str
    """The hash of RSA-OAEP."""
    rsa_bytes: int = 0
    """For a partner: the length of the leading part that their RSA key decrypts."""


class KeyWrapping(Service):
    """Moves secret and private keys out of a token and into it, encrypted.

    Each method uses the first of `replicas` that answers; `seconds` is the time limit for the login and the work there.
    """

    def wrap(
        self, replicas: Sequence[Replica], name: KeyName, by: KeyName, options: WrapOptions, *, seconds: float
    ) -> WrappedKey:
        """Wrap a key with another key of the same token.

        Raises:
            DeviceError: The token does not allow the key to be wrapped, or not with this key.
        """
        self.use(CloudHsmLimits).check(replicas, "wrap the key", lambda hsm: hsm.mechanism_limit(options.oaep))
        break_glass = self.connection.check_may_write()

        def wrap_on_token(replica: Replica, token: Token) -> WrappedKey:
            key = find_one(token, name, _SECRET_CLASSES, replica.name)
            wrapping = find_one(token, by, _WRAPPING_CLASSES, replica.name)
            algorithm = options.algorithm_to_wrap(key, wrapping)
            mechanism = options.mechanism(algorithm)
            check_key_type(wrapping, mechanism.name.removeprefix("CLOUDHSM_"))
            # The token itself refuses a key that lacks these rights, and that error says more.
            is_permitted = "extractable" in key.attributes and "wrap" in wrapping.attributes
            if is_permitted and _is_only_unwrapper(token, key, wrapping):
                why = "only the key itself could unwrap the result"
                raise UsageError(f"cannot wrap {key.title} with itself", why, "name another key with --by")
            fields = {"on": replica.name, "key": str(key.identity), "by": str(wrapping.identity)}
            self.journal.append("key-wrap", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
            data = _wrap_key(token, wrapping, key, mechanism)
            return WrappedKey(data=data, algorithm=algorithm, digest=mechanism.hash)

        return self.connection.token_opener.change(replicas, seconds, wrap_on_token)

    def wrap_for_partner(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        partner: Imported,
        options: WrapOptions,
        *,
        any_hash: bool,
        seconds: float,
    ) -> WrappedKey:
        """Wrap a key with a partner's RSA public key, which is stored on the token only for this call.

        Raises DeviceError if the token does not allow the key to be wrapped, or not with this key.

        Args:
            any_hash: The operator chose no hash, so SoftHSM may use SHA-1, its only hash for OAEP.
        """

        def limit(hsm: CloudHsmToken) -> Limit | None:
            return hsm.mechanism_limit(options.oaep) or hsm.wrapping_key_limit(partner.template)

        self.use(CloudHsmLimits).check(replicas, "wrap the key", limit)
        break_glass = self.connection.check_may_write()
        transport = self.use(TransportKeys)

        def wrap_on_token(replica: Replica, token: Token) -> WrappedKey:
            key = find_one(token, name, _SECRET_CLASSES, replica.name)
            facts = token.objects.describe()
            usable = options
            if any_hash and facts.is_softhsm:
                usable = replace(options, digest="sha1")
            transport.delete_leftovers(replica, token)
            with transport.temporary(replica, token) as temporary:
                names = ImportOptions(label=temporary.label, key_id=temporary.key_id, purpose=Purpose.KEK)
                public = token.objects.create(import_template(partner, names))
                algorithm = usable.algorithm_to_wrap(key, public)
                mechanism = usable.mechanism(algorithm)
                fields = {"on": replica.name, "key": str(key.identity), "by": f"sha256:{public_digest(partner)}"}
                self.journal.append("key-wrap", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
                if algorithm == "rsa-aes" and not facts.offers(mechanism.name, "wrap"):
                    aes_key = transport.create_aes_key(
                        token, temporary
                    )  # the token lacks rsa-aes, so do its two wraps separately
                    data = _wrap_key(token, public, aes_key, usable.oaep)
                    data += _wrap_key(token, aes_key, key, aes_key_wrap(facts))
                else:
                    data = _wrap_key(token, public, key, mechanism)
            return WrappedKey(data=data, algorithm=algorithm, digest=usable.digest, rsa_bytes=rsa_block_size(public))

        return self.connection.token_opener.change(replicas, seconds, wrap_on_token)

    def find_unwrapped(
        self,
        replicas: Sequence[Replica],
        data: bytes,
        by: KeyName,
        options: WrapOptions,
        kind: KeyKind,
        wanted: ImportOptions,
        *,
        with_id: bool,
    ) -> UnwrappedKey | None:
        """Return the key that `unwrap` would create if it exists; raise AlreadyExists if it differs."""
        content = options.iv + binary_of(data)
        existing_keys = self.use(ExistingKeys)
        found: UnwrappedKey | None = None

        def has_value(replica: Replica, token: Token, key: Key) -> bool:
            nonlocal found
            unwrapping = find_one(token, by, _SECRET_CLASSES, replica.name)
            algorithm = options.algorithm_to_unwrap(content, unwrapping)
            mechanism = options.mechanism(algorithm)
            measured = with_size_and_check_value(token, key, unpadded_bytes(mechanism, kind, content))
            found = UnwrappedKey(key=key, measured=measured, algorithm=algorithm)
            if key.material:
                trial = _trial_unwrap(token, unwrapping, mechanism, content, kind, key.identity.object_class)
                if (is_same := same_fingerprint(key, trial)) is not None:
                    return is_same
            return existing_keys.was_made_from(replicas, key, source_digest(unwrapping, mechanism, content))

        return found if existing_keys.find_computed(replicas, kind, wanted, has_value, with_id=with_id) else None

    def unwrap(
        self,
        replicas: Sequence[Replica],
        data: bytes,
        by: KeyName,
        options: WrapOptions,
        kind: KeyKind,
        wanted: ImportOptions,
        *,
        seconds: float,
    ) -> UnwrappedKey:
        """Create a key of type `kind` from wrapped data, with the label, id and attributes in `wanted`.

        Raises Conflict if the label or id is already in use, padding would become part of the key, or the token gives
        the key more rights than requested.

        Raises DeviceError if the token cannot unwrap the data.

        Args:
            data: The content of the wrapped file: binary, hexadecimal or base64. For AES-GCM it begins with the IV,
                unless `options.iv` has that.
        """
        secret = kind in (KeyKind.AES, KeyKind.GENERIC)
        object_class = ObjectClass.SECRET if secret else ObjectClass.PRIVATE
        template = {
            "class": CLASS_NUMBERS[object_class],
            "key_type": KEY_TYPE_NUMBERS[kind],
            **import_attributes(kind, object_class, wanted),
        }

        def limit(hsm: CloudHsmToken) -> Limit | None:
            if refusal := hsm.mechanism_limit(options.oaep):
                return Limit(refusal.why, SAME_MASK_HINT)
            return hsm.import_limit(template)

        self.use(CloudHsmLimits).check(replicas, "unwrap the key", limit)
        break_glass = self.connection.check_may_write()
        content = options.iv + binary_of(data)

        def accept(replica: Replica, token: Token, key: Key) -> Key:
            key = remove_excess_rights(token, key, template)
            if not wanted.allow_duplicate:
                read_back(replica, token, [key], (), None if secret else partial(_is_public_part, token, key))
            return key

        def create(replica: Replica, token: Token, unwrapping: Key, mechanism: Mechanism) -> Key:
            """Unwrap the key, and remove any right that the token gave it against the template."""
            if wanted.access.has_quorum:
                access = self.use(NewKeyAccess)
                with track_creation_request(wanted.label):
                    key = access.unwrap(replica, token, unwrapping, content, mechanism, template, wanted.access)
                    return accept(replica, token, key)
            token_mechanism, wrapped = parse_wrapped_file(
                mechanism_for_token(token.objects.describe(), mechanism), content
            )
            try:
                with (
                    track_creation_request(wanted.label),
                    explain_refused_use(token, "unwrap", unwrapping, token_mechanism),
                ):
                    return accept(replica, token, token.uses.unwrap(unwrapping, wrapped, token_mechanism, template))
            except DeviceError as error:
                if error.ckr != "CKR_TEMPLATE_INCOMPLETE":
                    raise
                raise missing_attributes_error(replica, kind, error) from error

        def unwrap_on_token(replica: Replica, token: Token) -> UnwrappedKey:
            """Check the name and the unwrapping key, write the journal, and create the key.

            `unpadded_length` is known only for a secret key that is unwrapped with AES key wrap without padding. Any
            padding that the sender added would then become part of the key, so that is checked first.
            """
            # Which public key belongs to a wrapped key shows only afterwards, in `accept`.
            self.use(LabelChecks).check_new(replica, token, wanted, object_class, lambda _: True)
            unwrapping = find_one(token, by, _SECRET_CLASSES, replica.name)
            algorithm = options.algorithm_to_unwrap(content, unwrapping)
            mechanism = options.mechanism(algorithm)
            check_key_type(unwrapping, mechanism.name.removeprefix("CLOUDHSM_"))
            fields = {"on": replica.name, "label": wanted.label, "id": wanted.key_id, "by": str(unwrapping.identity)}
            fields["made_from"] = source_digest(unwrapping, mechanism, content)
            self.journal.append("key-unwrap", {**fields, "mechanism": mechanism.name, "break_glass": break_glass})
            unpadded_length = unpadded_bytes(mechanism, kind, content)
            warnings = () if unpadded_length is None else check_no_padding(token, unwrapping, content, kind)
            key = create(replica, token, unwrapping, mechanism)
            measured = with_size_and_check_value(token, key, unpadded_length)
            return UnwrappedKey(key=key, measured=measured, algorithm=algorithm, warnings=warnings)

        return self.connection.token_opener.change(replicas, seconds, unwrap_on_token)


def public_digest(partner: Imported) -> str:
    """Return the SHA-256 of a public key in DER, as hex; its owner can compute the same with OpenSSL."""
    return hashlib.sha256(partner.public_key).hexdigest()


def _trial_unwrap(
    token: Token, by: Key, mechanism: Mechanism, content: bytes, kind: KeyKind, object_class: ObjectClass
) -> Key:
    """Unwrap a file into a session key that has no uses, to learn its fingerprint."""
    template = {
        "class": CLASS_NUMBERS[object_class],
        "key_type": KEY_TYPE_NUMBERS[kind],
        **import_attributes(kind, object_class, ImportOptions(label=b"", key_id=b"")),
        **dict.fromkeys(POSSIBLE_USES[object_class], False),
        "token": False,
    }
    token_mechanism, wrapped = parse_wrapped_file(mechanism_for_token(token.objects.describe(), mechanism), content)
    with explain_refused_use(token, "unwrap", by, token_mechanism):
        return token.uses.unwrap(by, wrapped, token_mechanism, template)


def _is_public_part(token: Token, private: Key, other: Key) -> bool:
    return other.identity.object_class not in _SECRET_CLASSES and has_public_key(
        token, private, shown_public_key(token, other)
    )


def _is_only_unwrapper(token: Token, key: Key, wrapping: Key) -> bool:
    """Return whether `wrapping` is the key itself, or its public half without a private key of its own."""
    if wrapping not in group_of(key, [key, wrapping]).public:
        return wrapping == key
    namesakes = KeySearch.for_token(token).find_labels([wrapping.identity.label])
    others = (other for other in namesakes if other.identity != key.identity and "unwrap" in other.attributes)
    return not any(wrapping in group_of(other, [other, wrapping]).public for other in others)


def _wrap_key(token: Token, by: Key, key: Key, mechanism: Mechanism) -> bytes:
    """Have the token wrap `key` with the key `by`, and return the content for the output file."""
    _warn_about_zeros(token, key, mechanism)
    token_mechanism = mechanism_for_token(token.objects.describe(), mechanism)
    if token_mechanism.name == "AES_GCM":
        # Every key needs a new IV; for GCM with the caller's IV, 96 random bits (NIST SP 800-38D, 8.2.2).
        token_mechanism = replace(token_mechanism, iv=new_iv("aes-gcm")[:GCM_IV_BYTES])
    with explain_missing_trust(by, key), explain_refused_use(token, "wrap", by, token_mechanism):
        try:
            return wrapped_file(token_mechanism, token.uses.wrap(by, key, token_mechanism))
        except DeviceError as error:
            if error.ckr != "CKR_KEY_UNEXTRACTABLE":
                raise
            why = f"it is not extractable, and that cannot be changed ({error.ckr})"
            raise DeviceError(f"cannot wrap {key.title}", why, error.hint, ckr=error.ckr) from error


def _warn_about_zeros(token: Token, key: Key, mechanism: Mechanism) -> None:
    """Warn that SoftHSM may lengthen a secret key whose size is no multiple of 8 bytes."""
    bits = key.bits or 0
    is_odd = key.identity.object_class is ObjectClass.SECRET and bits % 64
    if is_odd and mechanism.name.startswith("AES_KEY_WRAP") and token.objects.describe().is_softhsm:
        _logger.warning("SoftHSM may pad the wrapped key with zeros, from %d to %d bits", bits, bits + -bits % 64)
