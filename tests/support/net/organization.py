"""A network that is spread over several accounts, each of which sees only what AWS shows it; and eight such set-ups."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from support.net import network_cases
from support.net.connectivity import Document, row
from support.net.network_rows import Row, acl, attachment, route, subnet, table, transit_route, vpc, vpc_attachment
from support.net.network_world import REGION, SnapshotNetwork, cluster_of
from support.world import ACCOUNT, FakePlane, World

from hsmctl.base.settings import Context
from hsmctl.base.settings.entries import AccountEntry, ClientEntry
from hsmctl.net.rules.aws_query import NetworkAnswer, NetworkFailure, NetworkKind, NetworkQuery

NETWORK = "222222222222"
SPOKE = "333333333333"
EVERYWHERE = {"*": AccountEntry(role="reader")}


@dataclass
class Organization:
    """Stands in for AwsNetwork. What `owners` does not name belongs to the cluster's account."""

    document: Document
    client: str
    owners: dict[str, str]
    """The accounts of VPCs, gateways, interfaces and groups."""
    refusing: set[tuple[str, NetworkKind | None]] = field(default_factory=set)
    """Accounts that deny a kind of object, or with None the role itself."""
    queries: list[NetworkQuery] = field(default_factory=list)

    @property
    def snapshot(self) -> Document:
        return self.document["snapshot"]

    @property
    def calls(self) -> int:
        return len(self.queries)

    def world(self) -> World:
        world = World(plane=FakePlane(cluster_of(self.document)))
        world.network = self
        return world

    def context(self, accounts: Mapping[str, AccountEntry]) -> Context:
        clients = (ClientEntry(name="app", source=self.client),)
        return Context(name="prod", account_id=ACCOUNT, region=REGION, clients=clients, accounts=accounts)

    def read(self, query: NetworkQuery) -> NetworkAnswer | NetworkFailure:
        self.queries.append(query)
        if self.refusing & {(query.account, None), (query.account, query.kind)}:
            return NetworkFailure(action="sts:AssumeRole", why="the role is not trusted", denied=True)
        return SnapshotNetwork(self._view(query.account or ACCOUNT)).read(replace(query, account=""))

    def _owner(self, identifier: str, default: str = ACCOUNT) -> str:
        return self.owners.get(identifier, default)

    def _view(self, account: str) -> Document:
        view = {}
        for section, rows in self.snapshot.items():
            if isinstance(rows, list):
                shown = (self._shown(section, whole_row) for whole_row in rows)
                view[section] = [shown_row for shown_row, viewers in shown if account in viewers]
            else:
                view[section] = rows
        gateways = {
            attached["Association"]["TransitGatewayRouteTableId"]: attached["TransitGatewayId"]
            for attached in self.snapshot["TransitGatewayAttachments"]
            if attached["Association"]
        }
        for section in ("TgwRoutes", "TgwPropagations"):
            hidden = {name: None for name, gateway in gateways.items() if self._owner(gateway) != account}
            view[section] = self.snapshot[section] | hidden
        return view

    def _shown(self, section: str, whole_row: Row) -> tuple[Row, set[str]]:
        """The row with its owners, and the accounts that see it."""
        if section in ("Vpcs", "Subnets", "RouteTables", "NetworkAcls"):
            vpc_id = whole_row["VpcId"]
            interfaces = [own for own in self.snapshot["NetworkInterfaces"] if self._vpc_of(own) == vpc_id]
            participants = {self._shown("NetworkInterfaces", own)[0]["OwnerId"] for own in interfaces}
            return whole_row | {"OwnerId": self._owner(vpc_id)}, {self._owner(vpc_id), *participants}
        if section == "NetworkInterfaces":
            vpc_owner = self._owner(self._vpc_of(whole_row))
            owner = self._owner(whole_row["NetworkInterfaceId"], vpc_owner)
            return whole_row | {"OwnerId": owner}, {owner, vpc_owner}
        if section == "VpcEndpoints":
            return whole_row, {self._owner(whole_row["VpcId"])}
        if section == "SecurityGroups":
            return self._group(whole_row)
        if section == "VpcPeeringConnections":
            names = ("RequesterVpcInfo", "AccepterVpcInfo")
            sides = {name: whole_row[name] | {"OwnerId": self._owner(whole_row[name]["VpcId"])} for name in names}
            return whole_row | sides, {side["OwnerId"] for side in sides.values()}
        return self._at_gateway(section, whole_row)

    def _at_gateway(self, section: str, whole_row: Row) -> tuple[Row, set[str]]:
        owner = self._owner(whole_row.get("TransitGatewayId", "tgw-1"))
        if section == "TransitGateways":
            attached = self.snapshot["TransitGatewayVpcAttachments"]
            vpc_ids = [own["VpcId"] for own in attached if own["TransitGatewayId"] == whole_row["TransitGatewayId"]]
            return whole_row | {"OwnerId": owner}, {owner, *map(self._owner, vpc_ids)}
        if section == "TransitGatewayVpcAttachments":
            vpc_owner = self._owner(whole_row["VpcId"])
            return whole_row | {"VpcOwnerId": vpc_owner}, {owner, vpc_owner}
        if section == "TransitGatewayAttachments":
            to_site = whole_row["ResourceType"] not in ("vpc", "peering")
            resource_owner = owner if to_site else self._owner(whole_row["ResourceId"])
            viewers = {owner, resource_owner} if whole_row["ResourceType"] == "vpc" else {owner}
            return whole_row | {"TransitGatewayOwnerId": owner, "ResourceOwnerId": resource_owner}, viewers
        if section == "TransitGatewayPeeringAttachments":
            return whole_row, {self._owner("tgw-1"), self._owner("tgw-2")}
        return whole_row, {owner}

    def _group(self, group: Row) -> tuple[Row, set[str]]:
        def place(group_id: str) -> tuple[str, str]:
            member = next(own for own in self.snapshot["NetworkInterfaces"] if {"GroupId": group_id} in own["Groups"])
            vpc_id = self._vpc_of(member)
            return vpc_id, self._owner(group_id, self._owner(vpc_id))

        def with_owners(rule: Row) -> Row:
            pairs = [pair | {"UserId": place(pair["GroupId"])[1]} for pair in rule["UserIdGroupPairs"]]
            return rule | {"UserIdGroupPairs": pairs}

        vpc_id, owner = place(group["GroupId"])
        members = {"VpcId": vpc_id, "OwnerId": owner, "IpPermissions": list(map(with_owners, group["IpPermissions"]))}
        return group | members, {owner, self._owner(vpc_id)}

    def _vpc_of(self, interface: Row) -> str:
        return row(self.document, "Subnets", interface["SubnetId"])["VpcId"]


