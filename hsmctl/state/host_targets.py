"""Remembers which HSMs and clusters each client host was configured for when it was last read.

A host's *targets* are the addresses and cluster ids in its Client SDK configurations. With them,
`net/expected_clients.py` can tell which hosts use a cluster without contacting each host again.

Targets are stored in the history under the name of the context. They are not shared with a team (`is_private`), because
each operator's settings can name the hosts differently.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import TYPE_CHECKING

from hsmctl.state.recall import recall_if_readable
from hsmctl.state.remember import remember
from hsmctl.state.rules.notes import HOST_TARGETS, HOSTS_OF
from hsmctl.state.rules.observation import Memory

if TYPE_CHECKING:
    from hsmctl.state.io.history_file import History


def remember_targets(history: History, context: str, now: datetime, host: str, targets: Iterable[str]) -> None:
    """Store the targets of a host, replacing its earlier ones. `targets` must come from all its configurations."""
    observation = HOST_TARGETS.observation({host: tuple(sorted(targets))}, now, is_private=True)
    remember(history, HOSTS_OF + context, Memory(), [observation])


def recall_targets(history: History, context: str, now: datetime) -> dict[str, frozenset[str]]:
    """Return the targets by host name; empty if the history cannot be read.

    A host whose targets are unknown is expected to reach every cluster.
    """
    observations = recall_if_readable(history, HOSTS_OF + context, now).observations
    return {
        host: frozenset(targets)
        for targets_by_host, _ in HOST_TARGETS.readable(observations)
        for host, targets in targets_by_host.items()
    }
