"""Collects the facts for `cluster what-if`: a cluster's keys, backups, clients and KMS key stores.

Everything is read in parallel under one time limit. `rules/what_if.py` then works out from the `LossFacts` what the
loss of an HSM, a zone or the region would mean.
"""

from collections.abc import Mapping, Sequence

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, is_asking
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.safety_checks import SafetyChecks
from hsmctl.connection import Service
from hsmctl.net.collect import NetCollector
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.endpoint import Client, parse_client_source
from hsmctl.net.rules.finding import NetVerdict, PairResult
from hsmctl.net.rules.locate import Located, locate_client, locate_hsm
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.recovery.rules.client_loss import ClientFacts, ClientPlace
from hsmctl.recovery.rules.what_if import KeyFacts, LossFacts
from hsmctl.recovery.timed_reads import TimedReads
from hsmctl.sync.checking.check_sources import is_only_counted
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.replicas.replica_check import ReplicaChecks
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.token.rules.replica import inventories_of

_KEY_TIME_SHARE = 0.9
"""The share of the time limit for reading keys. It is below 1, so that a partial result still arrives in time."""


class WhatIfs(Service):
    """Collects the facts for `cluster what-if`. It changes nothing and uses no key."""

    def facts(self, cluster: Cluster, seconds: float, *, via: str | None = None) -> LossFacts:
        """Read all facts in parallel; a read that fails or times out is kept as an error.

        Each `reads.start` begins a read in the background, and returns a function that waits for its outcome, `Ok` or
        `Failed`.

        Args:
            via: How to learn which HSMs have which keys. `control` uses only AWS's key counts. `login` demands that a
                crypto user lists the keys, and counts are then not accepted instead. None demands that too,
                unless the setting `count_only` accepts counts.
        """
        if via != "control":
            self.use(KeyListings).ask_passwords(cluster.cluster_id)
        reads = TimedReads(self.clock, seconds)
        wait_for_keys = reads.start("the keys", lambda: self._read_keys(cluster, _KEY_TIME_SHARE * seconds, via))
        wait_for_unhealthy = reads.start("CloudWatch", lambda: self._read_unhealthy_hsms(cluster))
        wait_for_backups = reads.start("CloudHSM", lambda: self.use(Backups).usable_backups(cluster.cluster_id))
        wait_for_stores = reads.start("KMS", self.connection.key_stores.all)
        clients = self._read_clients(cluster, reads)
        return LossFacts(
            cluster=cluster,
            unhealthy=wait_for_unhealthy(),
            keys=wait_for_keys(),
            backups=wait_for_backups(),
            key_stores=wait_for_stores(),
            clients=clients,
            needs_key_list=via == "login" or (via is None and not is_only_counted(self.connection.context_of(cluster))),
        )

    def _read_unhealthy_hsms(self, cluster: Cluster) -> frozenset[str]:
        unhealthy = self.use(SafetyChecks).unhealthy(cluster)
        if isinstance(unhealthy, Failed):
            raise unhealthy.error
        return unhealthy.value & {hsm.hsm_id for hsm in cluster.active_hsms}

    def _read_clients(self, cluster: Cluster, reads: TimedReads) -> tuple[ClientFacts, ...]:
        """Read each client's configuration from its host, and its position in the network from AWS.

        A client may have only one of the two. The configuration needs a host on which hsmctl can run commands. The
        position needs a `source`, the client's instance, interface or address in AWS, and an active HSM to which a path
        can be analyzed. HSMs that are being created or deleted are left out of that analysis. If it fails, every client
        with a source gets its error.
        """
        entries = self.use(ExpectedClients).entries(cluster)
        sources = {entry.name: parse_client_source(entry.source, entry.name) for entry in entries if entry.source}
        hosts = self.connection.host_names(cluster, self.connection.clients.names())
        wait_for_states = reads.start_each(hosts, self.connection.clients.inspect)
        places: dict[str, Outcome[ClientPlace]] = {}
        if sources and cluster.active_hsms:
            network = reads.start("the network", lambda: self._locate_clients(without_absent_hsms(cluster), sources))()
            places = {name: network if isinstance(network, Failed) else Ok(network.value[name]) for name in sources}
        states = wait_for_states()
        return tuple(ClientFacts(name, states.get(name), places.get(name)) for name in {**states, **sources})

    def _locate_clients(self, cluster: Cluster, clients: Mapping[str, Client]) -> dict[str, ClientPlace]:
        """Find each client's zone and the HSMs that it cannot reach, with the analysis of `net explain`.

        The network is read into a `snapshot`, and `pairs` has a verdict for the path from each client to each HSM.
        `families` are IP versions; a client that is named by an AWS id has none, and is taken to use IPv4.
        """
        families = dict.fromkeys(family for client in clients.values() for family in client.families or (4,))
        endpoints = Endpoints(cluster=cluster, clients=tuple(clients.values()), families=tuple(families))
        inquiry = load(self.use(NetCollector).collect(endpoints).document)
        pairs = explain(inquiry).pairs
        snapshot = inquiry.snapshot
        zones = {zone: hsm.zone for hsm in cluster.hsms if (zone := _zone_id(locate_hsm(snapshot, hsm, 4)))}
        return {name: _locate_one_client(client, snapshot, zones, pairs) for name, client in clients.items()}

    def _read_keys(self, cluster: Cluster, seconds: float, via: str | None) -> KeyFacts:
        """Read which HSMs have which keys.

        In the lab each HSM can be opened as a token (`hsms_are_tokens`). Without `via`, the key list of each HSM is
        then returned, provided that the user can log in and sees as many keys as each HSM reports in `total`.

        Otherwise the result is the evidence of a sync check. It has AWS's key counts (the level CONTROL) and, unless
        `via` is `control`, a client host's listing if the context has a host, a crypto user or a place for passwords.
        """
        connection = self.connection
        deadline = self.clock.monotonic() + seconds
        context = connection.context_of(cluster)
        may_log_in = is_asking(Asking.CHECK) or connection.logins.has_password(cluster)
        if via is None and context.conveniences.hsms_are_tokens and may_log_in:
            readings = tuple(self.use(ReplicaChecks).readings(connection.replicas.of_cluster(cluster), seconds=seconds))
            inventories = inventories_of(readings)
            if all((inventory.total or 0) <= len(inventory.keys) for inventory in inventories):
                return readings
        levels = {EvidenceLevel.CONTROL}
        may_list = connection.host_names(cluster) or connection.logins.named_users(cluster.cluster_id)
        if via != "control" and (may_list or context.passwords):
            levels = set(EvidenceLevel)
        return self.use(EvidenceChecks).check(cluster, frozenset(levels), None, deadline).evidence


def _locate_one_client(
    client: Client, snapshot: Snapshot, zones: Mapping[str, str], pairs: Sequence[PairResult]
) -> ClientPlace:
    """Return one client's zone, and the HSMs to which its path is blocked or unknown.

    Args:
        zones: The name of each zone by its id, which is the same in every account.
    """
    client_pairs = [pair for pair in pairs if pair.client == client.name]
    return ClientPlace(
        zone=zones.get(_zone_id(locate_client(snapshot, client, next(iter(client.families), 4), None)), ""),
        blocked=frozenset(pair.hsm for pair in client_pairs if pair.verdict is NetVerdict.BLOCKED),
        unknown=frozenset(pair.hsm for pair in client_pairs if pair.verdict is NetVerdict.UNKNOWN),
    )


def _zone_id(location: Located) -> str:
    return location.endpoint.subnet.zone if location.endpoint and location.endpoint.subnet else ""
