"""Stores what a command has seen of a cluster's keys, users and clients."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.state.known_problems import keep, recall
from hsmctl.state.rules.past_check import KnownProblem
from hsmctl.sync.rules.known_problems import Seen, to_store

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History


def remember(history: History, cluster_id: str, seen: Seen, now: datetime, notes: Sequence[KnownProblem] = ()) -> None:
    """Store the problems and notes, and forget the problems of subjects that are fine."""
    stored = recall(history, cluster_id) if seen else ()
    keep(history, cluster_id, tuple(seen), [*to_store(seen, stored, now), *notes])
