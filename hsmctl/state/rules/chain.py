"""The entries of the shared journal in order: what they contain, and where their hashes do not fit.

Format 1: {"v": 1, "id", "machine", "records", "documents", "previous", "after"}. `previous` is the SHA-256 of the same
machine's entry before it, `after` that of the entry with the number before it.
"""

from __future__ import annotations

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
from hsmctl.change.rules.summary import Summarizer

VERSION = 1
ENTRIES = "journal/"
RELEASES = "released/"
"""The folder of the documents that end holds, with a folder for each cluster."""
_MOST_RELEASES = 10
"""Only the release of a cluster's last hold counts, but those of earlier holds can arrive after it."""
_MOST_MACHINES = 100
"""The machines in a summary: every runner that begins with an empty state folder is a new one."""
_MOST_IDS = 50
"""The ids of the newest entries in a summary, which another process of their machine may be about to send again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedEntry:
    """What one machine added to the shared journal in one step."""

    entry_id: str
    """Chosen before it is sent, so that it is not added again after a lost answer."""
    machine: str
    records: tuple[Mapping[str, Any], ...] = ()
    documents: Mapping[str, str | None] = field(default_factory=dict)
    """New texts by name, such as a hold; None removes one."""
    previous: str | None = None
    after: str | None = None

    def encoded(self) -> bytes:
        """The content of its object."""
        content = {"records": self.records, "documents": self.documents, "previous": self.previous, "after": self.after}
        return json.dumps({"v": VERSION, "id": self.entry_id, "machine": self.machine, **content}).encode() + b"\n"


def entry_key(number: int) -> str:
    """The key of an entry; keys sort as their numbers do."""
    return f"{ENTRIES}{number:010d}.json"


def entry_number(key: str) -> int:
    """The number in a key; 0 if it is not the key of an entry."""
    found = re.fullmatch(rf"{ENTRIES}([0-9]{{10}})\.json", key)
    if found:
        return int(found[1])
    return 0


def parse_entry(body: bytes) -> SharedEntry | None:
    """The entry in an object; None if it is damaged.

    Raises:
        Conflict: a newer hsmctl wrote it.
    """
    try:
        kept = json_document(body)
        if kept["v"] > VERSION:
            why = f"its format is {kept['v']}, this hsmctl reads up to {VERSION}"
            raise Conflict("the shared journal", why, "update hsmctl")
        return SharedEntry(
            entry_id=str(kept["id"]),
            machine=str(kept["machine"]),
            records=tuple(map(_checked, kept["records"])),
            documents={name: None if text is None else str(text) for name, text in dict(kept["documents"]).items()},
            previous=kept["previous"],
            after=kept["after"],
        )
    except (KeyError, TypeError, ValueError):
        return None


def _checked(record: Mapping[str, Any]) -> Mapping[str, Any]:
    if not (isinstance(record["kind"], str) and datetime.fromisoformat(record["at"]).tzinfo):
        raise ValueError("a record needs a kind and a time")
    return record


ACCEPTED = "entries-accepted"
"""The kind of the record with which an operator accepts all damage before it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineChain:
    """The entries of one machine."""

    machine: str
    records: int = 0
    last_at: datetime | None = None
    last_user: str = ""
    sha256: str | None = None
    """The hash of its newest entry."""


