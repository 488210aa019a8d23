"""Turns the changes of a client's VPN, Direct Connect or peering into events.

No log that hsmctl reads records them, so `ContextSession` passes every new status to `WatchedLinks`. An event has the
time at which the change was seen, and lasts until the UI ends.
"""

from collections.abc import Sequence
from datetime import datetime

from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.links import Link, LinkKind, LinkState
from hsmctl.status.rules.status import ClusterStatus
from hsmctl.status.rules.timeline import EventSource, Importance, TimelineEvent

_KIND_WORDS = {
    LinkKind.VPC_PEERING: "VPC peering",
    LinkKind.TRANSIT_PEERING: "transit gateway peering",
    LinkKind.VPN_TUNNEL: "VPN tunnel",
    LinkKind.DIRECT_CONNECT: "Direct Connect",
    LinkKind.CLIENT_VPN: "Client VPN",
}


class WatchedLinks:
    """Remembers whether each link was last seen up or down. A reading that cannot tell changes nothing."""

    def __init__(self) -> None:
        self.events: dict[str, tuple[TimelineEvent, ...]] = {}
        """By cluster id, oldest first."""
        self._states: dict[tuple[str, str, int], LinkState] = {}
        """By cluster id, name of the link and IP version."""

    def watch(self, status: ClusterStatus, now: datetime) -> None:
        """Add an event for each link whose state differs from the last one seen."""
        if status.facts is None or not isinstance(status.facts.reach, Ok):
            return
        cluster_id = status.cluster.cluster_id
        seen_states = {}
        changes: dict[tuple[str, LinkState], dict[str, Link]] = {}
        for client, links in status.facts.reach.value.link_states.items():
            for link in links:
                if link.state is LinkState.UNKNOWN:
                    continue
                identity = cluster_id, link.name, link.family
                seen_states[identity] = link.state
                if self._states.get(identity, link.state) is not link.state:
                    changes.setdefault((link.name, link.state), {})[client] = link
        self._states.update(seen_states)
        for link_by_client in changes.values():
            event = _link_event(next(iter(link_by_client.values())), list(link_by_client), now)
            self.events[cluster_id] = (*self.events.get(cluster_id, ()), event)


def _link_event(link: Link, clients: Sequence[str], now: datetime) -> TimelineEvent:
    is_down = link.state is LinkState.DOWN
    outcome = "went down" if is_down else "came back"
    name = f"{_KIND_WORDS[link.kind]} {link.tunnel}".rstrip()
    return TimelineEvent(
        at=now,
        source=EventSource.JOURNAL,
        what=f"link-{link.state}",
        says=f"{outcome}: {name} of {list_names(clients)}",
        who="",
        on=(link.id,),
        weight=Importance.ALARM if is_down else Importance.CHANGE,
    )
