"""Reads and changes the keys of one emulated HSM directly in SoftHSM's object files.

This gives `key_requests.py` the owners and sharing of CloudHSM, which SoftHSM lacks. Each crypto user has a SoftHSM
token, and owns the keys in it. Sharing a key puts a copy that names the owner into the other user's token. Changes of
attributes and sharing apply to this HSM only; the client repeats them on the others (user guide, manage-key-sync).
Callers must hold the HSM's module lock (`Node.lock`).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from hsmctl.agent.inventory import Refused
from hsmctl.lab.hsm import key_attributes
from hsmctl.lab.hsm.key_quorum import CKA_QUORUM, KeyQuorum
from hsmctl.lab.hsm.key_value import octet_string, private_values, secret_check_value, stored_values
from hsmctl.lab.hsm.object_file import (
    CKA_CHECK_VALUE,
    CKA_CLASS,
    CKA_EC_POINT,
    CKA_ID,
    CKA_KEY_TYPE,
    CKA_LABEL,
    CKA_MODULUS,
    CKA_PUBLIC_EXPONENT,
    CKA_VALUE,
    CKA_VALUE_LEN,
    CKO_PRIVATE_KEY,
    CKO_PUBLIC_KEY,
    Attribute,
    AttributeEncoding,
    IncompleteObject,
    StoredObject,
    boolean_attribute,
    number_attribute,
)
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import change_times, read_object, remove_object, write_object

_OWNER = 0xC8534841
"""A vendor-defined attribute of shared copies: the name of the owner."""
CKA_SHARED = 0x111
"""CKA_END_DATE, which CloudHSM's keys do not have. It marks shared copies for the library, which cannot read _OWNER."""
SHARED = b"sharedby"
"""The value of CKA_SHARED in a shared copy."""
MISSING = "missing"
"""The code of the refusal for a key that does not exist or is not visible."""


class _CachedObject(NamedTuple):
    """The cached contents of an object file."""

    changed: int
    """The modification time of the file, in nanoseconds."""
    stored: StoredObject


@dataclass(frozen=True, slots=True)
class HsmKey:
    """One key of this HSM."""

    name: str
    """The name of its object file."""
    owner: str
    sharers: tuple[str, ...]
    """The users with whom the key is shared."""
    stored: StoredObject

    @property
    def reference(self) -> str:
        """Its key-reference."""
        return key_attributes.reference(self.name)

    @property
    def kind(self) -> str:
        """Its class, as cloudhsm-cli names it."""
        return key_attributes.CLASSES[self.stored.number(CKA_CLASS) or 0]

    @property
    def public(self) -> bool:
        """Whether it is a public key, which every crypto user can see."""
        return self.stored.number(CKA_CLASS) == CKO_PUBLIC_KEY

    def is_visible_to(self, user: str | None) -> bool:
        """Whether a crypto user can see it; None stands for an admin, who sees all keys."""
        return user is None or user == self.owner or user in self.sharers or self.public