def shared_gateway() -> Organization:
    return Organization(network_cases.joined(), "10.1.11.5", {"tgw-1": NETWORK, "vpc-c": SPOKE})


def shared_gateway_to_site() -> Organization:
    return Organization(network_cases.tunnelled_transit(), "192.168.50.7", {"tgw-1": NETWORK})


def foreign_spoke() -> Organization:
    return Organization(network_cases.joined(), "10.1.11.5", {"vpc-c": SPOKE})


def peering() -> Organization:
    return Organization(network_cases.peered(), "10.1.11.5", {"vpc-c": SPOKE})


def _shared_subnets(owners: dict[str, str]) -> Organization:
    document = network_cases.near()
    row(document, "NetworkInterfaces", "eni-app")["Groups"] = [{"GroupId": "sg-app"}]
    rules = row(document, "SecurityGroups", "sg-hsm")["IpPermissions"]
    rules[0] = rules[0] | {"UserIdGroupPairs": [{"GroupId": "sg-hsm"}, {"GroupId": "sg-app"}]}
    return Organization(document, "10.0.11.5", owners | {"eni-app": SPOKE, "sg-app": SPOKE})


def cluster_at_owner() -> Organization:
    return _shared_subnets({})


def cluster_at_participant() -> Organization:
    of_cluster = dict.fromkeys(("eni-h1", "eni-h2", "eni-h3", "sg-hsm"), ACCOUNT)
    return _shared_subnets({"vpc-h": NETWORK, **of_cluster})


