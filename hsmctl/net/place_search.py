"""Looks for a better place for each client whose replies follow a summary route out of AWS.

It searches networks that no route of the HSMs leads to. Their answers stay out of the snapshot, so an unrelated VPC or
a denied region changes no verdict. Only a place that is found is then read like any other.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from hsmctl.net.endpoints import Endpoints
from hsmctl.net.needed_objects import AnswersSoFar, NeededObjects, far_region
from hsmctl.net.query_accounts import MAX_SEARCHED_ACCOUNTS
from hsmctl.net.rules.aws_query import JsonObject, NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery, SelectBy
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Client, Vpc
from hsmctl.net.rules.finding import Direction
from hsmctl.net.rules.locate import locate_client, locate_hsm
from hsmctl.net.rules.packet_path import PacketFlow, PacketPath
from hsmctl.net.rules.snapshot import read_snapshot
from hsmctl.net.rules.summary_routes import is_better_place, leads_to_other_site, summary_of
from hsmctl.net.rules.transit_gateway import PEERINGS, Attachment, TransitRoute
from hsmctl.net.rules.vpc_path import follow_from_subnet

type _Chain = dict[str, str]
"""The transit gateways from the HSMs' VPC to a place, each with its region."""


class _VpcPlace(NamedTuple):
    vpc: Vpc
    region: str
    chain: _Chain


class _TablePlace(NamedTuple):
    table_id: str
    routes: list[TransitRoute]
    region: str
    chain: _Chain


