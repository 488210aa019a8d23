"""The entries of the shared journal in order: what they contain, and where their hashes do not fit.

Format 1: {"v": 1, "id", "machine", "records", "documents", "previous", "after"}. `previous` is the SHA-256 of the same
machine's entry before it, `after` that of the entry with the number before it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from hashlib import sha256
from typing import Any

from hsmctl.base.documents import json_document
from hsmctl.base.errors import Conflict

VERSION = 1
ENTRIES = "journal/"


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
    """The entries that were read so far."""

    def __init__(self, bodies: Mapping[int, bytes]) -> None:
        self.last = 0
        self.digests: dict[int, str] = {}
        self.ids: set[str] = set()
        self.records: list[Mapping[str, Any]] = []
        self.documents: dict[str, str | None] = {}
        self.machines: dict[str, MachineChain] = {}
        self.problems: dict[int, str] = {}
        """Damage that was not accepted, by the number of the entry."""
        self.extend(bodies)

    def extend(self, bodies: Mapping[int, bytes]) -> None:
        """Add entries with higher numbers than the last.

        Raises:
            Conflict: a newer hsmctl wrote one.
        """
        for number, body in sorted(bodies.items()):
            entry = parse_entry(body)
            self.problems = dict(self._damage(number, entry)) | self.problems
            self.last = number
            self.digests[number] = sha256(body).hexdigest()
            if entry:
                self._add(entry)

    def linked(self, entry: SharedEntry) -> SharedEntry:
        """The entry with the hashes that make it the next one."""
        return replace(entry, previous=self._of(entry.machine).sha256, after=self.digests.get(self.last))

    def lost_in(self, other: Chain) -> dict[int, str]:
        """The entries of this chain that another one lacks at its end, or has with other content."""
        changed = [number for number, digest in self.digests.items() if other.digests.get(number, digest) != digest]
        cut = {other.last + 1: _missing(other.last + 1, self.last)} if self.last > other.last else {}
        return {number: f"entry {number} differs from this machine's copy" for number in changed} | cut

    def _damage(self, number: int, entry: SharedEntry | None) -> Iterator[tuple[int, str]]:
        if number > self.last + 1:
            yield self.last + 1, _missing(self.last + 1, number - 1)
        elif entry and entry.after != self.digests.get(self.last):
            yield self.last or 1, f"entry {self.last or 1} was changed"
        elif entry and entry.previous != self._of(entry.machine).sha256 and not self.problems:
            yield number, f"entry {number} does not continue the chain of {entry.machine}"
        if entry is None:
            yield number, f"entry {number} cannot be read"

    def _add(self, entry: SharedEntry) -> None:
        self.ids.add(entry.entry_id)
        self.records += stamped(entry)
        self.documents |= entry.documents
        own = replace(self._of(entry.machine), sha256=self.digests[self.last])
        for record in entry.records:
            at = datetime.fromisoformat(record["at"])
            user = str(record.get("sudo_user") or record.get("os_user", ""))
            own = replace(own, records=own.records + 1, last_at=at, last_user=user)
            if record["kind"] == ACCEPTED:
                self.problems = {}
        self.machines[entry.machine] = own

    def _of(self, machine: str) -> MachineChain:
        return self.machines.get(machine) or MachineChain(machine=machine)


def stamped(entry: SharedEntry) -> list[Mapping[str, Any]]:
    """The records of an entry, each with the name of its machine."""
    return [{**record, "machine": entry.machine} for record in entry.records]


def _missing(first: int, last: int) -> str:
    if first == last:
        return f"entry {first} is missing"
    return f"entries {first} to {last} are missing"
