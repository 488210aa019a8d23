"""Defines the entries of a team's shared journal, and checks the hashes that link them.

An *entry* is one numbered object in the S3 bucket. It has *records*, which are JSON objects with a `kind` and their
time in `at`, and *documents*: named texts, of which the latest counts.

`EntryLog` feeds the entries in order to a `Chain`. That accumulates the current documents, the summary of the records
(in a `Summarizer`), and any damage: entries that are missing, changed or unreadable. A chain can be stored and
restored, so that old entries need not be read again.

Format 1: {"v": 1, "id", "machine", "records", "documents", "previous", "after"}. `after` is the SHA-256 of the entry
with the preceding number, and `previous` that of the same machine's last entry. If machine A wrote entries 7 and 9 and
machine B wrote 8, entry 9 has the hash of 8 in `after` and that of 7 in `previous`.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from hashlib import sha256
from itertools import pairwise
from typing import Any

from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict
from hsmctl.base.typed_json import StoredForm, read_as, read_member
from hsmctl.change.rules.summary import Summarizer

VERSION = 1
ENTRIES = "journal/"
RELEASES = "released/"
"""The prefix of the documents that release holds; below it is a folder for each cluster."""
_MOST_RELEASES = 10
"""The releases kept for a cluster. Only that of its last hold counts, but older ones can arrive after it."""
_MOST_MACHINES = 100
"""The machines kept in a summary. Every CI runner that starts with an empty state folder is a new machine."""
_MOST_IDS = 50
"""The newest entry ids kept in a summary, so that an entry which another process resends is recognized."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedEntry:
    """What one machine added to the shared journal in one step."""

    entry_id: str
    """A unique id, chosen before sending, so that a retry after a lost response does not add the entry twice."""
    machine: str
    records: tuple[Mapping[str, Any], ...] = ()
    documents: Mapping[str, str | None] = field(default_factory=dict)
    """New texts by name, such as a hold; None removes one."""
    previous: str | None = None
    after: str | None = None

    def encoded(self) -> bytes:
        """Return the content of the entry's object in the bucket."""
        content = {"records": self.records, "documents": self.documents, "previous": self.previous, "after": self.after}
        return json.dumps({"v": VERSION, "id": self.entry_id, "machine": self.machine, **content}).encode() + b"\n"


_FORM = StoredForm(SharedEntry, names={"entry_id": "id"}, required=["records", "documents", "previous", "after"])


def entry_key(number: int) -> str:
    """Return the object key of an entry; keys sort as their numbers do."""
    return f"{ENTRIES}{number:010d}.json"


def entry_number(key: str) -> int:
    """Return the number in an object key, or 0 if it is not the key of an entry."""
    key_match = re.fullmatch(rf"{ENTRIES}([0-9]{{10}})\.json", key)
    if key_match:
        return int(key_match[1])
    return 0


def parse_entry(body: bytes) -> SharedEntry | None:
    """Parse the content of an object; return None if it is damaged.

    Raises Conflict if a newer hsmctl wrote it.
    """
    try:
        document = json_document(body)
        if read_member(document, "v", int) > VERSION:
            why = f"its format is {document['v']}, this hsmctl reads up to {VERSION}"
            raise Conflict("the shared journal", why, "update hsmctl")
        entry = read_as(SharedEntry, document, _FORM)
        for record in entry.records:
            read_member(record, "kind", str)
            if not datetime.fromisoformat(read_member(record, "at", str)).tzinfo:
                return None
    except ValueError:
        return None
    return entry