def inspection_vpc() -> Organization:
    """Both VPCs send everything to the firewall in vpc-fw, whose attachment has the table with their routes."""
    document = network_cases.joined()
    snapshot = document["snapshot"]
    inspecting = vpc("vpc-fw", "100.64.0.0/16", "2600:cc::/56")
    snapshot["Vpcs"].append(inspecting)
    snapshot["Subnets"] += [subnet("sn-fwt", "vpc-fw", "100.64.1.0/28"), subnet("sn-fw", "vpc-fw", "100.64.2.0/28")]
    snapshot["NetworkAcls"].append(acl("acl-fw", "vpc-fw", ["sn-fwt", "sn-fw"]))
    snapshot["RouteTables"] += [
        table("rtb-fwt", inspecting, ["sn-fwt"], route("0.0.0.0/0", "vpce-1")),
        table("rtb-fw", inspecting, ["sn-fw"], route("0.0.0.0/0", "tgw-1"), main=False),
    ]
    snapshot["VpcEndpoints"] = [{"VpcEndpointId": "vpce-1", "VpcId": "vpc-fw", "SubnetIds": ["sn-fw"]}]
    attached = _attachment("att-fw", "vpc", "vpc-fw", "tgw-1", "tgw-rtb-fw")
    snapshot["TransitGatewayAttachments"].append(attached)
    options = {"Options": {"ApplianceModeSupport": "enable"}}
    snapshot["TransitGatewayVpcAttachments"].append(vpc_attachment("att-fw", "vpc-fw", ["sn-fwt"]) | options)
    to_firewall = transit_route("0.0.0.0/0", attached) | {"Type": "static"}
    snapshot["TgwRoutes"] = {"tgw-rtb-1": [to_firewall], "tgw-rtb-fw": snapshot["TgwRoutes"]["tgw-rtb-1"]}
    snapshot["TgwPropagations"] = {"tgw-rtb-1": [], "tgw-rtb-fw": ["att-h", "att-c"]}
    return Organization(document, "10.1.11.5", {"vpc-fw": NETWORK})


def peered_gateways() -> Organization:
    document = network_cases.joined()
    snapshot = document["snapshot"]
    snapshot["TransitGateways"].append(snapshot["TransitGateways"][0] | {"TransitGatewayId": "tgw-2"})
    row(document, "RouteTables", "rtb-c")["Routes"][-1]["TransitGatewayId"] = "tgw-2"
    row(document, "TransitGatewayVpcAttachments", "att-c")["TransitGatewayId"] = "tgw-2"
    of_hsms = snapshot["TransitGatewayAttachments"][0]
    of_client = _attachment("att-c", "vpc", "vpc-c", "tgw-2", "tgw-rtb-2")
    outward = _attachment("att-p", "peering", "tgw-2", "tgw-1", "tgw-rtb-1")
    inward = _attachment("att-p", "peering", "tgw-1", "tgw-2", "tgw-rtb-2")
    snapshot["TransitGatewayAttachments"] = [of_hsms, of_client, outward, inward]
    snapshot["TgwRoutes"] = {
        "tgw-rtb-1": [transit_route("10.0.0.0/16", of_hsms), transit_route("10.1.0.0/16", outward)],
        "tgw-rtb-2": [transit_route("10.0.0.0/16", inward), transit_route("10.1.0.0/16", of_client)],
    }
    sides = {
        "RequesterTgwInfo": {"TransitGatewayId": "tgw-1", "Region": REGION},
        "AccepterTgwInfo": {"TransitGatewayId": "tgw-2", "Region": REGION},
    }
    snapshot["TransitGatewayPeeringAttachments"] = [{"TransitGatewayAttachmentId": "att-p", **sides}]
    return Organization(document, "10.1.11.5", {"tgw-2": NETWORK, "vpc-c": SPOKE})


def _attachment(attachment_id: str, kind: str, resource_id: str, gateway_id: str, table_id: str) -> Row:
    association = {"TransitGatewayRouteTableId": table_id, "State": "associated"}
    return attachment(attachment_id, kind, resource_id) | {"TransitGatewayId": gateway_id, "Association": association}
