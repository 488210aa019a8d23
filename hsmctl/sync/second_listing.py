"""Lists keys that differ a second time: a listing also catches keys that are just being made, changed or deleted."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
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


def listed_again(
    session: CliSession, keys: Sequence[ReportedKey], total: int | None, connection: Connection
) -> tuple[Sequence[ReportedKey], int | None]:
    """The listing and its total, with the keys that differ as they are after a pause; deleted ones are left out.

    If the second listing fails, the first one stands.
    """
    if (total or 0) > len(keys):  # keys that came or went have shifted the pages
        with suppress(HsmctlError):
            keys, total = session.keys()
    references = {key.reference for key in keys if _differs(key)}
    if not references:
        return keys, total
    connection.clock.sleep(min(_PAUSE_SECONDS, connection.poll_interval))
    try:
        later_keys = {key.reference: key for key in _listed(session, sorted(references))}
    except HsmctlError as error:
        _logger.info("keys were not listed again: %s", error)
        return keys, total
    remaining = []
    for key in keys:
        if key.reference not in references:
            remaining.append(key)
        elif key.reference in later_keys:
            remaining.append(later_keys[key.reference])
    if total is None:
        return remaining, None
    return remaining, total - (len(keys) - len(remaining))


def _listed(session: CliSession, references: Sequence[str]) -> Sequence[ReportedKey]:
    """The keys with these references, and perhaps others."""
    if len(references) <= _MOST_SINGLE_KEYS:
        keys = [key for reference in references for key in session.keys({"key-reference": reference})[0]]
        if len(keys) == len(references):
            return keys
    # A filter may not find a key that an HSM lacks, so only the whole listing shows that a key is gone.
    all_keys, _ = session.keys()
    return all_keys


def _differs(key: ReportedKey) -> bool:
    return bool(key.differing) or INCONSISTENT in (key.coverage, *key.owners.values(), *key.shared.values())
