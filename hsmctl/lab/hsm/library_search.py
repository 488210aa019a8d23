"""Speeds up C_FindObjects in the emulated CloudHSM library (`library.py`).

Only a SoftHSM search gives an object a handle, and such a search reads every object. So the index of object files
(`ObjectNames`) first tells how many objects match. If as many recently used handles match, they are the result; only
otherwise is SoftHSM searched. Callers must hold the HSM's module lock (`Node.lock`).
"""

from collections import defaultdict, deque
from collections.abc import Callable
from functools import partial

from hsmctl.lab.hsm.keyring import Keyring
from hsmctl.lab.hsm.library_calls import YES, Cka, SoftHsm, pack_ulongs
from hsmctl.lab.hsm.library_templates import ClassAndKeyType
from hsmctl.lab.hsm.object_names import ObjectNames

_INDEXED = {Cka.TOKEN, Cka.CLASS, Cka.LABEL, Cka.ID, Cka.CHECK_VALUE}
_RECENT_HANDLES = 64


class LibrarySearch:
    """Finds the objects in the token of a slot."""

    def __init__(self, softhsm: SoftHsm, keyring: Keyring, names: ObjectNames) -> None:
        self._softhsm = softhsm
        self._keyring = keyring
        self._names = names
        self._recent: dict[int, deque[int]] = defaultdict(partial(deque, maxlen=_RECENT_HANDLES))

    def remember(self, slot: int, handle: int) -> None:
        """Note the handle of an object in the slot's own token."""
        self._recent[slot].append(handle)

    def forget(self) -> None:
        """Forget all handles, because SoftHSM reuses their numbers after a restart."""
        self._recent.clear()

    def find(
        self, slot: int, session: int, template: dict[int, bytes], check_value_of: Callable[[int], bytes | None]
    ) -> list[int]:
        """Return the handles of the objects with the attributes in `template`.

        The index serves only a search in a crypto user's slot for token objects, with at least one further attribute
        and none outside `_INDEXED`. Any other goes straight to SoftHSM. SoftHSM cannot match the check value of a key
        pair. So a search by check value takes the class, id and label of each matching file, searches for those, and
        keeps the handles with that check value.

        UNCONFIRMED: that the real library searches by check value, as cloudhsm-cli does.

        Args:
            check_value_of: Returns the check value for a handle; SoftHSM stores none for key pairs.
        """
        user = self._keyring.user_of_slot(slot)
        if user is None or template.get(Cka.TOKEN) != YES or not template.keys() <= _INDEXED or len(template) == 1:
            return self._softhsm.find(session, template)
        check_value = template.get(Cka.CHECK_VALUE)
        files = self._names.find(
            user,
            object_class=ClassAndKeyType.from_template(template).object_class,
            label=template.get(Cka.LABEL),
            key_id=template.get(Cka.ID),
            check_value=check_value,
        )
        if check_value is None:
            return self._handles(slot, session, template, len(files))
        handles = []
        for object_class, key_id, label in {(file.object_class or 0, file.key_id, file.label) for file in files}:
            identity_template: dict[int, bytes] = {
                Cka.TOKEN: YES,
                Cka.CLASS: pack_ulongs(object_class),
                Cka.ID: key_id,
                Cka.LABEL: label,
            }
            handles += self.find(slot, session, identity_template, check_value_of)
        return [handle for handle in handles if check_value_of(handle) == check_value]

    def _handles(self, slot: int, session: int, template: dict[int, bytes], count: int) -> list[int]:
        """Return the handles of the `count` objects that match."""
        if not count:
            return []
        read = partial(self._softhsm.read, session)
        recent = sorted(set(self._recent[slot]))
        handles = [handle for handle in recent if all(read(handle, name) == value for name, value in template.items())]
        if len(handles) != count:
            handles = self._softhsm.find(session, template)
            self._recent[slot].extend(handles)
        return handles
