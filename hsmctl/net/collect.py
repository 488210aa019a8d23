"""Collects a snapshot of the AWS network configuration between clients and a cluster's HSMs.

`net collect` saves the snapshot to a file; the other network checks analyze it directly. It has one section of AWS's
rows for each resource kind. A section that could not be read, or was not requested, is null, and no rule treats null as
empty.

Queries are sent in rounds: `next_queries.py` lists the objects that the responses so far refer to, and each round sends
all its queries at once, grouped by kind. The number of calls depends on the number of paths, not on the number of HSMs.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster, Hsm
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.settings import Context
from hsmctl.base.settings.clients import client_hint
from hsmctl.base.settings.clusters import every_variant
from hsmctl.connection import Service
from hsmctl.host.rules.probe import PORTS
from hsmctl.net.answers import CollectedAnswers, MissingData, SharedAnswers, ask_ahead
from hsmctl.net.endpoints import Endpoints, without_absent_hsms
from hsmctl.net.explain import explain, load
from hsmctl.net.io.aws_network import AwsNetwork
from hsmctl.net.needed_objects import (
    AnswersSoFar,
    NeededObject,
    client_objects,
    fully_listed_groups_and_subnets,
    searched_links,
)
from hsmctl.net.next_queries import needed_objects
from hsmctl.net.other_accounts import drop_incomplete_sections
from hsmctl.net.place_search import PlaceSearch
from hsmctl.net.query_accounts import QueryAccounts
from hsmctl.net.rules.aws_query import NetworkKind
from hsmctl.net.rules.endpoint import Client, parse_client_source
from hsmctl.net.rules.exposure import Registered, allowed_clients
from hsmctl.net.rules.fix_trial import may_harm_others
from hsmctl.net.rules.snapshot import Snapshot, read_snapshot

MAX_CONSISTENT_SPAN = timedelta(seconds=30)
"""Answers further apart than this may describe two states of the network."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Collection:
    """A snapshot, and how it was collected."""

    ends: Endpoints
    """The cluster and the clients that the snapshot was collected for. Its `families` are the IP versions to check, and
    `members` asks for all interfaces of the security groups that the HSMs' groups allow."""
    asked: Hsm
    """The HSM that the snapshot file selects: the one named by `--hsm`, or else the first."""
    port: int
    sections: Mapping[str, object]
    """The content of the snapshot: AWS's rows by resource kind."""
    account: str
    """The id of the account that collected the snapshot."""
    unread: tuple[MissingData, ...]
    """The data that could not be read, or that only another account can see."""
    calls: int
    """Requests sent to EC2 and Direct Connect, every page counted."""
    oldest: datetime
    """The time of the earliest response."""
    newest: datetime
    listed: tuple[str, ...] = ()
    """The security groups and subnets of which all interfaces were read, and the links that were searched for."""
    other_clients: tuple[Client, ...] | None = ()
    """The further registered clients whose paths were read to try a fix; None if that failed."""
    doubts: Mapping[str, str] = field(default_factory=dict)
    """For each client behind a summary route, a sentence about a place that could not be searched for it."""

    @property
    def holes(self) -> tuple[MissingData, ...]:
        """The unread data that makes the snapshot incomplete. A role need not be allowed to list Client VPN."""
        return tuple(hole for hole in self.unread if not (hole.denied and hole.kind is NetworkKind.CLIENT_VPNS))

    @property
    def consistent(self) -> bool:
        """Return whether all of it was read within half a minute."""
        return self.newest - self.oldest <= MAX_CONSISTENT_SPAN

    @property
    def snapshot(self) -> Snapshot:
        """Return the parsed snapshot."""
        return read_snapshot({**self.sections, "_collection": self._provenance()})

    @property
    def document(self) -> dict[str, object]:
        """Return the document that `net.explain` reads, ready for JSON; `_collection` says how it was collected."""
        cluster = self.ends.cluster
        clients = [_client_row(client, self.ends.families) for client in self.ends.clients]
        document: dict[str, object] = {
            "cluster": {
                "ClusterId": cluster.cluster_id,
                "SecurityGroup": cluster.security_group,
                "SubnetIds": sorted(cluster.subnets.values()),
            },
            "client": clients[0],
        }
        if len(clients) > 1:
            document["clients"] = clients
        if self.other_clients is None:
            document["other_clients_unread"] = True
        elif self.other_clients:
            document["other_clients"] = [_client_row(client, (4,)) for client in self.other_clients]
        return document | {
            "hsm": _hsm_row(self.asked),
            "hsms": [_hsm_row(hsm) for hsm in self.ends.hsms],
            "port": self.port,
            "platform": self.ends.clients[0].platform or None,
            "snapshot": {**self.sections, "_collection": self._provenance()},
        }

    def _provenance(self) -> dict[str, object]:
        """Return the `_collection` section, which records where, when and how completely AWS was read."""
        return {
            "region": self.ends.region,
            "account": self.account,
            "oldest": self.oldest.isoformat(),
            "newest": self.newest.isoformat(),
            "consistency": "consistent" if self.consistent else "mixed",
            "calls": self.calls,
            "members": self.ends.members,
            "listed": list(self.listed),
            "unreadable": [asdict(hole) for hole in self.unread],
        }


