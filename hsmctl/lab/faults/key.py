"""The lab's injectable key faults, which make one HSM's keys differ from those of the others.

A fault edits or deletes SoftHSM's object files directly, so the change is not replicated. The original objects are kept
in the HSM's folder `held`. Replication leaves the altered files alone, and each is rebuilt from its original with all
active faults applied, oldest first. So faults can be combined, and cleared in any order. A new HSM gets the originals
of the keys that a working HSM has. Under the fault `clone-source`, it gets the keys as its origin has them.

`token_key` is the key with which SoftHSM encrypts the attributes in its object files.
"""

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.lab.faults.fault import ActiveFaults, Family, Fault
from hsmctl.lab.folder import LabFolder, NodeFolder, write_private
from hsmctl.lab.hsm.key_value import decrypt_attribute, new_values, stored_values
from hsmctl.lab.hsm.object_file import (
    CKA_EXTRACTABLE,
    CKA_LABEL,
    Attribute,
    AttributeEncoding,
    IncompleteObject,
    StoredObject,
    parse_complete,
)
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.replication import Replicator
from hsmctl.lab.hsm.softhsm import has_object, object_files, remove_object, write_object

type Edit = Mapping[int, Attribute] | None
"""The change of one object: its new attributes, or None if it is deleted."""

_TRUE = b"\xff"
_FALSE = b"\0"


def compute_key_edits(name: str, objects: Mapping[str, StoredObject], token_key: bytes) -> dict[str, Edit]:
    """Return the changes that the fault `name` makes to the objects of a key, by object name.

    `key-missing` and `key-sole` delete the objects; the caller applies `key-sole` to all HSMs but the named one.
    `key-different` gives them new key values, and `key-attribute` inverts CKA_EXTRACTABLE.

    Raises Conflict if the fault does not apply to this type of object.
    """
    edits_by_object: dict[str, Edit] = {}
    if name in ("key-missing", "key-sole"):
        edits_by_object = dict.fromkeys(objects)
    elif name == "key-different":
        for object_name, values in new_values(objects, token_key).items():
            edits_by_object[object_name] = stored_values(objects[object_name], values, token_key)
    else:
        for object_name, stored in objects.items():
            if (extractable := stored.boolean(CKA_EXTRACTABLE)) is not None:
                edits_by_object[object_name] = {
                    CKA_EXTRACTABLE: Attribute(AttributeEncoding.BOOLEAN, _FALSE if extractable else _TRUE)
                }
    if not edits_by_object:
        raise Conflict(f"cannot inject {name}", "it does not apply to this type of object", "choose another key")
    return edits_by_object


def apply_object_edit(stored: StoredObject | None, edit: Edit) -> StoredObject | None:
    """Apply a change to an object; None stands for a deleted object."""
    if stored is None or edit is None:
        return None
    return StoredObject(stored.generation, {**stored.attributes, **edit})


