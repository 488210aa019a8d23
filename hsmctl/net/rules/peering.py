"""Parses VPC peerings, and checks whether a peering can carry a packet to its destination.

A peering connects two VPCs and nothing behind them.

Source: VPC peering guide, "VPC peering limitations" (no transitive peering, no edge-to-edge routing, no overlapping
CIDRs).
"""

from dataclasses import dataclass

from hsmctl.base.command import LiteralAwsCommand
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, aws_command, make_finding
from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.security_group import GroupReferences

NEXT_STEPS = " After the fix, check again for the commands that accept the new peering and route to it."
_PENDING_STATES = frozenset({"initiating-request", "pending-acceptance", "provisioning"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Side:
    """One of the two VPCs of a peering; AWS shows its prefixes only while the peering is active."""

    vpc_id: str
    region: str
    cidrs: tuple[Cidr, ...]
    owner_id: str = ""

    @classmethod
    def read(cls, row: Row) -> Side:
        """Parse the `RequesterVpcInfo` or `AccepterVpcInfo` of a peering."""
        primary_cidr = row.cidr("CidrBlock")
        cidrs = row.cidrs("CidrBlockSet", "CidrBlock") + row.cidrs("Ipv6CidrBlockSet", "Ipv6CidrBlock")
        if not cidrs and primary_cidr is not None:
            cidrs = (primary_cidr,)
        return cls(
            vpc_id=row.need("VpcId"),
            region=row.text("Region"),
            cidrs=cidrs,
            owner_id=row.text("OwnerId"),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Peering:
    """A VPC peering connection."""

    id: str
    status: str
    sides: tuple[Side, Side]
    """The requester's VPC, then the accepter's."""

    @classmethod
    def read(cls, row: Row) -> Peering:
        """Parse a row of DescribeVpcPeeringConnections."""
        return cls(
            id=row.need("VpcPeeringConnectionId"),
            status=row.row("Status").need("Code"),
            sides=(Side.read(row.row("RequesterVpcInfo")), Side.read(row.row("AccepterVpcInfo"))),
        )

    @property
    def has_ended(self) -> bool:
        """Whether it can never carry packets again."""
        return self.status != "active" and self.status not in _PENDING_STATES

    def far_side(self, vpc_id: str) -> Side:
        """Return the side of the peering that is not this VPC."""
        if self.sides[0].vpc_id == vpc_id:
            return self.sides[1]
        return self.sides[0]

    def joins(self, vpc_id: str, other_vpc_id: str) -> bool:
        """Return whether the peering connects these two VPCs."""
        return {side.vpc_id for side in self.sides} == {vpc_id, other_vpc_id}


def check_state(peering: Peering, direction: Direction) -> NetFinding | None:
    """Return a finding unless the peering is active. One between overlapping IPv4 prefixes never is."""
    if peering.status == "active":
        return None
    requester_cidrs, accepter_cidrs = ([cidr for cidr in side.cidrs if cidr.family == 4] for side in peering.sides)
    overlaps = [(cidr, other) for cidr in requester_cidrs for other in accepter_cidrs if cidr.overlaps(other)]
    if peering.status == "failed" and overlaps:
        return make_finding(
            FindingCode.PCX_CIDR_OVERLAP,
            direction,
            f"{peering.id} failed: {overlaps[0][0]} and {overlaps[0][1]} overlap, so these VPCs cannot be peered.",
            evidence=(peering.id, *(side.vpc_id for side in peering.sides)),
            fix=LiteralAwsCommand(t"ec2 create-transit-gateway-vpc-attachment help"),
        )
    requester, accepter = peering.sides
    sentence = f"{peering.id} is {peering.status}."
    fix: str | list[FixStep]
    fix_at = requester.vpc_id
    if peering.status == "pending-acceptance":
        fix = aws_command("ec2", "accept-vpc-peering-connection", "--vpc-peering-connection-id", peering.id)
        fix_at = accepter.vpc_id
    elif peering.status in _PENDING_STATES:
        fix = aws_command("ec2", "describe-vpc-peering-connections", "--vpc-peering-connection-ids", peering.id)
    else:
        fix = [request_peering(requester, accepter)]
        sentence += NEXT_STEPS
    code = FindingCode.PCX_NOT_ACTIVE
    return make_finding(code, direction, sentence, evidence=(peering.id,), fix=fix, fix_at=fix_at)


def request_peering(requester: Side, accepter: Side) -> FixStep:
    """Return the fix step that requests a new peering."""
    options = ["--vpc-id", requester.vpc_id, "--peer-vpc-id", accepter.vpc_id]
    if accepter.owner_id not in ("", requester.owner_id):
        options += ["--peer-owner-id", accepter.owner_id]
    if accepter.region not in ("", requester.region):
        options += ["--peer-region", accepter.region]
    command = aws_command("ec2", "create-vpc-peering-connection", *options)
    return FixStep(command, creates=("peering", *sorted((requester.vpc_id, accepter.vpc_id))))


def check_far_end(peering: Peering, near_vpc: str, destination: Endpoint, direction: Direction) -> NetFinding | None:
    """Return a finding unless the destination is in the peering's other VPC.

    A peering reaches no third VPC, and nothing behind a gateway.
    """
    far_vpc = peering.far_side(near_vpc).vpc_id
    if not destination.vpc_id:
        return make_finding(
            FindingCode.PCX_EDGE_TO_EDGE,
            Direction.BOTH,
            f"{peering.id} ends in {far_vpc}: it does not connect {near_vpc} with {destination.name},"
            " which is outside AWS.",
            evidence=(peering.id, far_vpc),
            fix=LiteralAwsCommand(t"ec2 create-transit-gateway-vpc-attachment help"),
        )
    if far_vpc != destination.vpc_id:
        return make_finding(
            FindingCode.PCX_NO_TRANSIT,
            direction,
            f"{peering.id} ends in {far_vpc}, but {destination.name} is in {destination.vpc_id}:"
            " peering is not transitive.",
            evidence=(peering.id, far_vpc, destination.vpc_id),
            fix=aws_command("ec2", "describe-vpc-peering-connections", "--vpc-peering-connection-ids", peering.id),
        )
    return None


def references_across(peering: Peering) -> GroupReferences:
    """Return whether security group references work across the peering: only within one region."""
    requester_region, accepter_region = (side.region for side in peering.sides)
    if not requester_region or not accepter_region:
        return GroupReferences(ingress=None, egress=None, broken_at=peering.id)
    if requester_region == accepter_region:
        return GroupReferences()
    why = f"connects {requester_region} and {accepter_region}, and group references do not work between regions"
    return GroupReferences(ingress=False, egress=False, broken_at=peering.id, why=why)