class Keyring:
    """The keys of one HSM."""

    def __init__(self, tokens: Path, record: Callable[[], NodeRecord]) -> None:
        self._tokens = tokens
        self._record = record
        self._seen: dict[str, _CachedObject] = {}

    @property
    def token_key(self) -> bytes:
        """The key that encrypts private objects."""
        return bytes.fromhex(self._record().token_key)

    @property
    def users(self) -> tuple[str, ...]:
        """The crypto users that have a token."""
        return tuple(self._record().tokens)

    def user_of_slot(self, slot: int) -> str | None:
        """The crypto user whose token is in this slot."""
        return next((user for user, access in self._record().tokens.items() if access.slot == slot), None)

    def visible_keys(self, user: str | None) -> Iterator[HsmKey]:
        """Yield the keys that a crypto user can see: owned, shared and public ones. None yields all keys."""
        return (key for key in self._all_keys() if key.is_visible_to(user))

    def find(self, reference: str, user: str | None) -> HsmKey:
        """Return the key with this reference. Raises Refused unless the user can see it; None sees all keys."""
        for key in self.visible_keys(user):
            if key.reference == reference:
                return key
        raise Refused(
            MISSING, "Key selection criteria matched 0 keys. Refine selection criteria to select a single key."
        )

    def find_owned(self, reference: str, user: str) -> HsmKey:
        """Return the key with this reference. Raises Refused unless the user owns it."""
        key = self.find(reference, user)
        if key.owner != user:
            raise Refused("", "Only the owner of the key can do this")
        return key

    def set_attributes(self, key: HsmKey, changes: Mapping[str, str]) -> None:
        """Change attributes of a key and its shared copies; attributes that its class does not have are ignored.

        Raises:
            Refused: an attribute is unknown, or its value is not allowed.
        """
        edit = self._encode_changes(key.stored, changes)
        for user in (key.owner, *key.sharers):
            stored = read_object(self._tokens / user, key.name)
            write_object(self._tokens / user, key.name, StoredObject(stored.generation, {**stored.attributes, **edit}))

    def set_quorum(self, key: HsmKey, quorum: KeyQuorum) -> None:
        """Set the quorum values of a new key."""
        stored = read_object(self._tokens / key.owner, key.name)
        edit = stored_values(stored, {CKA_QUORUM: quorum.stored}, self.token_key)
        write_object(self._tokens / key.owner, key.name, StoredObject(stored.generation, {**stored.attributes, **edit}))

    def import_secret(self, key: HsmKey, kind: str, value: bytes) -> None:
        """Replace value and type of a new secret key; this is how keys are imported."""
        check = secret_check_value(kind, value)
        edit = {
            **stored_values(key.stored, {CKA_VALUE: value, CKA_CHECK_VALUE: check}, self.token_key),
            CKA_KEY_TYPE: number_attribute(key_attributes.NUMBERS[kind]),
            CKA_VALUE_LEN: number_attribute(len(value)),
        }
        stored = StoredObject(key.stored.generation, {**key.stored.attributes, **edit})
        write_object(self._tokens / key.owner, key.name, stored)

    def import_private(self, key: HsmKey, pkcs8: bytes) -> None:
        """Replace the value of a new private key with one of the same type and size."""
        edit = stored_values(key.stored, private_values(pkcs8), self.token_key)
        stored = StoredObject(key.stored.generation, {**key.stored.attributes, **edit})
        write_object(self._tokens / key.owner, key.name, stored)

    def import_public(self, key: HsmKey, parts: Mapping[str, bytes]) -> None:
        """Replace `modulus` and `exponent`, or `point`, of a new public key."""
        numbers = {"modulus": CKA_MODULUS, "exponent": CKA_PUBLIC_EXPONENT, "point": CKA_EC_POINT}
        values = {numbers[part]: octet_string(value) if part == "point" else value for part, value in parts.items()}
        edit = stored_values(key.stored, values, self.token_key)
        stored = StoredObject(key.stored.generation, {**key.stored.attributes, **edit})
        write_object(self._tokens / key.owner, key.name, stored)

    def destroy(self, key: HsmKey) -> None:
        """Delete a key and its shared copies."""
        for user in (key.owner, *key.sharers):
            remove_object(self._tokens / user, key.name)

    def with_public_keys(self, key: HsmKey) -> list[HsmKey]:
        """Return the key and, for a private key, its owner's matching public keys.

        They are shared together: on CloudHSM anyone may use a public key, but SoftHSM shows a user only that user's
        token.
        """
        if key.stored.number(CKA_CLASS) != CKO_PRIVATE_KEY:
            return [key]
        pair = self._pair_identity(key)
        public_keys = [other for other in self._all_keys() if other.public and other.owner == key.owner]
        return [key, *(half for half in public_keys if self._pair_identity(half) == pair)]

    def _pair_identity(self, key: HsmKey) -> object:
        """Return what both keys of a pair have in common: the check value, or else the id."""
        attributes = key_attributes.attributes(key.stored, self.token_key)
        return attributes.get("check-value", attributes["id"])

    def share(self, key: HsmKey, user: str) -> None:
        """Share a key with a user, who gets a copy."""
        if user == key.owner:
            raise Refused("", "A key can not be shared with its owner")  # UNCONFIRMED wording
        sharing_attributes = {_OWNER: Attribute(AttributeEncoding.BYTES, key.owner.encode())}
        sharing_attributes |= stored_values(key.stored, {CKA_SHARED: SHARED}, self.token_key)
        copy = StoredObject(key.stored.generation, {**key.stored.attributes, **sharing_attributes})
        write_object(self._tokens / user, key.name, copy)

    def unshare(self, key: HsmKey, user: str) -> None:
        """Stop sharing a key with a user."""
        if user in key.sharers:
            remove_object(self._tokens / user, key.name)

    def read_key(self, user: str, name: str) -> HsmKey:
        """Read the key in the object file `name` of its owner's token, without looking for shared copies.

        Raises FileNotFoundError if the file does not exist.
        """
        return HsmKey(name, user, (), read_object(self._tokens / user, name))

    def _encode_changes(self, stored: StoredObject, changes: Mapping[str, str]) -> dict[int, Attribute]:
        """Convert cloudhsm-cli's attribute names and values to stored attributes."""
        edit: dict[int, Attribute] = {}
        for name, value in changes.items():
            if name in ("label", "id"):
                text = value.encode() if name == "label" else _parse_hex_id(value)
                number = CKA_LABEL if name == "label" else CKA_ID
                edit |= stored_values(stored, {number: text}, self.token_key)
            elif name not in key_attributes.FLAGS or value not in ("true", "false"):
                raise Refused("", f"Attribute {name} can not be set to {value}")
            elif key_attributes.FLAGS[name] in stored.attributes:
                edit[key_attributes.FLAGS[name]] = boolean_attribute(on=value == "true")
        return edit

    def _all_keys(self) -> Iterator[HsmKey]:
        return self.keys_among(self.objects)

    def keys_among(self, objects_of: Callable[[str], Iterable[tuple[str, StoredObject]]]) -> Iterator[HsmKey]:
        """Yield the keys among some object files, each with its owner and shared users.

        Args:
            objects_of: Returns the file names and objects to consider in a user's token.
        """
        owners: dict[str, tuple[str, StoredObject]] = {}
        sharers: dict[str, list[str]] = {}
        for user in self.users:
            for name, stored in objects_of(user):
                if _OWNER in stored.attributes:
                    sharers.setdefault(name, []).append(user)
                elif key_attributes.is_key(stored):
                    owners[name] = (user, stored)
        for name, (owner, stored) in owners.items():
            yield HsmKey(name, owner, tuple(sharers.get(name, ())), stored)

    def objects(self, user: str) -> Iterator[tuple[str, StoredObject]]:
        """Yield the file name and contents of each object in a user's token, rereading only changed files."""
        token = self._tokens / user
        for name, modified_ns in change_times(token):
            cached = self._seen.get(path := f"{user}/{name}")
            if cached is None or cached.changed != modified_ns:
                try:
                    cached = self._seen[path] = _CachedObject(modified_ns, read_object(token, name))
                except FileNotFoundError, IncompleteObject:
                    continue  # removed, or not complete yet
            yield name, cached.stored


def _parse_hex_id(value: str) -> bytes:
    try:
        return bytes.fromhex(value.removeprefix("0x"))
    except ValueError as error:
        raise Refused("", f"Attribute id can not be set to {value}") from error
