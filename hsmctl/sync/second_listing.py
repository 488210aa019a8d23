"""Lists keys that differ a second time: a listing also catches keys that are just being made, changed or deleted."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_PAUSE_SECONDS = 3.0
_MOST_SINGLE_KEYS = 20
"""If more keys differ, all keys are listed again."""
_COPY_SECONDS = 40.0
"""The longest wait for keys that may be new. It also delays the report of a lost key."""


@dataclass(frozen=True, slots=True)
class CopyWait:
    """Tells a listing to wait for keys of which only time can show whether they are new or lost."""

    is_needed_for: Callable[[ReportedKey], bool]
    deadline: float | None
    """The monotonic time at which the listing must have ended."""

    def ends_at(self, now: float) -> float:
        """Return the end of a wait that begins now; half of the remaining time is left to the rest of the check."""
        if self.deadline is None:
            return now + _COPY_SECONDS
        return min(now + _COPY_SECONDS, (now + self.deadline) / 2)


def listed_again(
    session: CliSession,
    keys: Sequence[ReportedKey],
    total: int | None,
    connection: Connection,
    wait: CopyWait | None = None,
) -> tuple[Sequence[ReportedKey], int | None]:
    """Return the listing and its total, with the keys that differ as they are after a pause, and without deleted ones.

    If a later listing fails, the one before it stands.
    """
    if (total or 0) > len(keys):  # keys that came or went have shifted the pages
        with suppress(HsmctlError):
            keys, total = session.keys()
    clock = connection.clock
    wait_ends_at = wait.ends_at(clock.monotonic()) if wait else 0.0
    remaining = keys
    references = {key.reference for key in keys if _differs(key)}
    pause = min(_PAUSE_SECONDS, connection.poll_interval)
    while references:
        clock.sleep(pause)
        began = clock.monotonic()
        try:
            remaining = _with_current_keys(session, remaining, references)
        except HsmctlError as error:
            _logger.info("keys were not listed again: %s", error)
            break
        pause = _PAUSE_SECONDS
        round_seconds = pause + clock.monotonic() - began
        if wait is None or clock.monotonic() + round_seconds > wait_ends_at:
            break
        references = {key.reference for key in remaining if key.coverage == INCONSISTENT and wait.is_needed_for(key)}
    if total is None:
        return remaining, None
    return remaining, total - (len(keys) - len(remaining))


def _with_current_keys(session: CliSession, keys: Sequence[ReportedKey], references: set[str]) -> list[ReportedKey]:
    """Return the keys, with those of these references as they are now."""
    later_keys = {key.reference: key for key in _listed(session, sorted(references))}
    remaining = []
    for key in keys:
        if key.reference not in references:
            remaining.append(key)
        elif key.reference in later_keys:
            remaining.append(later_keys[key.reference])
    return remaining


def _listed(session: CliSession, references: Sequence[str]) -> Sequence[ReportedKey]:
    """Return the keys with these references, and perhaps others."""
    if len(references) <= _MOST_SINGLE_KEYS:
        keys = [key for reference in references for key in session.keys({"key-reference": reference})[0]]
        if len(keys) == len(references):
            return keys
    # A filter may not find a key that an HSM lacks, so only the whole listing shows that a key is gone.
    all_keys, _ = session.keys()
    return all_keys


def _differs(key: ReportedKey) -> bool:
    return bool(key.differing) or INCONSISTENT in (key.coverage, *key.owners.values(), *key.shared.values())
