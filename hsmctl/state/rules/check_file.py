"""The sync checks of one scope on one day: `checks/DAY/HASH.jsonl.gz`, with one check in each line."""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from hashlib import sha256
from typing import Any

from hsmctl.base.documents import json_document
from hsmctl.base.json_encoding import encoded
from hsmctl.state.rules.past_check import Cell, PastCheck, PastProblem, PastReplica
from hsmctl.token.rules.key import Identity, ObjectClass

CHECKS = "checks/"
_GZIP = 31
_LARGEST = 256 << 20
"""Bytes of a file that are unpacked."""


def day_folder(at: datetime) -> str:
    """The folder with the checks of a day."""
    return f"{CHECKS}{at.astimezone(UTC).date().isoformat()}/"


def scope_file(scope: str | None) -> str:
    """The name of a scope's file in each day's folder; for None the pattern of all."""
    return f"{'*' if scope is None else sha256(scope.encode(errors='replace')).hexdigest()[:16]}.jsonl.gz"


def packed(lines: Iterable[bytes]) -> bytes:
    """The content of a file with these lines."""
    return zlib.compress(b"".join(line + b"\n" for line in sorted(lines)), wbits=_GZIP)


def unpacked(body: bytes) -> list[bytes]:
    """The lines of a file; a damaged file has one empty line, which is no check."""
    try:
        return zlib.decompressobj(_GZIP).decompress(body, _LARGEST).splitlines() or [b""]
    except zlib.error:
        return [b""]


def check_line(check: PastCheck) -> bytes:
    """A check as one line."""
    kept = {name: getattr(check, name) for name in ("at", "scope", "verdict", "says", "exit", "keys", "replicas")}
    troubles = [
        (each.identity.object_class.value, each.identity.key_id, each.identity.label, each.replica, each.cell.value)
        for each in check.troubles
    ]
    return json.dumps(encoded({**kept, "troubles": troubles})).encode()


def parse_check(line: bytes) -> PastCheck | None:
    """The check in a line; None if it is damaged."""
    try:
        kept = json_document(line)
        return PastCheck(
            at=datetime.fromisoformat(kept["at"]).astimezone(UTC),
            scope=str(kept["scope"]),
            verdict=str(kept["verdict"]),
            says=str(kept["says"]),
            exit=int(kept["exit"]),
            keys=int(kept["keys"]),
            replicas=tuple(map(_replica, kept["replicas"])),
            troubles=tuple(_problem(*each) for each in kept["troubles"]),
        )
    except (KeyError, OverflowError, TypeError, ValueError):
        return None


def _replica(kept: Mapping[str, Any]) -> PastReplica:
    keys = None if kept["keys"] is None else int(kept["keys"])
    return PastReplica(name=str(kept["name"]), keys=keys, wrong=int(kept["wrong"]))


def _problem(object_class: str, key_id: str, label: str, replica: str, cell: str) -> PastProblem:
    identity = Identity(ObjectClass(object_class), bytes.fromhex(key_id), bytes.fromhex(label))
    return PastProblem(identity=identity, replica=str(replica), cell=Cell(cell))
