"""Decides which AWS resources the next round of collecting a network snapshot must read.

`NetCollector` calls `needed_objects` with the responses so far, until nothing new is needed. This module follows the
paths from every HSM to every client and back as far as those responses lead. It chooses routes as `net explain` does,
but looks for missing data instead of problems.

It asks only for resources that a route on such a path names. Where a path ends, it also asks for other possible
connections, because a finding mentions them. Nothing here calls AWS: "ask for" and "query" mean adding to the set of
needed objects. The `add*` methods of that set return True if no earlier round requested the object; the snapshot cannot
have it yet, so the path is followed further in the next round.

`ends.members` is set for `net exposure`, which also needs the members of the security groups that the HSMs allow.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import product

from hsmctl.host.rules.probe import PORTS
from hsmctl.net.endpoints import Endpoints, is_interface_of, split_client
from hsmctl.net.needed_objects import AnswersSoFar, NeededObject, NeededObjects, client_objects, text
from hsmctl.net.query_accounts import MAX_SEARCHED_ACCOUNTS
from hsmctl.net.rules.acl import tells_platforms_apart
from hsmctl.net.rules.aws_query import NetworkKind, SelectBy
from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.client_vpn import ClientVpn
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface, Subnet
from hsmctl.net.rules.locate import locate_client, locate_client_vpn, locate_hsm
from hsmctl.net.rules.members import nat_routes, resolve_subnet_to_range
from hsmctl.net.rules.on_premises import backup_attachments, site_gateways
from hsmctl.net.rules.pods import node_of
from hsmctl.net.rules.route import RouteTable, TargetKind, choose_route, unread_lists
from hsmctl.net.rules.security_group import GroupReferences, Opening, check_opening
from hsmctl.net.rules.transit_gateway import FIREWALL_KIND, PEERINGS, SITE_KINDS, Attachment
from hsmctl.net.rules.transit_gateway import choose_route as choose_transit_route


def needed_objects(ends: Endpoints, answers: AnswersSoFar) -> set[NeededObject]:
    """Return all network objects that the analysis needs; some may have been requested already.

    The first round asks only for the interfaces of the HSMs and for what locates the clients, because every path starts
    there. Later rounds follow the paths. If the clients were read in advance, their paths are followed at once, which
    saves a round.
    """
    needed = NeededObjects(answers)
    eni_ids = (hsm.eni_id for hsm in ends.hsms if hsm.eni_id)
    needed.add(NetworkKind.INTERFACES, ends.region, SelectBy.BY_ID, *eni_ids)
    client_locations = client_objects(ends.clients, ends.region)
    needed.all |= client_locations
    if needed.all <= set(answers.requested):
        _Round(ends, answers, needed).run()
    elif client_locations and client_locations == set(answers.requested):
        # Only the clients were read, ahead of the cluster, which names the HSMs' VPC and security group itself.
        _Round(ends, answers, needed).run()
        if ends.cluster.security_group:
            needed.add(NetworkKind.SECURITY_GROUPS, ends.region, SelectBy.BY_ID, ends.cluster.security_group)
    return needed.all


class _Round:
    """Follows all paths once, and adds the resources on them to `needed`.

    A method that follows a path returns True if the path reaches the destination, or may do so once more data is read.
    That result matters only for a client outside the known VPCs: False starts a search for other ways to it.
    """

    def __init__(self, ends: Endpoints, answers: AnswersSoFar, needed: NeededObjects) -> None:
        self._needed = needed
        self._ends = ends
        self._answers = answers
        self._snapshot = answers.snapshot
        self._interfaces = answers.snapshot.interfaces or {}
        rows = (*answers.rows(NetworkKind.INTERFACES), *answers.rows(NetworkKind.SUBNETS))
        self._regions = {text(row, "VpcId"): region for region, row in rows}
        self._platform_matters = any(map(tells_platforms_apart, answers.snapshot.acls.values()))
        self._searched: set[tuple[Subnet | None, Address]] = set()
        self._hsms: list[Endpoint] = []
        """The HSMs that were found, for the current address family."""
        self._followed: dict[tuple[str, str, Address], bool] = {}
        """Paths that were already followed: 32 HSMs share a few route tables."""
        self._nat_senders: set[Endpoint] = set()
        """The NAT gateways that requests pass, with each of their addresses."""

    def run(self) -> None:
        """Ask for the VPCs and security groups of the clients and HSMs, then follow the paths between them."""
        for vpc_id in (self._ends.cluster.vpc_id, *(client.vpc_id for client in self._ends.clients)):
            self._needed.add_vpc(vpc_id, self._region(vpc_id))
        for client in self._ends.clients:
            self._query_members(client)
        for region, row in self._answers.rows(NetworkKind.INTERFACES):
            interface = self._interfaces.get(text(row, "NetworkInterfaceId"))
            if interface is not None and self._ends.includes_interface(interface):
                self._needed.add_vpc(text(row, "VpcId"), region)
                self._needed.add_security_groups(interface, region)
                self._query_platform(interface, region)
                if interface.of_pods:
                    self._query_node(interface, region)
                if self._ends.members and any(hsm.eni_id == interface.id for hsm in self._ends.hsms):
                    self._needed.add_allowed_group_members(interface, region)
        for family in self._ends.families:
            located = [locate_hsm(self._snapshot, hsm, family).endpoint for hsm in self._ends.hsms]
            self._hsms = [endpoint for endpoint in located if endpoint is not None]
            for client in self._ends.clients:
                self._follow_between(client, family)
            if self._ends.members:
                self._follow_allowed_client_vpns()

    def _query_platform(self, interface: Interface, region: str) -> None:
        """Ask for a client's instance, which decides its reply ports: beside the ACLs, or later if they need it."""
        if self._ends.members or not interface.instance_id or interface.instance_id in (self._snapshot.instances or {}):
            return
        is_free = not self._snapshot.acls and interface.owner_id in ("", self._snapshot.account)
        if is_free or self._platform_matters:
            self._needed.add(NetworkKind.INSTANCES, region, SelectBy.BY_ID, interface.instance_id)

    def _follow_allowed_client_vpns(self) -> None:
        """Follow the paths of the Client VPN endpoints in the VPCs from which the HSMs allow anything."""
        vpc_ids = {self._ends.cluster.vpc_id, *(subnet.vpc_id for subnet in self._snapshot.subnets.values())}
        self._list_client_vpns({vpc_id: self._region(vpc_id) for vpc_id in vpc_ids})
        for vpn in self._snapshot.client_vpns.values():
            if vpn.vpc_id in vpc_ids:
                self._follow_client_vpn(vpn)

    def _list_client_vpns(self, regions_by_vpc: Mapping[str, str]) -> None:
        """Ask for the Client VPN endpoints of the cluster's account and region, and of those of these VPCs."""
        self._needed.add(NetworkKind.CLIENT_VPNS, self._ends.region, SelectBy.BY_VPC, "")
        for vpc_id, region in regions_by_vpc.items():
            owner = self._snapshot.accounts.owner_of(vpc_id)
            if owner in ("", self._snapshot.account):
                self._needed.add(NetworkKind.CLIENT_VPNS, region, SelectBy.BY_VPC, "")
            elif self._answers.can_read(owner):
                self._needed.add(NetworkKind.CLIENT_VPNS, region, SelectBy.BY_VPC, vpc_id)

    def _follow_client_vpn(self, vpn: ClientVpn) -> None:
        self._needed.add_client_vpn(vpn)
        for subnet_id in vpn.subnet_ids or ():
            sender = locate_client_vpn(self._snapshot, vpn, subnet_id).endpoint
            if sender and sender.interface:
                self._needed.add_security_groups(sender.interface, vpn.region)
                for hsm in self._hsms:
                    self._follow_both_ways(sender, hsm)

    def _follow_both_ways(self, client: Endpoint, hsm: Endpoint) -> None:
        self._follow_subnet(hsm.subnet, client)
        self._follow_subnet(client.subnet, hsm)
        self._follow_translations(client, hsm)

    def _follow_between(self, client: Client, family: int) -> None:
        """Follow the paths from every HSM to the client and back."""
        self._query_sending_nat_gateways(resolve_subnet_to_range(self._snapshot, client, family))
        for client_part in split_client(client, family, self._snapshot):
            for hsm in self._hsms:
                client_end = locate_client(self._snapshot, client_part, family, hsm).endpoint
                is_taken = client_end is None or client_end.subnet is not None
                if is_taken and self._ends.members and client.cidr and client_part.address:  # a site may have it too
                    self._follow_subnet(hsm.subnet, Endpoint(name=client.name, address=client_part.address))
                if client_end is None:
                    self._search_client(hsm, client)
                elif client_end.interface is None and self._query_address_subnet(client):
                    continue
                elif client_end.subnet is not None:
                    self._follow_both_ways(client_end, hsm)
                    self._query_client_group_members(client, client_end, hsm)
                elif client_end.vpc_id:
                    self._query_hidden_vpc(client_end, hsm)
                    self._follow_subnet(hsm.subnet, client_end)
                elif client.cidr is None or not self._snapshot.vpc_cidr_at(hsm.vpc_id, client_end.address):
                    self._follow_outside(client_end, hsm)
                    if client.links:  # they need not be on the reply's way
                        self._follow_site_gateways(hsm.vpc_id, client_end)
                        self._needed.add_named_links(client.links, self._ends.region)

    def _query_sending_nat_gateways(self, client: Client) -> None:
        """Ask for the NAT gateways that may send from a client's range. Their paths are those of their subnets."""
        if client.cidr is None:
            return
        for hsm in self._hsms:
            for gateway_id, vpc_id in nat_routes(self._snapshot, client, client.cidr, hsm).items():
                self._needed.add(NetworkKind.NAT_GATEWAYS, self._region(vpc_id), SelectBy.BY_ID, gateway_id)

    def _follow_outside(self, client: Endpoint, hsm: Endpoint) -> None:
        """Follow the reply to an address that no known subnet has, and look for it in the connected networks.

        A route to a site does not end the search: it may be a summary that includes a VPC.
        """
        if (hsm.subnet, client.address) in self._searched:
            return
        self._searched.add((hsm.subnet, client.address))
        if client.client_vpn:
            self._follow_client_vpn(self._snapshot.client_vpns[client.client_vpn])
        is_routed = self._follow_subnet(hsm.subnet, client)
        if client.client_vpn or not is_routed:
            self._follow_site_gateways(hsm.vpc_id, client)
        self._query_propagating_gateways(hsm)
        self._search_address(hsm.vpc_id, client.address, is_routed=is_routed)

    def _query_propagating_gateways(self, hsm: Endpoint) -> None:
        """Ask for the links that propagate to an HSM's subnet: one that is down has withdrawn its route."""
        table = self._snapshot.table_of(hsm.subnet) if hsm.subnet else None
        region = self._region(hsm.vpc_id)
        for gateway_id in table.propagating if table else ():
            self._needed.add(NetworkKind.VPN_GATEWAYS, region, SelectBy.BY_ID, gateway_id)
            self._needed.add_vpn_gateway_links(gateway_id, region)

    def _query_hidden_vpc(self, client: Endpoint, hsm: Endpoint) -> None:
        """Ask for the client's VPC if a peering or a common gateway shows it, even if no route leads there."""
        if self._snapshot.accounts.hidden_owner(client.vpc_id):  # only a default route may suggest that VPC
            self._list_client_vpns({})
        for attachment in self._snapshot.vpc_attachments or ():
            if attachment.vpc_id == client.vpc_id and self._snapshot.vpc_attachment(attachment.gateway_id, hsm.vpc_id):
                self._needed.add_vpc(client.vpc_id, self._region(hsm.vpc_id))
        for peering in (self._snapshot.peerings or {}).values():
            for side in peering.sides:
                if side.vpc_id == client.vpc_id:
                    self._needed.add_vpc(side.vpc_id, side.region or self._ends.region)

    def _search_address(self, vpc_id: str, address: Address, *, is_routed: bool) -> None:
        """Ask whether an address is in a VPC or a Client VPN range that is connected to the HSM's VPC, `vpc_id`.

        Other accounts and regions are asked for Client VPN endpoints only if no route leads to the address.
        """
        region = self._region(vpc_id)
        self._needed.add(NetworkKind.PEERINGS, region, SelectBy.BY_VPC, vpc_id)
        self._needed.add(NetworkKind.VPC_ATTACHMENTS, region, SelectBy.BY_VPC, vpc_id)
        far_sides = [peering.far_side(vpc_id) for peering in (self._snapshot.peerings or {}).values()]
        regions_by_vpc = {side.vpc_id: side.region or region for side in far_sides}
        for gateway_id, gateway_region in self._transit_gateway_regions(vpc_id).items():
            attached = [other for other in self._snapshot.attachments_of(gateway_id) if other.kind == "vpc"]
            regions_by_vpc |= {attachment.resource_id: gateway_region for attachment in attached}
            self._query_unrouted_vpcs(attached, gateway_region)
        if is_routed or len(self._snapshot.accounts.neighbors) > MAX_SEARCHED_ACCOUNTS:
            regions_by_vpc = {}
        self._list_client_vpns({vpc_id: region, **regions_by_vpc})
        for vpc in self._snapshot.vpcs.values():
            if vpc.cidr_of(address):
                self._needed.add_vpc(vpc.id, vpc.region)
                self._query_region(vpc.region, Endpoint(name=vpc.id, address=address))

    def _transit_gateway_regions(self, vpc_id: str) -> dict[str, str]:
        """Ask for the VPC's transit gateways; return the regions of these and of the peered ones that were read."""
        regions = {
            text(row, "TransitGatewayId"): region for region, row in self._answers.rows(NetworkKind.TRANSIT_GATEWAYS)
        }
        first_hops = self._snapshot.transit_gateways_from(vpc_id)
        for gateway_id in first_hops.values():
            self._needed.add_transit_gateway(gateway_id, self._region(vpc_id))
        return {gateway_id: regions[gateway_id] for gateway_id in first_hops if gateway_id in regions}

    def _query_unrouted_vpcs(self, attachments: list[Attachment], region: str) -> None:
        """Ask for the ranges of attached VPCs. Those of other accounts are needed only if no route shows them.

        Each of those needs a login, so none is asked for if there are more than `MAX_SEARCHED_ACCOUNTS`, or for `net
        exposure`.
        """
        propagations = (self._snapshot.propagations or {}).values()
        propagating = {attachment_id for attachment_ids in propagations for attachment_id in attachment_ids or ()}
        foreign_ids = []
        for attachment in attachments:
            if attachment.resource_owner_id in ("", self._snapshot.account):
                self._needed.add(NetworkKind.VPCS, region, SelectBy.BY_ID, attachment.resource_id)
            elif attachment.id not in propagating and self._answers.can_read(attachment.resource_owner_id):
                foreign_ids.append(attachment.resource_id)
        if propagations and len(foreign_ids) <= MAX_SEARCHED_ACCOUNTS and not self._ends.members:
            self._needed.add(NetworkKind.VPCS, region, SelectBy.BY_ID, *foreign_ids)

    def _query_members(self, client: Client) -> None:
        """Ask for the VPC of a client that is a subnet, or the interfaces of one that is an address range."""
        for subnet in self._snapshot.subnets.values():
            region = self._region(subnet.vpc_id)
            if subnet.id == client.name:
                self._needed.add_vpc(subnet.vpc_id, region)
            elif client.cidr is not None and not self._ends.members and any(map(client.cidr.overlaps, subnet.cidrs)):
                self._query_hosts(subnet)

    def _query_hosts(self, subnet: Subnet) -> bool:
        """Ask for a subnet's interfaces, and at once for its instances if the ACLs need their platforms."""
        region = self._region(subnet.vpc_id)
        is_new = self._needed.add(NetworkKind.INTERFACES, region, SelectBy.BY_SUBNET, subnet.id)
        if is_new and self._platform_matters and not self._ends.members:
            self._needed.add(NetworkKind.INSTANCES, region, SelectBy.BY_SUBNET, subnet.id)
        return is_new

    def _query_node(self, interface: Interface, region: str) -> None:
        """Ask for all interfaces of a Kubernetes pod's node, and the primary interface's security groups.

        The pod's packets may leave through the primary interface.
        """
        if not interface.instance_id:
            return
        self._needed.add(NetworkKind.INTERFACES, region, SelectBy.BY_INSTANCE, interface.instance_id)
        for other in self._interfaces.values():
            if other.instance_id == interface.instance_id and other.device_index == 0:
                self._needed.add_security_groups(other, region)

    def _follow_translations(self, client: Endpoint, hsm: Endpoint) -> None:
        """Follow the paths of the NAT gateway or node addresses that may replace the client's address.

        An EKS pod may send IPv4 packets to another VPC from the address of its node. The client may be a pod if the VPC
        CNI made its interface (`of_pods`), or if its address is not the interface's primary one.
        """
        for gateway in tuple(self._nat_senders):
            self._follow_subnet(hsm.subnet, gateway)
            self._follow_subnet(gateway.subnet, client)
        interface = client.interface
        if interface is None or client.vpc_id == hsm.vpc_id or client.address.family != 4:
            return
        if interface.of_pods or client.address != interface.address(4):
            self._query_node(interface, self._region(client.vpc_id))
            node = node_of(self._snapshot, client)
            if node is not None:
                self._follow_subnet(hsm.subnet, node)
                self._follow_subnet(node.subnet, hsm)

    def _query_client_group_members(self, client: Client, end: Endpoint, hsm: Endpoint) -> None:
        """Ask for the members of a client's security groups, if the HSM in the same VPC does not allow it.

        A fix could allow one of those groups, so it matters who else is in them.
        """
        if end.vpc_id != hsm.vpc_id or client.kind is ClientKind.GROUP:
            return
        # The inbound check of the HSM's security groups for this client.
        opening = Opening(egress=False, near=hsm, far=end, port=PORTS[0], references=GroupReferences())
        denial = check_opening(opening, self._snapshot.groups)
        if denial is not None and denial.blocks:
            candidates = [group_id for group_id in end.group_ids or () if not self._snapshot.is_default_group(group_id)]
            self._needed.add(NetworkKind.INTERFACES, self._region(end.vpc_id), SelectBy.BY_GROUP, *candidates)

    def _search_client(self, hsm: Endpoint, client: Client) -> None:
        """Search the regions that the HSM's routes lead to for a client whose interface was not found."""
        has_interface = any(is_interface_of(client, interface) for interface in self._interfaces.values())
        if has_interface or self._query_address_subnet(client):
            return
        if client.address is not None:
            self._list_client_vpns({client.vpc_id: self._region(client.vpc_id)})
        if hsm.subnet is None:
            return
        table = self._snapshot.table_of(hsm.subnet)
        if table is None:
            return
        for route in table.routes:
            for region in self._regions_behind(hsm.vpc_id, route.kind, route.target):
                self._needed.all |= client_objects([client], region)
                self._needed.add_vpc(client.vpc_id, region)

    def _query_address_subnet(self, client: Client) -> bool:
        """Ask whether an interface in the address's subnet has a prefix that contains it (EC2, "Prefix delegation")."""
        any_new = False
        for subnet in self._snapshot.subnets.values():
            if client.address is not None and any(cidr.holds(client.address) for cidr in subnet.cidrs):
                any_new |= self._query_hosts(subnet)
        return any_new

    def _regions_behind(self, vpc_id: str, kind: TargetKind, target: str) -> Iterator[str]:
        """Yield the regions that a route's peering or transit gateway leads to, as far as they are known."""
        region = self._region(vpc_id)
        if kind is TargetKind.PEERING:
            self._needed.add(NetworkKind.PEERINGS, region, SelectBy.BY_ID, target)
            far_region = self._far_region(vpc_id, target)
            if far_region:
                yield far_region
        elif kind is TargetKind.TRANSIT_GATEWAY:
            self._needed.add(NetworkKind.TRANSIT_ATTACHMENTS, region, SelectBy.BY_GATEWAY, target)
            for attachment in self._peering_attachments(target):
                far_region = self._needed.region_across(attachment, region)
                if not far_region:
                    continue
                if attachment.resource_owner_id != attachment.owner_id:  # its attachments name more accounts
                    self._needed.add_transit_gateway(attachment.resource_id, far_region)
                yield far_region

    def _follow_subnet(self, subnet: Subnet | None, destination: Endpoint) -> bool:
        """Follow the route table of a subnet, once for each table and destination.

        A subnet or table that is not in the snapshot gives True, because the path may go on once it is read.
        """
        if subnet is None:
            return True
        table = self._snapshot.table_of(subnet)
        if table is None:
            return True
        path_key = (table.id, destination.vpc_id, destination.address)
        if path_key not in self._followed:
            self._followed[path_key] = False  # a path that returns here leads nowhere new
            self._followed[path_key] = self._follow_table(table, subnet, destination)
        return self._followed[path_key]

    def _follow_table(self, table: RouteTable, subnet: Subnet, destination: Endpoint) -> bool:
        """Follow the route that the table chooses for the destination, once its prefix lists are read.

        If the route is missing, leads to the internet or is a blackhole route, and the destination is in a VPC, ask
        what else connects the two VPCs.
        """
        region = self._region(subnet.vpc_id)
        if self._needed.add(NetworkKind.PREFIX_LISTS, region, SelectBy.BY_ID, *unread_lists(table)):
            return True
        choice = choose_route(table, destination.address)
        if choice is None or choice.route.kind is TargetKind.INTERNET:
            if destination.vpc_id:
                self._query_connections(subnet.vpc_id, destination.vpc_id)
            return False
        if choice.route.state == "blackhole" and destination.vpc_id:
            self._query_connections(subnet.vpc_id, destination.vpc_id)
        follow = _FOLLOW.get(choice.route.kind)
        return follow is not None and follow(self, subnet, choice.route.target, destination)

    def _query_connections(self, source_vpc_id: str, destination_vpc_id: str) -> None:
        """Ask what connects two VPCs, in case only a route is missing."""
        self._needed.add(
            NetworkKind.PEERINGS, self._region(source_vpc_id), SelectBy.BETWEEN_VPCS, source_vpc_id, destination_vpc_id
        )
        for vpc_id in (source_vpc_id, destination_vpc_id):
            self._needed.add(NetworkKind.VPC_ATTACHMENTS, self._region(vpc_id), SelectBy.BY_VPC, vpc_id)

    def _follow_peering(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        """Ask for a peering, and for the VPC behind it if the destination may be there.

        Return True only if more data must be read first. A destination with a known subnet thus gives False even if the
        peering reaches it, which is harmless: the result is used only for a client outside the known VPCs.
        """
        if self._needed.add(NetworkKind.PEERINGS, self._region(subnet.vpc_id), SelectBy.BY_ID, target):
            return True
        peering = (self._snapshot.peerings or {}).get(target)
        if peering is not None and destination.vpc_id and not peering.joins(subnet.vpc_id, destination.vpc_id):
            self._query_connections(subnet.vpc_id, destination.vpc_id)
        if peering is None or destination.subnet:
            return False
        far_side = peering.far_side(subnet.vpc_id)
        if not any(cidr.holds(destination.address) for cidr in far_side.cidrs):
            return False
        return self._needed.add_vpc(far_side.vpc_id, far_side.region) or self._query_region(
            far_side.region, destination
        )

    def _follow_vpn_gateway(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        """Ask for a virtual private gateway and its links.

        If the destination is in a VPC, also ask what else connects the two VPCs.
        """
        region = self._region(subnet.vpc_id)
        self._needed.add(NetworkKind.VPN_GATEWAYS, region, SelectBy.BY_ID, target)
        if destination.vpc_id:
            self._query_connections(subnet.vpc_id, destination.vpc_id)
        self._needed.add_vpn_gateway_links(target, region)
        return True

    def _follow_appliance(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        """Follow a route to an instance or interface, and go on from each subnet of that instance.

        The requests of a client outside AWS may come out of a tunnel there, so they are followed to the HSMs too.
        """
        region = self._region(subnet.vpc_id)
        select_by = SelectBy.BY_INSTANCE if target.startswith("i-") else SelectBy.BY_ID
        self._needed.add(NetworkKind.INTERFACES, region, select_by, target)
        routed = self._snapshot.interface_named(target)
        if routed is None:
            return True  # the appliance's interface may still be read
        if routed.instance_id:
            self._needed.add(NetworkKind.INTERFACES, region, SelectBy.BY_INSTANCE, routed.instance_id)
        arms = self._snapshot.interfaces_beside(routed)
        for arm in arms:
            self._needed.add_security_groups(arm, region)
        subnets = [self._snapshot.subnets.get(arm.subnet_id) for arm in arms]
        if not destination.vpc_id:
            for arm_subnet, hsm in product(subnets, self._hsms):
                self._follow_subnet(arm_subnet, hsm)
        are_unfinished = [self._follow_subnet(arm_subnet, destination) for arm_subnet in subnets]
        return any(are_unfinished)

    def _follow_nat_gateway(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        """Ask for a NAT gateway, and follow the packet on from the gateway's subnet.

        A regional gateway has no subnet but a route table of its own, which the snapshot keeps under the gateway's id;
        the path is not followed beyond that table. A gateway on the way to an HSM is noted, so that replies to it are
        followed too.
        """
        self._needed.add(NetworkKind.NAT_GATEWAYS, self._region(subnet.vpc_id), SelectBy.BY_ID, target)
        gateway = self._snapshot.nat_gateways.get(target)
        if destination.vpc_id and (gateway is None or gateway.public):
            self._query_connections(subnet.vpc_id, destination.vpc_id)
        if gateway is not None and gateway.id in self._snapshot.tables:
            list_ids = unread_lists(self._snapshot.tables[gateway.id])
            self._needed.add(NetworkKind.PREFIX_LISTS, self._region(subnet.vpc_id), SelectBy.BY_ID, *list_ids)
            return not self._snapshot.is_dead_end(gateway, destination.address)
        if gateway is None or gateway.subnet_id not in self._snapshot.subnets:
            return True
        gateway_subnet = self._snapshot.subnets[gateway.subnet_id]
        if destination in self._hsms:
            self._nat_senders.update(gateway.sender(address, gateway_subnet) for address in gateway.addresses)
        return self._follow_subnet(gateway_subnet, destination)

    def _follow_firewall(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        """Follow a route to a firewall endpoint, and go on from the route table of its subnet."""
        self._needed.add(NetworkKind.VPC_ENDPOINTS, self._region(subnet.vpc_id), SelectBy.BY_ID, target)
        endpoint = self._snapshot.firewall_endpoints.get(target)
        return endpoint is None or self._follow_subnet(self._snapshot.subnets.get(endpoint.subnet_id), destination)

    def _follow_transit_gateway(self, subnet: Subnet, target: str, destination: Endpoint) -> bool:
        region = self._region(subnet.vpc_id)
        if self._needed.add_transit_gateway(target, region):
            return True
        attachment = self._snapshot.vpc_attachment(target, subnet.vpc_id)
        return attachment is not None and self._follow_attachment_table(target, attachment.id, destination, region)

    def _follow_attachment_table(self, gateway_id: str, attachment_id: str, destination: Endpoint, region: str) -> bool:
        """Follow the route table of the attachment through which a packet came in."""
        attachment = self._attachment(gateway_id, attachment_id)
        path_key = (f"{gateway_id} {attachment_id}", destination.vpc_id, destination.address)
        if attachment is not None and attachment.table_id and path_key not in self._followed:
            self._followed[path_key] = False
            self._followed[path_key] = self._follow_transit_table(attachment, destination, region)
        return self._followed.get(path_key, False)

    def _follow_transit_table(self, attachment: Attachment, destination: Endpoint, region: str) -> bool:
        """Follow the route that an attachment's route table chooses, to each of its next hops.

        Without a usable route, ask where the destination could be: behind a peered gateway if its VPC is not attached
        to this one or is unknown. For a route to a site, also ask for the attachments that could take over.
        """
        if self._needed.add_transit_route_table(attachment.table_id, region):
            return True
        list_ids = self._snapshot.missing_transit_lists.get(attachment.table_id, ())
        if self._needed.add(NetworkKind.PREFIX_LISTS, region, SelectBy.BY_ID, *list_ids):
            return True
        table = self._snapshot.transit_tables.get(attachment.table_id)
        route = None
        if table is not None:
            route = choose_transit_route(table, destination.address)
        if route is None or route.state == "blackhole":
            if destination.vpc_id and self._snapshot.vpc_attachment(attachment.gateway_id, destination.vpc_id) is None:
                self._query_peered_gateways(attachment.gateway_id, region)
            if table is not None and not destination.vpc_id:
                for peering in self._peering_attachments(attachment.gateway_id):
                    self._follow_attachment(peering, destination, region)
            return False
        if not destination.vpc_id and any(kind in SITE_KINDS for _, kind, _ in route.attachments):
            for backup in backup_attachments(
                self._snapshot, attachment.gateway_id, attachment.table_id, route, destination.address
            ):
                self._follow_site_attachment(backup, region)
        hops = [self._attachment(attachment.gateway_id, attachment_id) for attachment_id, _, _ in route.attachments]
        reached = [self._follow_attachment(hop, destination, region) for hop in hops if hop is not None]
        return any(reached)

    def _follow_attachment(self, hop: Attachment, destination: Endpoint, region: str) -> bool:
        """Leave a transit gateway through the attachment `hop`.

        If the client's own side cannot be read, its requests are also followed from this attachment to the HSMs.
        """
        if self._is_last_visible_hop(hop, destination):
            self._follow_to_hsms(hop, region)
        if hop.kind == "vpc":
            return self._follow_into_vpc(hop, destination, region)
        if hop.kind in SITE_KINDS and not destination.vpc_id:
            self._follow_site_attachment(hop, region)
            return True
        if hop.kind == FIREWALL_KIND:
            return self._follow_attachment_table(hop.gateway_id, hop.id, destination, region)
        if hop.kind not in PEERINGS:
            return False
        far_region = self._needed.region_across(hop, region)
        if not far_region or self._needed.add_transit_gateway(hop.resource_id, far_region):
            return True
        return self._follow_attachment_table(hop.resource_id, hop.id, destination, far_region)

    def _is_last_visible_hop(self, hop: Attachment, destination: Endpoint) -> bool:
        """Return whether the client's VPC or gateway is one that another account hides behind this attachment.

        The client's requests can then be followed only from this attachment on.
        """
        if hop.kind in PEERINGS:
            return not destination.vpc_id and bool(self._snapshot.accounts.hidden_owner(hop.resource_id))
        return hop.resource_id == destination.hidden_vpc

    def _follow_into_vpc(self, hop: Attachment, destination: Endpoint, region: str) -> bool:
        """Ask for the VPC behind an attachment, then follow the route tables of the attachment's subnets."""
        if self._needed.add_vpc(hop.resource_id, region) or self._query_region(region, destination):
            return True
        vpc_attachment = self._snapshot.vpc_attachment(hop.gateway_id, hop.resource_id)
        if vpc_attachment is None:
            return False
        subnets = [self._snapshot.subnets.get(subnet_id) for subnet_id in vpc_attachment.subnet_ids]
        reached = [self._follow_subnet(subnet, destination) for subnet in subnets if subnet is not None]
        return any(reached)

    def _follow_site_attachment(self, hop: Attachment, region: str) -> None:
        """Ask for the links to an on-premises network, and follow the packets that come in through them."""
        self._needed.add_attachment_links(hop, region)
        for association in self._snapshot.dx_associations or ():
            is_own = association.associated_id == hop.gateway_id and association.gateway_id in (
                self._snapshot.dx_gateways or {}
            )
            allowed = association.allowed or ()
            if is_own and not all(any(cidr.holds(hsm.address) for cidr in allowed) for hsm in self._hsms):
                # A new allowed prefix must not overlap those of the other associations.
                self._needed.add(NetworkKind.DX_ASSOCIATIONS, region, SelectBy.BY_ID, association.gateway_id)
        self._follow_to_hsms(hop, region)

    def _follow_to_hsms(self, hop: Attachment, region: str) -> None:
        for hsm in self._hsms:
            self._follow_attachment_table(hop.gateway_id, hop.id, hsm, region)

    def _follow_site_gateways(self, vpc_id: str, client: Endpoint) -> None:
        """Ask whether an on-premises network could reach the VPC through any gateway, if no route shows one."""
        region = self._region(vpc_id)
        self._needed.add(NetworkKind.VPN_GATEWAYS, region, SelectBy.BY_VPC, vpc_id)
        for vpc_attachment in self._snapshot.vpc_attachments or ():
            if vpc_attachment.vpc_id == vpc_id:
                self._follow_attachment_table(vpc_attachment.gateway_id, vpc_attachment.id, client, region)
        regions = self._transit_gateway_regions(vpc_id)
        for gateway in site_gateways(self._snapshot, vpc_id):
            if not gateway.attachments:
                self._needed.add_vpn_gateway_links(gateway.gateway_id, region)
            for attachment in gateway.attachments:
                self._follow_site_attachment(attachment, regions.get(gateway.gateway_id, region))

    def _query_peered_gateways(self, gateway_id: str, region: str) -> None:
        """Ask whether a VPC without a route is attached to a transit gateway behind a peering."""
        for attachment in self._peering_attachments(gateway_id):
            far_region = self._needed.region_across(attachment, region)
            if far_region:
                self._needed.add(NetworkKind.VPC_ATTACHMENTS, far_region, SelectBy.BY_GATEWAY, attachment.resource_id)

    def _query_region(self, region: str, destination: Endpoint) -> bool:
        """Ask for the interface with a client's address in this region, if its subnet is still unknown.

        Return whether that is a new request.
        """
        if (
            destination.subnet
            or not region
            or all(destination.address != client.address for client in self._ends.clients)
        ):
            return False
        return self._needed.add(NetworkKind.INTERFACES, region, SelectBy.BY_ADDRESS, str(destination.address))

    def _attachment(self, gateway_id: str, attachment_id: str) -> Attachment | None:
        return (self._snapshot.attachments or {}).get((gateway_id, attachment_id))

    def _peering_attachments(self, gateway_id: str) -> list[Attachment]:
        attachments = (self._snapshot.attachments or {}).values()
        return [
            attachment
            for attachment in attachments
            if attachment.gateway_id == gateway_id and attachment.kind in PEERINGS
        ]

    def _far_region(self, vpc_id: str, peering_id: str) -> str:
        peering = (self._snapshot.peerings or {}).get(peering_id)
        if peering:
            return peering.far_side(vpc_id).region
        return ""

    def _region(self, vpc_id: str) -> str:
        return self._regions.get(vpc_id, self._ends.region)


_FOLLOW: dict[TargetKind, Callable[[_Round, Subnet, str, Endpoint], bool]] = {
    TargetKind.PEERING: _Round._follow_peering,
    TargetKind.TRANSIT_GATEWAY: _Round._follow_transit_gateway,
    TargetKind.VPN_GATEWAY: _Round._follow_vpn_gateway,
    TargetKind.INTERFACE: _Round._follow_appliance,
    TargetKind.NAT: _Round._follow_nat_gateway,
    TargetKind.ENDPOINT: _Round._follow_firewall,
}
