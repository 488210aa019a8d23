"""An index of one emulated HSM's SoftHSM object files by class, label, id and check value.

The emulated PKCS#11 library and the key requests of cloudhsm-cli search here. SoftHSM decrypts every object for each
search, which takes a third of a second with 10,000 keys; with this index, finding one key costs about as much as in a
small HSM. Callers must hold the HSM's module lock (`Node.lock`).
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from pathlib import Path

from hsmctl.lab.hsm import key_attributes
from hsmctl.lab.hsm.key_value import decrypt_attribute
from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.object_file import CKA_CLASS, CKA_ID, CKA_LABEL, StoredObject
from hsmctl.lab.hsm.softhsm import read_file


class NamedObject:
    """An object file with its key reference and its decrypted label and id."""

    def __init__(self, file_name: str, stored: StoredObject, token_key: bytes) -> None:
        self.file_name = file_name
        self.reference = key_attributes.reference(file_name)
        self.stored = stored
        self.object_class = stored.number(CKA_CLASS)
        self.label = decrypt_attribute(stored, CKA_LABEL, token_key)
        self.key_id = decrypt_attribute(stored, CKA_ID, token_key)
        self._token_key = token_key

    @cached_property
    def check_value(self) -> bytes:
        """Return the check value as CloudHSM shows it; empty if it shows none."""
        if not key_attributes.is_key(self.stored):
            return b""
        printed = key_attributes.attributes(self.stored, self._token_key).get("check-value", "")
        return bytes.fromhex(str(printed).removeprefix("0x"))


class _TokenIndex:
    """The objects of one token; valid while the folder's modification time and counter equal `state`."""

    def __init__(self, state: object, objects: dict[str, NamedObject]) -> None:
        self.state = state
        self.objects = objects

    @cached_property
    def by_reference(self) -> dict[str, NamedObject]:
        return {named.reference: named for named in self.objects.values()}

    @cached_property
    def by_label_and_id(self) -> dict[tuple[bytes, bytes], list[NamedObject]]:
        namesakes = defaultdict(list)
        for named in self.objects.values():
            namesakes[named.label, named.key_id].append(named)
        return namesakes


class ObjectNames:
    """Finds object files. A token's folder is read again only after a change, and then only its changed files."""

    def __init__(self, tokens: Path, keyring: Keyring) -> None:
        self._tokens = tokens
        self._keyring = keyring
        self._indexes: dict[str, _TokenIndex] = {}

    def find(
        self,
        user: str,
        *,
        object_class: int | None = None,
        label: bytes | None = None,
        key_id: bytes | None = None,
        check_value: bytes | None = None,
    ) -> list[NamedObject]:
        """Return the objects in a user's token that have all of the given values."""
        return [
            named
            for named in self._index(user).objects.values()
            if label in (None, named.label)
            and key_id in (None, named.key_id)
            and object_class in (None, named.object_class)
            and (check_value is None or check_value == named.check_value)
        ]

    def with_references(self, user: str, references: Iterable[str]) -> list[NamedObject]:
        """Return the objects in a user's token that have these key-references."""
        by_reference = self._index(user).by_reference
        return [by_reference[reference] for reference in references if reference in by_reference]

    def namesakes(self, label: bytes, key_id: bytes) -> Sequence[NamedObject]:
        """Return the objects of all users with this label and id, counting shared copies once."""
        indexes = map(self._index, self._keyring.users)
        copies = (named for index in indexes for named in index.by_label_and_id.get((label, key_id), ()))
        return list({named.file_name: named for named in copies}.values())

    def _index(self, user: str) -> _TokenIndex:
        """Return the index of a user's token, updated if the token has changed.

        A change shows in the folder's modification time or in `generation`, SoftHSM's change counter. The keyring
        returns the identical `StoredObject` for a file that has not changed, so only the other files are decrypted
        again.
        """
        token = self._tokens / user
        state = (token.stat().st_mtime_ns, read_file(token, "generation"))
        previous_index = self._indexes.get(user) or _TokenIndex(None, {})
        if previous_index.state == state:
            return previous_index
        token_key = self._keyring.token_key
        objects = {}
        for file_name, stored in self._keyring.objects(user):
            indexed = previous_index.objects.get(file_name)
            if indexed is None or indexed.stored is not stored:
                indexed = NamedObject(file_name, stored, token_key)
            objects[file_name] = indexed
        self._indexes[user] = _TokenIndex(state, objects)
        return self._indexes[user]
