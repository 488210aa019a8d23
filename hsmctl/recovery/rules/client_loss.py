"""Whether a client can still use a cluster after some of its HSMs are lost (user guide, manage-key-sync).

A new process needs one configured address that answers, and learns the other HSMs from it. With the key availability
check it needs two HSMs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.settings.hints import HOST, INSTANCE, set_client
from hsmctl.base.text_format import counted
from hsmctl.host.rules.client_check import ClientState, ConfiguredCluster
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, RecoveryFinding, unread


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPlace:
    """Where a client is in the network."""

    zone: str = ""
    """Empty if it is in none of the zones of the cluster's HSMs."""
    blocked: frozenset[str] = frozenset()
    """The HSMs that it cannot reach."""
    unknown: frozenset[str] = frozenset()
    """The HSMs to which its path could not be read."""


@dataclass(frozen=True, slots=True)
class ClientFacts:
    """One client of the context."""

    name: str
    state: Outcome[ClientState] | None
    """None if the context has no SSH host for it."""
    place: Outcome[ClientPlace] | None
    """None if the context has no source for it."""


def entries_for(state: ClientState, cluster: Cluster) -> dict[str, ConfiguredCluster]:
    """How each component that uses the cluster is configured for it."""
    found = {each.name: each.configuration.of(cluster.cluster_id) for each in state.components if each.configuration}
    return {name: each for name, each in found.items() if each and (each.cluster_id or knows(each, cluster.hsms))}


def knows(entry: ConfiguredCluster, hsms: Iterable[Hsm]) -> bool:
    """Whether the configuration has the address of one of these HSMs."""
    return any(address in entry.addresses for hsm in hsms for address in (hsm.address, hsm.address6))


def client_after(client: ClientFacts, cluster: Cluster, zone: str, left: Sequence[Hsm]) -> Iterator[RecoveryFinding]:
    """What the loss means for a client; nothing if it is configured for other clusters. `zone` is the lost one."""
    topic = f"client {client.name}"
    place = client.place.value if isinstance(client.place, Ok) else ClientPlace()
    entries = entries_for(client.state.value, cluster) if isinstance(client.state, Ok) else {}
    gap = _gap(topic, client)
    if isinstance(client.state, Ok) and not entries and not any(each.problem for each in client.state.value.components):
        return
    reached = [hsm for hsm in left if hsm.hsm_id not in place.blocked]
    sure = [hsm for hsm in reached if hsm.hsm_id not in place.unknown]
    if zone and place.zone == zone:
        yield RecoveryFinding(
            topic, WARN, f"runs in {zone} and fails with it", "also run the application in a second AZ"
        )
    elif stopped := _stopped(client.name, entries, reached):
        yield RecoveryFinding(topic, BAD, *stopped)
    elif gap:
        yield gap
    elif _stopped(client.name, entries, sure):
        yield RecoveryFinding(
            topic,
            UNKNOWN,
            "its network paths to the other HSMs are unknown",
            Command("net explain", cluster=SAME_CLUSTER),
        )
    else:
        says = f"configured to continue with {counted(len(sure), 'HSM')}"
        if not client.place:
            says += "; to check its AZ and network too: " + set_client(client.name, source=INSTANCE)
        yield RecoveryFinding(topic, OK, says)


def _stopped(name: str, entries: dict[str, ConfiguredCluster], reached: Sequence[Hsm]) -> tuple[str, str] | None:
    """Why the client stops working, and the fix."""
    if not reached:
        return "the network blocks it from all remaining HSMs", Command("net explain", cluster=SAME_CLUSTER)
    if blind := [component for component, entry in entries.items() if not knows(entry, reached)]:
        says = f"new processes cannot connect: no address of a remaining HSM in {', '.join(blind)}"
        return says, Command("client configure", name, cluster=SAME_CLUSTER)
    if len(reached) < 2 and any(entry.availability_check for entry in entries.values()):
        return "new processes cannot use keys: the key availability check needs two HSMs", Command(
            "hsm add", cluster=SAME_CLUSTER
        )
    return None


def _gap(topic: str, client: ClientFacts) -> RecoveryFinding | None:
    """What could not be read of the client."""
    if client.state is None:
        return RecoveryFinding(
            topic,
            UNKNOWN,
            "could not read its configuration",
            "give its SSH host: " + set_client(client.name, host=HOST),
        )
    if isinstance(client.state, Failed):
        return unread(topic, client.state)
    for component in (each for each in client.state.value.components if each.problem):
        return RecoveryFinding(
            topic, UNKNOWN, f"{component.path}: {component.problem}", Command("client check", cluster=SAME_CLUSTER)
        )
    if isinstance(client.place, Failed):
        return unread(topic, client.place)
    return None