class NetCollector(Service):
    """Collects network snapshots from AWS.

    It reads the context's account, and each other account that a path leads to if the context gives access to it.
    """

    def read_ahead(self) -> None:
        """Start to read the network interfaces of all registered clients in the background.

        Unlike the other queries, these do not have to wait for the description of the cluster.
        """
        # The cluster is not known yet, so the clients in the settings of every cluster are read.
        for variant in every_variant(self.context):
            with suppress(UsageError):  # `collect` reports a wrong source
                if clients := [parse_client_source(entry.source) for entry in variant.clients if entry.source]:
                    ask_ahead(self.connection, client_objects(clients, self.account.region))

    def collect(
        self,
        ends: Endpoints,
        *,
        port: int = PORTS[0],
        hsm_id: str | None = None,
        shared_answers: SharedAnswers | None = None,
    ) -> Collection:
        """Collect everything between the clients and the HSMs; the document selects this port and HSM.

        Raises UsageError if there is no client, unless `ends.members` asks for the members of the security groups that
        the HSMs allow.

        Raises Conflict if the cluster has no HSM, or not this one.

        Raises Denied if the credentials are not accepted, or belong to another account than the context's.

        Args:
            shared_answers: A cache of responses by query, which is used and extended, so that several snapshots for one
                result send each query once.
        """
        if not (ends.clients or ends.members):
            fix = "give --client ID|IP|CIDR, or " + client_hint(self.context, "source")
            raise UsageError("no client to check", "none is given, and no client of the context has a source", fix)
        selected_hsm = _selected_hsm(ends.cluster, hsm_id)
        if shared_answers is None:
            shared_answers = {}
        registered = self._registered_clients(ends.cluster)
        ends = replace(ends, clients=tuple(client.with_links_of(registered, ends.hsms) for client in ends.clients))
        collection = self._read(ends, selected_hsm, port, shared_answers)
        asked_names = {client.name for client in ends.clients}
        others = tuple(client for client in registered if client.name not in asked_names)
        if others and not ends.members and _has_fix_to_try(collection):
            return self._add_other_clients(collection, others, shared_answers)
        return collection

    def collect_for_check(self, ends: Endpoints, *, port: int = PORTS[0], hsm_id: str | None = None) -> Collection:
        """Collect as `collect` does, but leave out an HSM that was deleted after the cluster was listed.

        Its missing interface would be reported as a blocked path. It stays if `hsm_id` names it, or no other remains.
        """
        collection = self.collect(ends, port=port, hsm_id=hsm_id)
        deleted_ids = self._deleted_hsm_ids(collection) - {hsm_id}
        remaining = tuple(hsm for hsm in ends.cluster.hsms if hsm.hsm_id not in deleted_ids)
        if not (deleted_ids and remaining):
            return collection
        cluster = replace(ends.cluster, hsms=remaining)
        return replace(collection, ends=replace(collection.ends, cluster=cluster), asked=_selected_hsm(cluster, hsm_id))

    def _deleted_hsm_ids(self, collection: Collection) -> set[str]:
        """Return the HSMs that have lost their interface because they are gone; ask AWS only if one is missing."""
        cluster = collection.ends.cluster
        rows = collection.sections.get(NetworkKind.INTERFACES)
        if not isinstance(rows, Sequence):  # they could not be read
            return set()
        interface_ids = {row.get("NetworkInterfaceId") for row in rows}
        unconnected_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.eni_id not in interface_ids}
        if not unconnected_ids:
            return set()
        try:
            current = replace(cluster, hsms=self.account.current_hsms(cluster.cluster_id))
        except HsmctlError:  # the missing interface is then reported
            return set()
        return unconnected_ids - {hsm.hsm_id for hsm in without_absent_hsms(current).hsms}

    def _registered_clients(self, cluster: Cluster) -> list[Client]:
        clients = []
        for entry in self.connection.context_of(cluster).clients:
            with suppress(UsageError):  # a wrong source is reported when that client is checked
                clients.append(replace(parse_client_source(entry.source), links=entry.links))
        return clients

    def _add_other_clients(
        self, collection: Collection, others: tuple[Client, ...], shared_answers: SharedAnswers
    ) -> Collection:
        """Add the paths of clients that were not asked about, unless a failure there would spoil the answer."""
        ends = collection.ends
        families = {*ends.families, *(family for client in others for family in client.families or (4,))}
        all_ends = replace(ends, clients=(*ends.clients, *others), families=tuple(sorted(families)))
        wider = self._read(all_ends, collection.asked, collection.port, shared_answers)
        calls = collection.calls + wider.calls
        has_lost_section = any(rows and wider.sections.get(name) is None for name, rows in collection.sections.items())
        has_failed = any(hole.region and not hole.denied for hole in set(wider.unread) - set(collection.unread))
        if has_lost_section or has_failed:
            return replace(collection, other_clients=None, calls=calls)
        return replace(wider, ends=ends, unread=collection.unread, other_clients=others, calls=calls)

    def _read(self, ends: Endpoints, selected_hsm: Hsm, port: int, shared_answers: SharedAnswers) -> Collection:
        caller = self.account.caller()
        network = self.use(AwsNetwork)
        calls_before = network.calls
        answers = CollectedAnswers(self.connection, caller, shared_answers)
        doubts = _read_all(answers, ends, self.context)
        sections, hidden_data = drop_incomplete_sections(answers.sections(), answers.requested, caller.account)
        times = answers.times() or [self.clock.now()]
        return Collection(
            ends=ends,
            asked=selected_hsm,
            port=port,
            sections=sections,
            account=caller.account,
            unread=(*answers.holes(), *hidden_data),
            calls=network.calls - calls_before,
            oldest=times[0],
            newest=times[-1],
            listed=(
                *fully_listed_groups_and_subnets(answers.requested),
                *searched_links(ends.clients, ends.region, answers.requested),
            ),
            doubts=doubts,
        )

    def collect_exposure(self, ends: Endpoints, *, port: int = PORTS[0], hsm_id: str | None = None) -> Collection:
        """Collect a snapshot that also covers every source that the HSMs' security groups allow.

        This takes two passes. The first reveals the allowed ranges and interfaces, and the second reads their paths as
        if they were clients. The result still names only the clients in `ends`.
        """
        shared_answers: SharedAnswers = {}
        with_members = replace(ends, members=True)
        first_collection = self.collect(with_members, port=port, hsm_id=hsm_id, shared_answers=shared_answers)
        registered = Registered(clients=ends.clients, hsms=ends.hsms)
        other_sources = allowed_clients(first_collection.snapshot, registered, tuple(PORTS))
        if not other_sources:
            return first_collection
        with_all_sources = replace(with_members, clients=(*ends.clients, *other_sources))
        full_collection = self.collect(with_all_sources, port=port, hsm_id=hsm_id, shared_answers=shared_answers)
        return replace(full_collection, ends=with_members, calls=first_collection.calls + full_collection.calls)


