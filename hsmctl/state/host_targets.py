"""Where each client host of a context was last seen to point: the addresses and cluster ids in its configurations.

Names of hosts are this machine's own, so this is not shared with a team.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.observation import Memory, Observation, Scope

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History

HOSTS_OF = "hosts of "
"""With the name of a context, what the history has in the place of a cluster's id."""


def remember_targets(history: History, context: str, now: datetime, host: str, targets: Iterable[str]) -> None:
    """Store what a look at all configurations of a host has seen."""
    look = Observation(at=now, scope=Scope(), details={host: sorted(targets)}, is_private=True)
    remember(history, HOSTS_OF + context, Memory(), [look])


def recall_targets(history: History, context: str, now: datetime) -> dict[str, frozenset[str]]:
    """The targets by host; none if the history cannot be read."""
    looks = recall_if_readable(history, HOSTS_OF + context, now).observations
    return {
        host: frozenset(targets)
        for look in looks
        for host, targets in look.details.items()
        if isinstance(targets, list)
    }
