"""An entry of the shared journal: one object, `journal/NUMBER.json`, which is written once.

Format 1: {"v": 1, "id", "machine", "records", "documents", "previous", "after"}. `previous` is the SHA-256 of the same
machine's entry before it, `after` that of the entry with the number before it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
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
    return int(found[1]) if found else 0


def parse_entry(body: bytes) -> SharedEntry | None:
    """The entry in an object; None if it is damaged.

    Raises:
        Conflict: a newer hsmctl wrote it.
    """
    try:
        kept = json_document(body)
        if kept["v"] > VERSION:
            why = f"its format is {kept['v']}, this hsmctl knows up to {VERSION}"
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
