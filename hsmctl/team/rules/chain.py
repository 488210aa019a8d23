"""The entries of the shared journal in order: what they contain, and where their hashes do not fit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from hashlib import sha256
from typing import Any

from hsmctl.team.rules.entry import SharedEntry, parse_entry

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
            self.last, self.digests[number] = number, sha256(body).hexdigest()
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
            at, user = datetime.fromisoformat(record["at"]), str(record.get("sudo_user") or record.get("os_user", ""))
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
    return f"entry {first} is missing" if first == last else f"entries {first} to {last} are missing"