def _has_fix_to_try(collection: Collection) -> bool:
    pairs = explain(replace(load(collection.document), families=collection.ends.families, asked=None)).pairs
    return any(may_harm_others(finding) for pair in pairs for finding in pair.findings)


def _read_all(answers: CollectedAnswers, ends: Endpoints, context: Context) -> dict[str, str]:
    """Send rounds of queries until the responses refer to nothing new; return the doubts of `PlaceSearch`.

    An object is *fully requested* once all accounts that may have it were asked, whether or not the requests succeeded.
    For example, a response can reveal that a subnet which was requested at home belongs to another account; the next
    round then asks there.
    """
    client_ids = {name for client in ends.clients for name in (client.name, client.vpc_id)}
    answers.take_early_answers(client_objects(ends.clients, ends.region))
    better_places: set[NeededObject] = set()
    while True:
        snapshot = read_snapshot(answers.sections(), answers.home)
        accounts = QueryAccounts(
            snapshot=snapshot, context=context, client_ids=client_ids, requested=frozenset(answers.requested)
        )
        fully_requested = answers.fully_requested_objects(accounts.choose_accounts)
        so_far = AnswersSoFar(
            snapshot=snapshot, rows=answers.rows, requested=fully_requested, can_read=accounts.can_read
        )
        needed = needed_objects(ends, so_far)
        search = PlaceSearch(ends, so_far, answers.responses)
        search.run()
        if needed <= fully_requested:  # until then, a link may turn out to have a narrower route
            better_places |= search.needed.all
        needed |= better_places
        if needed <= fully_requested and not search.queries:
            return search.doubts
        answers.ask(needed, accounts.choose_accounts, search.queries)


