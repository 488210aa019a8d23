"""Reads what depends on the HSMs of a cluster: keys, clients and KMS key stores."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service, is_stored
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import Client, named_client
from hsmctl.net.rules.finding import NetVerdict, PairResult
from hsmctl.net.rules.locate import Located, locate_client, locate_hsm
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.recovery.rules.client_loss import ClientFacts, ClientPlace
from hsmctl.recovery.rules.what_if import KeyFacts, LossFacts
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.sync.evidence_check import EvidenceChecks
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.replica_check import ReplicaChecks
from hsmctl.sync.rules.evidence.cluster_evidence import EvidenceLevel
from hsmctl.token.rules.replica import inventories_of

_KEY_PART = 0.9
"""The part of the time limit for the keys, so that what was read of them still arrives."""


class WhatIfs(Service):
    """Collects the facts of a what-if. It changes nothing and uses no key."""

    def facts(self, cluster: Cluster, seconds: float, *, via: str | None = None, may_prompt: bool = False) -> LossFacts:
        """Read everything at the same time; what fails or is late is kept as such.

        `via` is the evidence about keys: `control` for counts alone, `login` for a listing that counts cannot replace.
        """
        if may_prompt and via != "control":
            self.use(KeyListings).ask_passwords(cluster.cluster_id)
        reads = TimedReads(self.clock, seconds)
        keys = reads.start("the keys", lambda: self._keys(cluster, _KEY_PART * seconds, via, may_prompt=may_prompt))
        unhealthy = reads.start("CloudWatch", lambda: self._unhealthy(cluster))
        backups = reads.start("CloudHSM", lambda: self.use(Backups).usable(cluster.cluster_id))
        stores = reads.start("KMS", self.connection.key_stores.all)
        clients = self._clients(cluster, reads)
        return LossFacts(
            cluster=cluster,
            unhealthy=unhealthy(),
            keys=keys(),
            backups=backups(),
            key_stores=stores(),
            clients=clients,
            needs_key_list=via == "login",
        )

    def _unhealthy(self, cluster: Cluster) -> frozenset[str]:
        unhealthy = self.use(SafetyChecks).unhealthy(cluster)
        if isinstance(unhealthy, Failed):
            raise unhealthy.error
        return unhealthy.value & {hsm.hsm_id for hsm in cluster.active_hsms}

    def _clients(self, cluster: Cluster, reads: TimedReads) -> tuple[ClientFacts, ...]:
        entries = self.use(ExpectedClients).entries(cluster)
        sources = {entry.name: named_client(entry.source, entry.name) for entry in entries if entry.source}
        hosts = self.connection.host_names(cluster, self.connection.clients.names())
        looking = reads.start_each(hosts, self.connection.clients.look)
        places: dict[str, Outcome[ClientPlace]] = {}
        if sources and cluster.active_hsms:
            found = reads.start("the network", lambda: self._places(without_absent_hsms(cluster), sources))()
            places = {name: found if isinstance(found, Failed) else Ok(found.value[name]) for name in sources}
        states = looking()
        return tuple(ClientFacts(name, states.get(name), places.get(name)) for name in {**states, **sources})

    def _places(self, cluster: Cluster, clients: Mapping[str, Client]) -> dict[str, ClientPlace]:
        families = dict.fromkeys(family for client in clients.values() for family in client.families or (4,))
        ends = Endpoints(cluster=cluster, clients=tuple(clients.values()), families=tuple(families))
        inquiry = load(self.use(NetCollector).collect(ends).document)
        pairs = explain(inquiry).pairs
        snapshot = inquiry.snapshot
        zones = {zone: hsm.zone for hsm in cluster.hsms if (zone := _zone_id(locate_hsm(snapshot, hsm, 4)))}
        return {name: _place(client, snapshot, zones, pairs) for name, client in clients.items()}

    def _keys(self, cluster: Cluster, seconds: float, via: str | None, *, may_prompt: bool) -> KeyFacts:
        """Where keys are: on each HSM of the lab if one user sees all of them, else as a client host reports."""
        connection = self.connection
        deadline = self.clock.monotonic() + seconds
        context = connection.context_of(cluster)
        if via is None and context.conveniences.hsms_are_tokens and (may_prompt or is_stored(context.password)):
            readings = tuple(self.use(ReplicaChecks).readings(connection.replicas(cluster), seconds=seconds))
            inventories = inventories_of(readings)
            if all((inventory.total or 0) <= len(inventory.keys) for inventory in inventories):
                return readings
        levels = {EvidenceLevel.CONTROL}
        if via != "control" and (connection.named_crypto_users(cluster.cluster_id) or context.passwords):
            levels = set(EvidenceLevel)
        return (
            self.use(EvidenceChecks).check(cluster, frozenset(levels), None, deadline, may_prompt=may_prompt).evidence
        )


def _place(client: Client, snapshot: Snapshot, zones: Mapping[str, str], pairs: Sequence[PairResult]) -> ClientPlace:
    """`zones` are the names of zones by their ids, which are the same in every account."""
    own = [pair for pair in pairs if pair.client == client.name]
    return ClientPlace(
        zone=zones.get(_zone_id(locate_client(snapshot, client, next(iter(client.families), 4), None)), ""),
        blocked=frozenset(pair.hsm for pair in own if pair.verdict is NetVerdict.BLOCKED),
        unknown=frozenset(pair.hsm for pair in own if pair.verdict is NetVerdict.UNKNOWN),
    )


def _zone_id(found: Located) -> str:
    return found.endpoint.subnet.zone if found.endpoint and found.endpoint.subnet else ""
