"""Cache of network answers in a file, so that a second run within a minute need not ask AWS again.

Only the owner can read the file. The cache is optional: an unreadable file counts as empty, and a failed write is
ignored. Secrets were already removed when the answers were read from AWS.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from functools import cached_property
from pathlib import Path
from typing import Any

from hsmctl.base.clock import Clock
from hsmctl.base.private_files import write_private
from hsmctl.connection import Connection
from hsmctl.net.rules.aws_query import MAX_AGE, NetworkAnswer
from hsmctl.state.io.state_check import JOURNAL

_FORMAT = 1


class NetworkCache:
    """Answers of earlier runs in one file. It is read once per run; if two runs write, the last one wins."""

    def __init__(self, path: Path, clock: Clock, journal: Path | None = None) -> None:
        """Answers from before the last record in `journal` are dropped: that change may have opened a group."""
        self._path = path
        self._journal = journal
        self._clock = clock

    def answer(self, key: str) -> NetworkAnswer | None:
        """The stored answer for this key, of any age."""
        return self._answers.get(key)

    def keep(self, answers: Mapping[str, NetworkAnswer]) -> None:
        """Store these answers for the next run and drop outdated ones."""
        now = self._clock.now()
        self._answers.update(answers)
        recent_answers = {key: answer for key, answer in self._answers.items() if now - answer.fetched_at <= MAX_AGE}
        rows = {
            key: {"fetched_at": answer.fetched_at.isoformat(), "rows": answer.rows}
            for key, answer in recent_answers.items()
        }
        with suppress(OSError):
            write_private(self._path, json.dumps({"format": _FORMAT, "answers": rows}).encode())

    def forget(self) -> None:
        """Drop the stored answers, so that the next run asks AWS."""
        self._answers.clear()
        with suppress(OSError):
            self._path.unlink()

    @cached_property
    def _answers(self) -> dict[str, NetworkAnswer]:
        try:
            if self._changed_since():
                return {}
            document = json.loads(self._path.read_bytes())
            if document["format"] != _FORMAT:
                return {}
            return {key: _read(entry) for key, entry in document["answers"].items()}
        except (OSError, ValueError, TypeError, KeyError, AttributeError):
            return {}

    def _changed_since(self) -> bool:
        if self._journal is None or not self._journal.exists():
            return False
        return self._journal.stat().st_mtime_ns >= self._path.stat().st_mtime_ns


def _read(entry: Mapping[str, Any]) -> NetworkAnswer:
    """Convert a stored answer; raises an error if it has another format."""
    rows = entry["rows"]
    fetched_at = datetime.fromisoformat(entry["fetched_at"])
    if fetched_at.tzinfo is None or not all(isinstance(row, dict) for row in rows):
        raise ValueError("not an answer")
    return NetworkAnswer(rows=tuple(rows), fetched_at=fetched_at)


def network_cache(connection: Connection) -> NetworkCache | None:
    """Network configurations read lately; none for the lab, whose network changes on command."""
    if connection.context.conveniences.free_reads:
        return None
    name = f"network-{connection.context.account_id or 'default'}.json"
    folder = connection.settings.state_folder
    return NetworkCache(folder / name, connection.clock, folder / JOURNAL)
