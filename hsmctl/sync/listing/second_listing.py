"""Lists inconsistent keys again after a pause, so that a passing difference is not reported.

cloudhsm-cli reports a key as `inconsistent` if the HSMs disagree about it. That is also true for a moment while a key
is being created, changed or deleted. So `key_listing.py` passes each user's first listing through
`refresh_differing_keys`. On a busy cluster, a `CopyWait` extends the pause for keys that may be new.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING

from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT

if TYPE_CHECKING:
    from hsmctl.host.io.cli_session import CliSession

_logger = logging.getLogger(__name__)
_PAUSE_SECONDS = 3.0
_MOST_SINGLE_KEYS = 20
"""Up to this many keys are queried one by one; if more differ, all keys are listed again."""
_DELETE_KEY = "delete-key"
"""The step, as the journal names it."""
_COPY_SECONDS = 40.0
"""The longest wait for keys that may be new. It also delays the report of a lost key."""


@dataclass(frozen=True, slots=True)
class CopyWait:
    """Tells a listing to keep polling keys of unknown age: a new key soon reaches every HSM, a lost one does not."""

    is_needed_for: Callable[[ReportedKey], bool]
    """Returns whether to wait for this key."""
    deadline: float | None
    """The monotonic time at which the listing must have ended."""

    def ends_at(self, now: float) -> float:
        """Return the end of a wait that begins now; half of the remaining time is left to the rest of the check."""
        if self.deadline is None:
            return now + _COPY_SECONDS
        return min(now + _COPY_SECONDS, (now + self.deadline) / 2)


def has_just_deleted_key(connection: Connection, cluster_id: str) -> bool:
    """Return whether the journal shows that a key of the cluster was deleted in the last minute."""
    try:
        operations = connection.operations.current()
    except HsmctlError as error:
        _logger.info("the journal was not read: %s", error)
        return False
    since = connection.clock.now() - timedelta(minutes=1)
    return any(
        record.step.action == _DELETE_KEY and record.changed
        for operation in operations
        if operation.target == cluster_id and operation.updated_at and operation.updated_at >= since
        for record in operation.steps
    )


def refresh_differing_keys(
    session: CliSession,
    keys: Sequence[ReportedKey],
    total: int | None,
    connection: Connection,
    wait: CopyWait | None = None,
) -> tuple[Sequence[ReportedKey], int | None]:
    """Return the listing with its inconsistent keys read again after a pause, and the corrected total.

    If the first listing may lack keys, it is first repeated in full.

    Then every key that differs in any way is read again, after a pause. Without `wait`, that is all. With it, further
    rounds read the keys that some HSM still lacks (their `coverage` is inconsistent) and that `wait` selects. The
    rounds end when no such key is left, or when one more, taking as long as the last, would end after the wait.

    Keys that were deleted meanwhile are dropped, and subtracted from the total. If a later listing fails, the one
    before it is returned.

    Args:
        keys: The first listing.
        total: The number of keys that cloudhsm-cli announced with it; None if it gave none.
        wait: Says which keys to poll further, and for how long.
    """
    if (total or 0) > len(keys):
        with suppress(HsmctlError):
            keys, total = session.keys()
    clock = connection.clock
    wait_ends_at = wait.ends_at(clock.monotonic()) if wait else 0.0
    current_keys = keys
    references = {key.reference for key in keys if _differs(key)}
    pause = min(_PAUSE_SECONDS, connection.poll_interval)
    while references:
        clock.sleep(pause)
        began = clock.monotonic()
        try:
            current_keys = _with_current_keys(session, current_keys, references)
        except HsmctlError as error:
            _logger.info("keys were not listed again: %s", error)
            break
        pause = _PAUSE_SECONDS
        round_seconds = pause + clock.monotonic() - began
        if wait is None or clock.monotonic() + round_seconds > wait_ends_at:
            break
        references = {key.reference for key in current_keys if key.coverage == INCONSISTENT and wait.is_needed_for(key)}
    if total is None:
        return current_keys, None
    return current_keys, total - (len(keys) - len(current_keys))


def _with_current_keys(session: CliSession, keys: Sequence[ReportedKey], references: set[str]) -> list[ReportedKey]:
    """Return the keys with those of these references read again, and without those that are gone."""
    later_keys = {key.reference: key for key in _list_by_reference(session, sorted(references))}
    remaining = []
    for key in keys:
        if key.reference not in references:
            remaining.append(key)
        elif key.reference in later_keys:
            remaining.append(later_keys[key.reference])
    return remaining


def _list_by_reference(session: CliSession, references: Sequence[str]) -> Sequence[ReportedKey]:
    """Return the keys with these references, and perhaps others."""
    if len(references) <= _MOST_SINGLE_KEYS:
        keys = [key for reference in references for key in session.keys({"key-reference": reference})[0]]
        if len(keys) == len(references):
            return keys
    # A filter may not find a key that an HSM lacks, so only the whole listing shows that a key is gone.
    all_keys, total = session.keys()
    if (total or 0) > len(all_keys):
        raise Unreachable("key list", f"it listed {len(all_keys):,} of {total:,} keys")
    return all_keys


def _differs(key: ReportedKey) -> bool:
    """Return whether the HSMs disagree about the key's existence, attributes, owners or sharing."""
    return bool(key.differing) or INCONSISTENT in (key.coverage, *key.owners.values(), *key.shared.values())
