"""Parses NAT gateways and firewall endpoints, and builds the findings about NAT gateways on a path.

`vpc_path.py` uses these to decide from which subnet, and with which source address, a packet continues after such a
device.

Sources: VPC user guide, "NAT gateway basics" and "Regional NAT gateways"; Network Firewall guide, "Route table
configurations"; transit gateway guide, "Appliance in a shared services VPC".
"""

from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.endpoint import Endpoint, Subnet
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, make_finding
from hsmctl.net.rules.json_row import Row

NAT_PORTS = (1024, 65535)
"""The ports from which a NAT gateway sends."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NatGateway:
    """A NAT gateway; it has no rules and no security group."""

    id: str
    subnet_id: str
    public: bool
    addresses: tuple[Address, ...]
    """Its private addresses; a connection may get any of them."""
    is_regional: bool
    """Whether this is a regional gateway, which has no subnet but its own route table, `table_id`."""
    table_id: str

    @classmethod
    def read(cls, row: Row) -> NatGateway:
        """Parse a row of DescribeNatGateways."""
        in_use = [entry for entry in row.rows("NatGatewayAddresses") if entry.text("Status") in ("", "succeeded")]
        addresses = (entry.address("PrivateIp") for entry in in_use)
        return cls(
            id=row.need("NatGatewayId"),
            subnet_id=row.text("SubnetId"),
            public=row.text("ConnectivityType") != "private",
            addresses=tuple(address for address in addresses if address is not None),
            is_regional=row.text("AvailabilityMode") == "regional",
            table_id=row.text("RouteTableId"),
        )

    def sender(self, address: Address, subnet: Subnet) -> Endpoint:
        """Return the gateway as the source endpoint of the packets that it forwards from this address."""
        shared_with = f"every other host that sends through {self.id}"
        return Endpoint(name=self.id, address=address, subnet=subnet, is_gateway=True, shared_with=shared_with)


@dataclass(frozen=True, slots=True, kw_only=True)
class FirewallEndpoint:
    """An endpoint of Network Firewall or of a Gateway Load Balancer; it has one subnet."""

    id: str
    subnet_id: str
    state: str

    @classmethod
    def read(cls, row: Row) -> FirewallEndpoint:
        """Parse a row of DescribeVpcEndpoints. The API reference capitalizes the states, and the answers do not."""
        subnet_id = next(iter(row.texts("SubnetIds")), "")
        return cls(id=row.need("VpcEndpointId"), subnet_id=subnet_id, state=row.text("State").lower())

    @property
    def is_usable(self) -> bool:
        """Whether its state lets it forward packets."""
        return self.state in ("", "available", "partial")


def source_rewritten_finding(gateway: NatGateway, sender: Endpoint) -> NetFinding:
    """Return a remark that gives the source addresses which rules and routes after the gateway must allow.

    Args:
        sender: The host whose packets the gateway forwards.
    """
    addresses = " or ".join(map(str, gateway.addresses))
    return make_finding(
        FindingCode.NAT_REWRITES_SOURCE,
        Direction.FORWARD,
        f"behind {gateway.id}, packets of {sender.name} come from {addresses}, like those of every host that uses it.",
        evidence=(gateway.id,),
        fix=Command("net exposure", cluster=SAME_CLUSTER),
    )


def unknown_regional_source_finding(gateway: NatGateway, target: str) -> NetFinding:
    """Return a finding that the path after a regional NAT gateway was not checked.

    Such a gateway has no subnet, and so no known address with which to check rules and the reply's routes.

    Args:
        target: The id of the next hop in the gateway's route table.
    """
    return make_finding(
        FindingCode.RT_MIDDLEBOX,
        Direction.FORWARD,
        f"the regional NAT gateway {gateway.id} sends the packets on to {target} ({gateway.table_id}). Their source"
        " address is unknown from there, so the rest of the path was not checked.",
        evidence=(gateway.id, gateway.table_id, target),
        fix=Command("net probe", cluster=SAME_CLUSTER),
    )