ACCEPTED = "entries-accepted"
"""The kind of the record with which an operator accepts all damage before it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineChain:
    """Statistics of the entries that one machine has written."""

    machine: str
    records: int = 0
    last_at: datetime | None = None
    last_user: str = ""
    sha256: str | None = None
    """The hash of its newest entry."""


class Chain:
    """The result of reading the entries in order: the current documents, the summary and the damage."""

    def __init__(self) -> None:
        self.last = 0
        self.last_digest: str | None = None
        self.ids: dict[str, None] = {}
        """The ids of the entries, in order; only the newest of those that a stored summary covered."""
        self.summarizer = Summarizer()
        """Its positions are the numbers of entries."""
        self.documents: dict[str, str] = {}
        self.machines: dict[str, MachineChain] = {}
        self.has_all_machines = True
        """False if it continues a summary that left out machines."""
        self.has_accepted_damage = False
        self.problems: dict[int, str] = {}
        """Damage that was not accepted, by the number of the entry."""

    def extend(self, bodies: Mapping[int, bytes]) -> None:
        """Add entries with higher numbers than the last.

        Raises:
            Conflict: a newer hsmctl wrote one.
        """
        for number, body in sorted(bodies.items()):
            entry = parse_entry(body)
            self.problems = dict(self._find_damage(number, entry)) | self.problems
            self.last = number
            self.last_digest = digest(body)
            if entry:
                self._add(entry)

    def ends_with(self, body: bytes) -> bool:
        """Return whether this is the content of the last entry, whose hash depends on all entries before it."""
        return digest(body) == self.last_digest

    def stored(self, awaited_ids: Collection[str] = ()) -> dict[str, Any]:
        """Return an undamaged chain as values for JSON, without the oldest machines and entry ids.

        Args:
            awaited_ids: The ids of entries that are still in this machine's queue. Those that the chain has are kept
                however old, so that they are not sent twice.
        """
        newest_machines = sorted(self.machines.values(), key=lambda machine: str(machine.last_at))[-_MOST_MACHINES:]
        kept_names = {machine.machine for machine in newest_machines}
        return {
            "last": self.last,
            "last_digest": self.last_digest,
            "ids": [*sorted(self.ids.keys() & awaited_ids), *list(self.ids)[-_MOST_IDS:]],
            "summarizer": self.summarizer.stored(),
            "documents": self.documents,
            "machines": [_stored_machine(machine) for name, machine in self.machines.items() if name in kept_names],
            "has_all_machines": self.has_all_machines and len(kept_names) == len(self.machines),
            "has_accepted_damage": self.has_accepted_damage,
        }

    @classmethod
    def restore(cls, stored: Mapping[str, Any]) -> Chain:
        """Rebuild a chain from the result of `stored`, so that later entries can be added."""
        chain = cls()
        chain.last = int(stored["last"])
        chain.last_digest = stored["last_digest"]
        chain.ids = dict.fromkeys(stored["ids"])
        chain.summarizer = Summarizer.restore(stored["summarizer"])
        chain.documents = dict(stored["documents"])
        chain.machines = {machine["machine"]: read_as(MachineChain, machine) for machine in stored["machines"]}
        chain.has_all_machines = stored["has_all_machines"]
        chain.has_accepted_damage = stored.get("has_accepted_damage", False)
        return chain

    def _find_damage(self, number: int, entry: SharedEntry | None) -> Iterator[tuple[int, str]]:
        """Yield the number and a message for each defect that the next entry reveals; None is an unreadable entry.

        At most one broken link is reported, the first that applies. Skipped numbers mean missing entries. A wrong
        `after` means that the preceding entry was changed; for the first entry, which has none before it, the entry
        itself is blamed. A wrong `previous` is blamed on this entry, but only while no other damage is known, because a
        missing or changed entry also breaks the link of its machine's next one.
        """
        if number > self.last + 1:
            yield self.last + 1, missing_text(self.last + 1, number - 1)
        elif entry and entry.after != self.last_digest:
            yield self.last or 1, f"entry {self.last or 1} was changed"
        elif entry and not self._continues_its_machine(entry) and not self.problems:
            yield number, f"entry {number} does not continue the chain of {entry.machine}"
        if entry is None:
            yield number, f"entry {number} cannot be read"

    def _continues_its_machine(self, entry: SharedEntry) -> bool:
        """Return whether `previous` fits the machine's last entry; also True if that may be lost or left out."""
        if self.has_accepted_damage:
            return True
        is_left_out = entry.machine not in self.machines and not self.has_all_machines
        return is_left_out or entry.previous == self._machine_chain(entry.machine).sha256

    def _add(self, entry: SharedEntry) -> None:
        self.ids[entry.entry_id] = None
        for record in records_with_machine(entry):
            self.summarizer.add(self.last, record)
        for name, text in entry.documents.items():
            self._set_document(name, text)
        machine_chain = replace(self._machine_chain(entry.machine), sha256=self.last_digest)
        for record in entry.records:
            recorded_at = datetime.fromisoformat(record["at"])
            user = str(record.get("sudo_user") or record.get("os_user", ""))
            machine_chain = replace(
                machine_chain, records=machine_chain.records + 1, last_at=recorded_at, last_user=user
            )
            if record["kind"] == ACCEPTED:
                self.problems = {}
                self.has_accepted_damage = True
        self.machines[entry.machine] = machine_chain

    def _set_document(self, name: str, text: str | None) -> None:
        """Set a document, or remove it if `text` is None, and keep only a cluster's newest releases.

        The name is removed first, so that `documents` stays in the order of the last change.
        """
        self.documents.pop(name, None)
        if text is not None:
            self.documents[name] = text
        if name.startswith(RELEASES):
            folder = name[: name.rindex("/") + 1]
            releases = [other for other in self.documents if other.startswith(folder)]
            for old_release in releases[:-_MOST_RELEASES]:
                del self.documents[old_release]

    def _machine_chain(self, machine: str) -> MachineChain:
        return self.machines.get(machine) or MachineChain(machine=machine)


def _stored_machine(machine: MachineChain) -> dict[str, Any]:
    return {**asdict(machine), "last_at": machine.last_at and machine.last_at.isoformat()}


def digest(body: bytes) -> str:
    """Return the SHA-256 by which later entries refer to an entry with this content."""
    return sha256(body).hexdigest()


def are_linked(bodies: Sequence[bytes]) -> bool:
    """Return whether each of these entries has the hash of the one before it."""
    for earlier, later in pairwise(bodies):
        entry = parse_entry(later)
        if entry is None or entry.after != digest(earlier):
            return False
    return True


def records_with_machine(entry: SharedEntry) -> list[Mapping[str, Any]]:
    """Return the records of an entry, each with the name of its machine added."""
    return [{**record, "machine": entry.machine} for record in entry.records]


def missing_text(first: int, last: int) -> str:
    """Return the message that the entries from `first` to `last` are missing."""
    if first == last:
        return f"entry {first} is missing"
    return f"entries {first} to {last} are missing"