class Chain:
    """What the entries that were read so far amount to."""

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
        self.problems: dict[int, str] = {}
        """Damage that was not accepted, by the number of the entry."""

    def extend(self, bodies: Mapping[int, bytes]) -> None:
        """Add entries with higher numbers than the last.

        Raises:
            Conflict: a newer hsmctl wrote one.
        """
        for number, body in sorted(bodies.items()):
            entry = parse_entry(body)
            self.problems = dict(self._damage(number, entry)) | self.problems
            self.last = number
            self.last_digest = digest(body)
            if entry:
                self._add(entry)

    def ends_with(self, body: bytes) -> bool:
        """Whether this is the content of the last entry, whose hash depends on all entries before it."""
        return digest(body) == self.last_digest

    def stored(self, awaited_ids: Collection[str] = ()) -> dict[str, Any]:
        """The summary of an undamaged chain, as values for JSON; it also keeps those of `awaited_ids` that it has."""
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
        }

    @classmethod
    def restore(cls, stored: Mapping[str, Any]) -> Chain:
        """The chain that continues a stored summary."""
        chain = cls()
        chain.last = int(stored["last"])
        chain.last_digest = stored["last_digest"]
        chain.ids = dict.fromkeys(stored["ids"])
        chain.summarizer = Summarizer.restore(stored["summarizer"])
        chain.documents = dict(stored["documents"])
        chain.machines = {machine["machine"]: _restored_machine(machine) for machine in stored["machines"]}
        chain.has_all_machines = stored["has_all_machines"]
        return chain

    def _damage(self, number: int, entry: SharedEntry | None) -> Iterator[tuple[int, str]]:
        if number > self.last + 1:
            yield self.last + 1, missing_text(self.last + 1, number - 1)
        elif entry and entry.after != self.last_digest:
            yield self.last or 1, f"entry {self.last or 1} was changed"
        elif entry and not self._continues_its_machine(entry) and not self.problems:
            yield number, f"entry {number} does not continue the chain of {entry.machine}"
        if entry is None:
            yield number, f"entry {number} cannot be read"

    def _continues_its_machine(self, entry: SharedEntry) -> bool:
        is_left_out = entry.machine not in self.machines and not self.has_all_machines
        return is_left_out or entry.previous == self._of(entry.machine).sha256

    def _add(self, entry: SharedEntry) -> None:
        self.ids[entry.entry_id] = None
        for record in stamped(entry):
            self.summarizer.add(self.last, record)
        for name, text in entry.documents.items():
            self._set_document(name, text)
        own = replace(self._of(entry.machine), sha256=self.last_digest)
        for record in entry.records:
            at = datetime.fromisoformat(record["at"])
            user = str(record.get("sudo_user") or record.get("os_user", ""))
            own = replace(own, records=own.records + 1, last_at=at, last_user=user)
            if record["kind"] == ACCEPTED:
                self.problems = {}
        self.machines[entry.machine] = own

    def _set_document(self, name: str, text: str | None) -> None:
        self.documents.pop(name, None)
        if text is not None:
            self.documents[name] = text
        if name.startswith(RELEASES):
            folder = name[: name.rindex("/") + 1]
            releases = [other for other in self.documents if other.startswith(folder)]
            for old_release in releases[:-_MOST_RELEASES]:
                del self.documents[old_release]

    def _of(self, machine: str) -> MachineChain:
        return self.machines.get(machine) or MachineChain(machine=machine)


def _stored_machine(machine: MachineChain) -> dict[str, Any]:
    return {**asdict(machine), "last_at": machine.last_at and machine.last_at.isoformat()}


def _restored_machine(stored: Mapping[str, Any]) -> MachineChain:
    last_at = stored["last_at"] and datetime.fromisoformat(stored["last_at"])
    return replace(MachineChain(**stored), last_at=last_at)


def digest(body: bytes) -> str:
    """The hash by which entries name an entry with this content."""
    return sha256(body).hexdigest()


def are_linked(bodies: Sequence[bytes]) -> bool:
    """Whether each of these entries names the one before it."""
    for earlier, later in pairwise(bodies):
        entry = parse_entry(later)
        if entry is None or entry.after != digest(earlier):
            return False
    return True


def stamped(entry: SharedEntry) -> list[Mapping[str, Any]]:
    """The records of an entry, each with the name of its machine."""
    return [{**record, "machine": entry.machine} for record in entry.records]


def missing_text(first: int, last: int) -> str:
    """The problem that the entries with these numbers, and those between them, are missing."""
    if first == last:
        return f"entry {first} is missing"
    return f"entries {first} to {last} are missing"
