"""Faults of keys: changes to stored objects that are not reported to the other HSMs.

The original objects are kept in the HSM's folder `held`. Replication changes only these, and the token gets them with
all active faults applied, oldest first. So faults can be combined and cleared in any order. Clones get the originals,
except under the fault `clone-source`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder, NodeFolder, write_private
from hsmctl.lab.hsm.key_value import decrypted, new_values, stored_values
from hsmctl.lab.hsm.object_file import (
    CKA_EXTRACTABLE,
    CKA_LABEL,
    Attribute,
    IncompleteObject,
    Kind,
    StoredObject,
    parse_complete,
)
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm.softhsm import has_object, object_files, remove_object, write_object

Edit = Mapping[int, Attribute] | None
"""The change of one object: its new attributes, or None if it is deleted."""

_TRUE = b"\xff"
_FALSE = b"\0"


def edits(name: str, objects: Mapping[str, StoredObject], token_key: bytes) -> dict[str, Edit]:
    """The changes that a fault makes to the objects of a key, by object name."""
    found: dict[str, Edit] = {}
    if name in ("key-missing", "key-sole"):
        found = dict.fromkeys(objects)
    elif name == "key-different":
        for each, values in new_values(objects, token_key).items():
            found[each] = stored_values(objects[each], values, token_key)
    else:
        for each, stored in objects.items():
            if (extractable := stored.boolean(CKA_EXTRACTABLE)) is not None:
                found[each] = {CKA_EXTRACTABLE: Attribute(Kind.BOOLEAN, _FALSE if extractable else _TRUE)}
    if not found:
        raise Conflict(f"cannot inject {name}", "it does not apply to this type of object", "choose another key")
    return found


def edited(stored: StoredObject | None, edit: Edit) -> StoredObject | None:
    """Apply a change to an object; None stands for a deleted object."""
    if stored is None or edit is None:
        return None
    return StoredObject(stored.generation, {**stored.attributes, **edit})


def labelled(objects: Mapping[str, StoredObject], label: str, token_key: bytes) -> dict[str, StoredObject]:
    """The objects with this label."""
    wanted = label.encode(errors="surrogateescape")
    return {name: stored for name, stored in objects.items() if decrypted(stored, CKA_LABEL, token_key) == wanted}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFaults:
    """Handler of the family KEYS."""

    lab: LabFolder
    active: ActiveFaults
    siblings: Callable[[str], Sequence[str]]
    """The other HSMs in the cluster of an HSM."""
    replicator: Replicator
    """Runs the changes, so that no replication happens at the same time."""

    def prepare(self, fault: Fault) -> Fault:
        """Determine the changes by HSM and object file."""
        hsm = str(fault.hsm)
        key = str(fault.key)
        if not self._found(hsm, key)[0]:
            raise Conflict(f"no key {key} on {hsm}", "no object has this label", "hsmctl --lab key list")
        targets = self.siblings(hsm) if fault.name == "key-sole" else [hsm]
        holders = [target for target in targets if self._found(target, key)[0]]
        edits_by_hsm = {holder: edits(fault.name, *self._found(holder, key)) for holder in holders}
        if not edits_by_hsm:
            raise Conflict(
                f"{hsm} already has the only copy", "no other HSM has one", "hsmctl --lab sync check --via lab-node"
            )
        return replace(fault, detail={"edits": {holder: _to_json(edit) for holder, edit in edits_by_hsm.items()}})

    def apply(self, fault: Fault) -> None:
        """Apply the active faults to the folders that this fault affects.

        Raises:
            Unreachable: a frozen HSM has its folder locked.
        """
        for hsm in fault.detail["edits"]:
            self.replicator.in_order(partial(self._settle, hsm)).result()

    def inherit(self, origin: str, clone: str) -> None:
        """Give a new HSM the key faults of the HSM that it was cloned from; must run in the order of replication."""
        for fault in self.active.family(Family.KEYS):
            edits_by_hsm = fault.detail["edits"]
            if origin in edits_by_hsm:
                self.active.put(replace(fault, detail={"edits": {**edits_by_hsm, clone: edits_by_hsm[origin]}}))
        self._settle(clone)

    def _found(self, hsm: str, label: str) -> tuple[dict[str, StoredObject], bytes]:
        """The original objects of a key on an HSM, and the token key."""
        folder = self.lab.node(hsm)
        token_key = bytes.fromhex(NodeRecord.read(folder).token_key)
        return labelled(dict(_without_faults(folder)), label, token_key), token_key

    def _settle(self, hsm: str) -> None:
        folder = self.lab.node(hsm)
        wanted = self._edits(hsm)
        kept = {str(path.relative_to(folder.held)) for path in folder.held.glob("*/*.object")}
        for path in sorted(kept | wanted.keys()):
            held = folder.held / path
            token = folder.tokens / Path(path).parent
            if not held.exists():
                write_private(held, (folder.tokens / path).read_bytes() if (folder.tokens / path).exists() else b"")
            stored = _whole(held)
            for edit in wanted.get(path, ()):
                stored = edited(stored, edit)
            _put(token, held.name, stored)
            if path not in wanted:
                held.unlink()

    def _edits(self, hsm: str) -> dict[str, list[Edit]]:
        """The changes by all active faults to each object file of an HSM, oldest first."""
        found: dict[str, list[Edit]] = {}
        for fault in self.active.family(Family.KEYS):
            for path, edit in _from_json(fault.detail["edits"].get(hsm, {})).items():
                found.setdefault(path, []).append(edit)
        return found


def _put(token: Path, name: str, stored: StoredObject | None) -> None:
    """Write an object to a token, or remove it if None."""
    try:
        if stored is None:
            remove_object(token, name)
        elif not has_object(token, name, stored):
            # The write count must be higher than any that the HSM has seen for this name, or it keeps the old object.
            write_object(token, name, StoredObject(time.time_ns(), stored.attributes))
    except TimeoutError as error:
        why = "its process is frozen and has the folder locked"
        raise Unreachable(f"{token.parent.parent.name} was not changed", why, "clear node-frozen first") from error


def _without_faults(folder: NodeFolder) -> Iterator[tuple[str, StoredObject]]:
    """The originals of all complete objects of an HSM, by token and name."""
    for token in sorted(path for path in folder.tokens.iterdir() if path.is_dir()):
        held = folder.held / token.name
        names = {*object_files(token), *(object_files(held) if held.exists() else ())}
        for name in sorted(names):
            if stored := _whole(held / name if (held / name).exists() else token / name):
                yield f"{token.name}/{name}", stored


def _whole(path: Path) -> StoredObject | None:
    try:
        return parse_complete(path.read_bytes())
    except (FileNotFoundError, IncompleteObject):
        return None


def _to_json(found: Mapping[str, Edit]) -> dict[str, object]:
    return {name: None if edit is None else _edit_to_json(edit) for name, edit in found.items()}


def _edit_to_json(edit: Mapping[int, Attribute]) -> dict[str, tuple[int, str]]:
    return {str(number): (kind, value.hex()) for number, (kind, value) in edit.items()}


def _from_json(kept: Mapping[str, Mapping[str, tuple[int, str]] | None]) -> dict[str, Edit]:
    return {name: None if edit is None else _edit_from_json(edit) for name, edit in kept.items()}


def _edit_from_json(kept: Mapping[str, tuple[int, str]]) -> dict[int, Attribute]:
    return {int(number): Attribute(Kind(kind), bytes.fromhex(value)) for number, (kind, value) in kept.items()}