class PlaceSearch:
    """One round of the search, with the `responses` to the queries of its earlier rounds."""

    def __init__(
        self, ends: Endpoints, answers: AnswersSoFar, responses: Mapping[NetworkQuery, NetworkAnswer | NetworkFailure]
    ) -> None:
        self.queries: set[NetworkQuery] = set()
        """What the search must read next."""
        self.needed = NeededObjects(answers)
        """What the snapshot needs of the places that were found."""
        self.doubts: dict[str, str] = {}
        """By client, a sentence about a place that could not be searched."""
        self._ends = ends
        self._answers = answers
        self._snapshot = answers.snapshot
        self._responses = responses
        self._vpcs: list[_VpcPlace] = []
        self._tables: list[_TablePlace] = []
        self._gateway_ids: set[str] = set()
        self._unread: list[str] = []

    def run(self) -> None:
        """Search as far as the responses lead."""
        summarized = [] if self._ends.members else list(self._summarized_clients())
        if not summarized:
            return
        for attachment in self._snapshot.vpc_attachments or ():
            if attachment.vpc_id == self._ends.cluster.vpc_id:
                owner = self._snapshot.accounts.owner_of(attachment.gateway_id)
                self._visit_gateway(attachment.gateway_id, owner, self._ends.region, {})
        for client, client_range, summary, reply in summarized:
            self._choose_places(client, client_range, summary, reply)
            if self._unread and summary.holds(reply.flow.source.address):  # so it includes networks in AWS
                self.doubts[client.name] = f"only the summary route {summary} leads there, and {self._unread[0]}."

    def _summarized_clients(self) -> Iterator[tuple[Client, Cidr, Cidr, PacketPath]]:
        """Yield each client whose replies follow a summary, with its range, that summary and the reply."""
        for client in self._ends.clients:
            if client.range is None:
                continue
            family = client.range.family
            hsms = filter(None, (locate_hsm(self._snapshot, hsm, family).endpoint for hsm in self._ends.hsms))
            for hsm in {hsm.subnet: hsm for hsm in hsms}.values():
                site = locate_client(self._snapshot, client.at(client.range.address), family, hsm).endpoint
                if site is not None and not site.vpc_id and not site.links:
                    reply = follow_from_subnet(self._snapshot, PacketFlow(Direction.RETURN, hsm, site))
                    if summary := summary_of(reply, client.range):
                        yield client, client.range, summary, reply
                        break

    def _choose_places(self, client: Client, client_range: Cidr, summary: Cidr, reply: PacketPath) -> None:
        if client.cidr:  # a single address in a VPC of this account was found by its interface
            self._choose_own_vpcs(client_range, summary)
        for vpc, region, chain in self._vpcs:
            if is_better_place(vpc.cidrs, summary, client_range):
                self.needed.add_vpc(vpc.id, region)
                self._add_gateways(chain)
        for table_id, routes, region, chain in self._tables:
            near = (route for route in routes if route.cidr.overlaps(client_range))
            networks = (route.cidr for route in near if _shows_vpc(route) or leads_to_other_site(route, reply))
            if is_better_place(networks, summary, client_range):
                self.needed.add_transit_route_table(table_id, region)
                self._add_gateways(chain)
                self._add_routed_vpcs(routes, client_range, region)

    def _choose_own_vpcs(self, client_range: Cidr, summary: Cidr) -> None:
        """Search the account's VPCs. Every account has a default VPC, so that counts only if the range is in use."""
        region = self._ends.region
        rows = self._rows(NetworkKind.VPCS, "", region, SelectBy.ALL)
        default_ids = [row.get("VpcId") for row in rows if row.get("IsDefault")]
        for vpc in self._list_vpcs("", region):
            if not is_better_place(vpc.cidrs, summary, client_range):
                continue
            if vpc.id not in default_ids or self._has_interface_in(vpc, client_range):
                self.needed.add_vpc(vpc.id, region)

    def _has_interface_in(self, vpc: Vpc, client_range: Cidr) -> bool:
        region = self._ends.region
        rows = self._rows(NetworkKind.SUBNETS, "", region, SelectBy.BY_VPC, vpc.id)
        subnet_ids = sorted(read_snapshot({NetworkKind.SUBNETS: rows}).subnets)
        if not subnet_ids:
            return False
        rows = self._rows(NetworkKind.INTERFACES, "", region, SelectBy.BY_SUBNET, *subnet_ids)
        interfaces = read_snapshot({NetworkKind.INTERFACES: rows}).interfaces or {}
        return any(interface.address_in(client_range) for interface in interfaces.values())

    def _add_routed_vpcs(self, routes: list[TransitRoute], client_range: Cidr, region: str) -> None:
        for route in routes:
            if route.cidr.overlaps(client_range) and _shows_vpc(route):
                _, _, vpc_id = route.attachments[0]
                self.needed.add_vpc(vpc_id, region)

    def _add_gateways(self, chain: _Chain) -> None:
        for gateway_id, region in chain.items():
            self.needed.add_transit_gateway(gateway_id, region)

    def _visit_gateway(self, gateway_id: str, owner: str, region: str, earlier: _Chain) -> None:
        """Note the route tables and VPCs of a transit gateway, and of the gateways that are peered with it."""
        if gateway_id in self._gateway_ids:
            return
        self._gateway_ids.add(gateway_id)
        chain = {**earlier, gateway_id: region}
        rows = self._rows(NetworkKind.TRANSIT_ATTACHMENTS, owner, region, SelectBy.BY_GATEWAY, gateway_id)
        attachments = read_snapshot({NetworkKind.TRANSIT_ATTACHMENTS: rows}).attachments_of(gateway_id)
        table_ids = sorted({attachment.table_id for attachment in attachments} - {""})
        tables = [_TablePlace(name, self._routes(name, owner, region), region, chain) for name in table_ids]
        self._tables += tables
        if not any(query.kind is NetworkKind.TRANSIT_ROUTES for query in self.queries):
            shown_ids = {route.attachments[0][0] for table in tables for route in table.routes if _shows_vpc(route)}
            unshown = [other for other in attachments if other.kind == "vpc" and other.id not in shown_ids]
            self._visit_vpcs(unshown, region, chain)
        for attachment in attachments:
            if attachment.kind in PEERINGS and attachment.resource_id not in self._gateway_ids:
                rows = self._rows(NetworkKind.TRANSIT_PEERINGS, owner, region, SelectBy.BY_ID, attachment.id)
                if next_region := far_region(rows, attachment):
                    self._visit_gateway(attachment.resource_id, attachment.resource_owner_id, next_region, chain)

    def _visit_vpcs(self, attachments: list[Attachment], region: str, chain: _Chain) -> None:
        """Note the VPCs of attachments whose ranges no route shows. Each other account needs a login."""
        vpc_ids = {attachment.resource_id for attachment in attachments}
        owners = sorted({attachment.resource_owner_id for attachment in attachments})
        if len(owners) > MAX_SEARCHED_ACCOUNTS:
            self._unread.append(f"the VPCs of {len(owners)} accounts were not searched")
            owners = [""]
        for owner in owners:
            self._vpcs += [_VpcPlace(vpc, region, chain) for vpc in self._list_vpcs(owner, region) if vpc.id in vpc_ids]

    def _routes(self, table_id: str, owner: str, region: str) -> list[TransitRoute]:
        table = self._snapshot.transit_tables.get(table_id)
        if table is None:
            rows = self._rows(NetworkKind.TRANSIT_ROUTES, owner, region, SelectBy.BY_ID, table_id)
            with_prefix = [row for row in rows if row.get("DestinationCidrBlock")]
            table = read_snapshot({NetworkKind.TRANSIT_ROUTES: {table_id: with_prefix}}).transit_tables[table_id]
        return list(table.values())

    def _list_vpcs(self, owner: str, region: str) -> list[Vpc]:
        rows = self._rows(NetworkKind.VPCS, owner, region, SelectBy.ALL)
        return list(read_snapshot({NetworkKind.VPCS: rows}).vpcs.values())

    def _rows(self, kind: NetworkKind, owner: str, region: str, select_by: SelectBy, *values: str) -> list[JsonObject]:
        """Return the rows of a query. There are none if it cannot be read, or must first be sent."""
        account = "" if owner == self._snapshot.account else owner
        query = NetworkQuery(kind=kind, region=region, select_by=select_by, values=values, account=account)
        response = self._responses.get(query)
        if account and not self._answers.can_read(account):
            self._unread.append(f"a network of account {account} could not be searched")
        elif response is None:
            self.queries.add(query)
        elif isinstance(response, NetworkFailure):
            self._unread.append(f"{response.action} failed in {region}")
        else:
            return list(response.rows)
        return []


def _shows_vpc(route: TransitRoute) -> bool:
    """Return whether a route is for a VPC's own range; a static route may only lead to a firewall there."""
    return route.kind == "propagated" and any(kind == "vpc" for _, kind, _ in route.attachments)