def _selected_hsm(cluster: Cluster, hsm_id: str | None) -> Hsm:
    """Return the selected HSM, else the first one."""
    matching_hsms = [hsm for hsm in cluster.hsms if hsm_id in (None, hsm.hsm_id)]
    if not matching_hsms:
        raise Conflict(
            f"no {hsm_id or 'HSM'} in {cluster.cluster_id}",
            f"its HSMs are {', '.join(hsm.hsm_id for hsm in cluster.hsms) or 'none'}",
            Command("hsm list", cluster=cluster.cluster_id),
        )
    return matching_hsms[0]


def _client_row(client: Client, families: Sequence[int]) -> dict[str, object]:
    """Return the client as `net.explain` reads it; an address has only one family."""
    row: dict[str, object] = {"kind": str(client.kind)}
    address_or_range = client.address or client.cidr
    if address_or_range:
        row["addr"] = str(address_or_range)
        if client.name != row["addr"]:  # results are found by the name as it was written
            row["name"] = client.name
        family: int = address_or_range.family
    else:
        row["id"] = client.name
        family = min(families)
    if client.vpc_id:
        row["vpc"] = client.vpc_id
    if client.platform:
        row["platform"] = client.platform
    if client.links:
        row["links"] = list(client.links)
    row["family"] = family
    return row


def _hsm_row(hsm: Hsm) -> dict[str, str]:
    """Return the HSM as in DescribeClusters, which also leaves out missing values."""
    fields = {
        "HsmId": hsm.hsm_id,
        "EniId": hsm.eni_id,
        "EniIp": hsm.address,
        "EniIpV6": hsm.address6,
        "State": hsm.state.upper(),
        "StateMessage": hsm.message,
        "SubnetId": hsm.subnet_id,
        "AvailabilityZone": hsm.zone,
    }
    return {key: value for key, value in fields.items() if value}
