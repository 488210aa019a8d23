"""Decides whether a client could still use a cluster after some of its HSMs are lost.

`cluster what-if` calls `judge_client` for each client, with its configuration and network paths, and prints the
finding. A new process needs one configured address that responds, and learns the other HSMs from it. With the key
availability check it needs two HSMs (CloudHSM user guide, page manage-key-sync).
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.settings.hints import HOST, INSTANCE, set_client
from hsmctl.base.text_format import pluralize
from hsmctl.host.rules.client_check import ClientState, ConfiguredCluster
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, RecoveryFinding, unread


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPlace:
    """A client's Availability Zone, and the HSMs that the network may keep it from reaching."""

    zone: str = ""
    """The client's zone; empty if it is in none of the zones of the cluster's HSMs."""
    blocked: frozenset[str] = frozenset()
    """The HSMs that it cannot reach."""
    unknown: frozenset[str] = frozenset()
    """The HSMs to which its path could not be read."""


@dataclass(frozen=True, slots=True)
class ClientFacts:
    """What was read about one client host of the settings. An `Outcome` is `Ok` with a value, or `Failed`."""

    name: str
    state: Outcome[ClientState] | None
    """The configuration of its CloudHSM client; None if the context has no SSH host for it."""
    place: Outcome[ClientPlace] | None
    """Its position in the network; None if the context has no `source`, such as an instance id, for it."""


def entries_for(state: ClientState, cluster: Cluster) -> dict[str, ConfiguredCluster]:
    """Return the cluster's entry in the configuration of each Client SDK component that uses it, by component.

    `entry_for` also returns a file's only entry if that has no cluster id. Such an entry could be for any cluster, so
    it counts only if it has the address of one of this cluster's HSMs.
    """
    entries = {
        component.name: component.configuration.entry_for(cluster.cluster_id)
        for component in state.components
        if component.configuration
    }
    return {
        name: entry
        for name, entry in entries.items()
        if entry and (entry.cluster_id or has_address_of(entry, cluster.hsms))
    }


def has_address_of(entry: ConfiguredCluster, hsms: Iterable[Hsm]) -> bool:
    """Return whether the configuration has the address of one of these HSMs."""
    return any(address in entry.addresses for hsm in hsms for address in (hsm.address, hsm.address6))


def judge_client(
    client: ClientFacts, cluster: Cluster, lost_zone: str, remaining_hsms: Sequence[Hsm]
) -> Iterator[RecoveryFinding]:
    """Yield a finding on what the loss means for a client; none if it is configured only for other clusters.

    The first case that applies decides. A client in the lost zone gets a warning. One that would stop even if every
    unknown network path worked is bad. The result is unknown if something about the client could not be read, or if it
    depends on an unknown path. Otherwise it is OK.

    Args:
        lost_zone: The zone that is lost; empty if a single HSM is.
    """
    topic = f"client {client.name}"
    position = client.place.value if isinstance(client.place, Ok) else ClientPlace()
    entries = entries_for(client.state.value, cluster) if isinstance(client.state, Ok) else {}
    unread_finding = _unread_finding(topic, client)
    # No component uses this cluster, and none has an unreadable configuration (`problem`) that might.
    if (
        isinstance(client.state, Ok)
        and not entries
        and not any(component.problem for component in client.state.value.components)
    ):
        return
    not_blocked = [hsm for hsm in remaining_hsms if hsm.hsm_id not in position.blocked]
    reachable = [hsm for hsm in not_blocked if hsm.hsm_id not in position.unknown]
    if lost_zone and position.zone == lost_zone:
        yield RecoveryFinding(
            topic, WARN, f"runs in {lost_zone} and fails with it", "also run the application in a second AZ"
        )
    elif stop_reason := _stop_reason(client.name, entries, not_blocked):
        yield RecoveryFinding(topic, BAD, *stop_reason)
    elif unread_finding:
        yield unread_finding
    elif _stop_reason(client.name, entries, reachable):
        yield RecoveryFinding(
            topic,
            UNKNOWN,
            "its network paths to the other HSMs are unknown",
            Command("net explain", cluster=SAME_CLUSTER),
        )
    else:
        message = f"configured to continue with {pluralize(len(reachable), 'HSM')}"
        if not client.place:
            message += "; to check its AZ and network too: " + set_client(client.name, source=INSTANCE)
        yield RecoveryFinding(topic, OK, message)


def _stop_reason(
    client_name: str, entries: dict[str, ConfiguredCluster], reachable: Sequence[Hsm]
) -> tuple[str, str] | None:
    """Return why the client stops working with only these HSMs, and the fix; None if it keeps working."""
    if not reachable:
        return "the network blocks it from all remaining HSMs", Command("net explain", cluster=SAME_CLUSTER)
    if stranded := [component for component, entry in entries.items() if not has_address_of(entry, reachable)]:
        says = f"new processes cannot connect: no address of a remaining HSM in {', '.join(stranded)}"
        return says, Command("client configure", client_name, cluster=SAME_CLUSTER)
    if len(reachable) < 2 and any(entry.availability_check for entry in entries.values()):
        return "new processes cannot use keys: the key availability check needs two HSMs", Command(
            "hsm add", cluster=SAME_CLUSTER
        )
    return None


def _unread_finding(topic: str, client: ClientFacts) -> RecoveryFinding | None:
    """Return a finding about what could not be read of the client; None if everything was read."""
    if client.state is None:
        return RecoveryFinding(
            topic,
            UNKNOWN,
            "could not read its configuration",
            "give its SSH host: " + set_client(client.name, host=HOST),
        )
    if isinstance(client.state, Failed):
        return unread(topic, client.state)
    for component in (candidate for candidate in client.state.value.components if candidate.problem):
        return RecoveryFinding(
            topic, UNKNOWN, f"{component.path}: {component.problem}", Command("client check", cluster=SAME_CLUSTER)
        )
    if isinstance(client.place, Failed):
        return unread(topic, client.place)
    return None