def objects_with_label(objects: Mapping[str, StoredObject], label: str, token_key: bytes) -> dict[str, StoredObject]:
    """Return the objects whose CKA_LABEL is `label`."""
    encoded_label = label.encode(errors="surrogateescape")
    return {
        name: stored
        for name, stored in objects.items()
        if decrypt_attribute(stored, CKA_LABEL, token_key) == encoded_label
    }


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFaults:
    """Injects and clears the faults of the family KEYS."""

    lab: LabFolder
    active: ActiveFaults
    siblings: Callable[[str], Sequence[str]]
    """Takes an HSM's id, and returns the ids of the other HSMs in its cluster."""
    replicator: Replicator
    """Runs the changes, so that no replication happens at the same time."""

    def prepare(self, fault: Fault) -> Fault:
        """Store the fault's changes in its `detail`, by HSM and object file. Nothing is changed yet.

        `detail["edits"]` maps an HSM's id to `{"TOKEN/FILE": edit}`. `key-sole` edits the cluster's other HSMs that
        have the key, and every other fault edits the HSM that it names.

        Raises Conflict if that HSM lacks the key, or if no other HSM has it for `key-sole`.
        """
        hsm = str(fault.hsm)
        key = str(fault.key)
        if not self._find_original_objects(hsm, key)[0]:
            raise Conflict(f"no key {key} on {hsm}", "no object has this label", "hsmctl --lab key list")
        targets = self.siblings(hsm) if fault.name == "key-sole" else [hsm]
        holders = [target for target in targets if self._find_original_objects(target, key)[0]]
        edits_by_hsm = {
            holder: compute_key_edits(fault.name, *self._find_original_objects(holder, key)) for holder in holders
        }
        if not edits_by_hsm:
            raise Conflict(
                f"{hsm} already has the only copy", "no other HSM has one", "hsmctl --lab sync check --via lab-node"
            )
        return replace(fault, detail={"edits": {holder: _to_json(edit) for holder, edit in edits_by_hsm.items()}})

    def apply(self, fault: Fault) -> None:
        """Bring the object files of the HSMs that this fault affects in line with the active faults.

        Raises Unreachable if a frozen HSM has its folder locked.
        """
        for hsm in fault.detail["edits"]:
            self.replicator.run_in_order(partial(self._rebuild_objects, hsm)).result()

    def inherit(self, origin: str, clone: str) -> None:
        """Give a new HSM the key faults of the HSM it was cloned from. Must run inside `Replicator.run_in_order`."""
        for fault in self.active.family(Family.KEYS):
            edits_by_hsm = fault.detail["edits"]
            if origin in edits_by_hsm:
                self.active.put(replace(fault, detail={"edits": {**edits_by_hsm, clone: edits_by_hsm[origin]}}))
        self._rebuild_objects(clone)

    def inherit_losses(self, working: Collection[str], clone: str) -> None:
        """Take from a new HSM the keys that no working HSM has. Must run inside `Replicator.run_in_order`."""
        deleted_paths = ({path for path, edits in self._active_edits(hsm).items() if None in edits} for hsm in working)
        lost_paths = set.intersection(*deleted_paths)
        for fault in self.active.family(Family.KEYS):
            edits_by_hsm = fault.detail["edits"]
            edits = (edit for hsm in working for edit in edits_by_hsm.get(hsm, {}).items())
            if deletions := {path: edit for path, edit in edits if edit is None and path in lost_paths}:
                self.active.put(replace(fault, detail={"edits": {**edits_by_hsm, clone: deletions}}))
        self._rebuild_objects(clone)

    def _find_original_objects(self, hsm: str, label: str) -> tuple[dict[str, StoredObject], bytes]:
        """Return the objects with this label on an HSM, as they are without faults, and the HSM's token key."""
        folder = self.lab.node(hsm)
        token_key = bytes.fromhex(NodeRecord.read(folder).token_key)
        return objects_with_label(dict(_read_original_objects(folder)), label, token_key), token_key

    def _rebuild_objects(self, hsm: str) -> None:
        """Rewrite each affected object of an HSM from its original, with the active faults' edits.

        The original is saved before the first edit, and dropped when no fault affects the object any more.
        """
        folder = self.lab.node(hsm)
        edits_by_path = self._active_edits(hsm)
        saved_paths = {str(path.relative_to(folder.held)) for path in folder.held.glob("*/*.object")}
        for path in sorted(saved_paths | edits_by_path.keys()):
            original_path = folder.held / path
            token = folder.tokens / Path(path).parent
            if not original_path.exists():
                write_private(
                    original_path, (folder.tokens / path).read_bytes() if (folder.tokens / path).exists() else b""
                )
            stored = _read_complete_object(original_path)
            for edit in edits_by_path.get(path, ()):
                stored = apply_object_edit(stored, edit)
            _write_or_remove_object(token, original_path.name, stored)
            if path not in edits_by_path:
                original_path.unlink()

    def _active_edits(self, hsm: str) -> dict[str, list[Edit]]:
        """Return the changes of all active faults to each object file of an HSM, oldest first."""
        edits_by_path: dict[str, list[Edit]] = {}
        for fault in self.active.family(Family.KEYS):
            for path, edit in _from_json(fault.detail["edits"].get(hsm, {})).items():
                edits_by_path.setdefault(path, []).append(edit)
        return edits_by_path


def _write_or_remove_object(token: Path, name: str, stored: StoredObject | None) -> None:
    """Write an object to a token's folder, or remove it if `stored` is None."""
    try:
        if stored is None:
            remove_object(token, name)
        elif not has_object(token, name, stored):
            # The write count must be higher than any that the HSM has seen for this name, or it keeps the old object.
            write_object(token, name, StoredObject(time.time_ns(), stored.attributes))
    except TimeoutError as error:
        why = "its process is frozen and has the folder locked"
        raise Unreachable(f"{token.parent.parent.name} was not changed", why, "clear node-frozen first") from error


def _read_original_objects(folder: NodeFolder) -> Iterator[tuple[str, StoredObject]]:
    """Yield `TOKEN/FILE` and the object for each complete object of an HSM, as it is without faults."""
    for token in sorted(path for path in folder.tokens.iterdir() if path.is_dir()):
        originals_folder = folder.held / token.name
        names = {*object_files(token), *(object_files(originals_folder) if originals_folder.exists() else ())}
        for name in sorted(names):
            if stored := _read_complete_object(
                originals_folder / name if (originals_folder / name).exists() else token / name
            ):
                yield f"{token.name}/{name}", stored


def _read_complete_object(path: Path) -> StoredObject | None:
    """Return the object in a file; None if the file is missing or incomplete."""
    try:
        return parse_complete(path.read_bytes())
    except FileNotFoundError, IncompleteObject:
        return None


def _to_json(edits_by_object: Mapping[str, Edit]) -> dict[str, object]:
    return {name: None if edit is None else _edit_to_json(edit) for name, edit in edits_by_object.items()}


def _edit_to_json(edit: Mapping[int, Attribute]) -> dict[str, tuple[int, str]]:
    return {str(number): (kind, value.hex()) for number, (kind, value) in edit.items()}


def _from_json(stored_edits: Mapping[str, Mapping[str, tuple[int, str]] | None]) -> dict[str, Edit]:
    return {name: None if edit is None else _edit_from_json(edit) for name, edit in stored_edits.items()}


def _edit_from_json(stored_edit: Mapping[str, tuple[int, str]]) -> dict[int, Attribute]:
    return {
        int(number): Attribute(AttributeEncoding(kind), bytes.fromhex(value))
        for number, (kind, value) in stored_edit.items()
    }
