"""Builds the findings about transit gateways, with the AWS CLI commands that fix them.

`transit_path.py` follows a packet and calls these functions when it meets a problem. The `check_*` functions examine
one attachment themselves. A parameter `new_routes` has the commands for static routes that would fix the problem; if it
is empty, the fix usually only shows the existing routes.

A code that ends in `OPAQUE` means that hsmctl cannot check that part of the path.

Sources: transit gateway guide, "How transit gateways work" (Availability Zones, route table association and
propagation, black-hole routes), "Transit gateway peering attachments" (static routes only).
"""

from collections.abc import Iterator, Sequence

from hsmctl.base.command import SAME_CLUSTER, AwsCommand, Command
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, aws_command, make_finding
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.transit_gateway import Attachment, TransitRoute, VpcAttachment


def check_attachment(attachment: VpcAttachment, family: int, direction: Direction) -> Iterator[NetFinding]:
    """Yield findings if a VPC attachment is not usable, or IPv6 is needed and not known to be enabled."""
    yield from check_state(attachment, direction)
    if family == 6 and attachment.carries_ipv6 is None:
        yield not_read_finding("TransitGatewayVpcAttachments", f"the IPv6 support of {attachment.id}", direction)
    elif family == 6 and not attachment.carries_ipv6:
        yield make_finding(
            FindingCode.TGW_V6_DISABLED,
            direction,
            f"{attachment.id} of {attachment.vpc_id} does not carry IPv6.",
            evidence=(attachment.id,),
            fix=_modify_command(attachment, "--options", "Ipv6Support=enable"),
        )


def check_state(attachment: Attachment | VpcAttachment, direction: Direction) -> Iterator[NetFinding]:
    """Yield a finding unless the attachment is available or being modified."""
    if attachment.is_usable:
        return
    if attachment.state == "pendingAcceptance":
        command = ("accept-transit-gateway-vpc-attachment", "--transit-gateway-attachment-id")
    else:
        command = ("describe-transit-gateway-attachments", "--transit-gateway-attachment-ids")
    yield make_finding(
        FindingCode.TGW_ATTACHMENT_STATE,
        direction,
        f"attachment {attachment.id} is {attachment.state}.",
        evidence=(attachment.id,),
        fix=aws_command("ec2", *command, attachment.id),
        fix_at=attachment.gateway_id,
    )


def zone_not_attached_finding(attachment: VpcAttachment, subnet_id: str, zone: str, direction: Direction) -> NetFinding:
    """Report that the attachment has no subnet in the sender's zone, so packets cannot enter the gateway."""
    consequence = "its packets are lost" if direction is Direction.FORWARD else "the replies of this HSM are lost"
    return make_finding(
        FindingCode.TGW_AZ_NOT_ATTACHED,
        direction,
        f"{subnet_id} is in {zone} and the attachment {attachment.id} has no subnet there, so {consequence}.",
        evidence=(subnet_id, zone, attachment.id),
        fix=[FixStep(_modify_command(attachment, "--add-subnet-ids", subnet_id), creates=(attachment.id, zone))],
    )


def appliance_mode_off_finding(attachment: VpcAttachment) -> NetFinding:
    """Report that appliance mode is off, so request and reply each stay in the zone where they entered."""
    return make_finding(
        FindingCode.TGW_APPLIANCE_MODE_OFF,
        Direction.BOTH,
        f"appliance mode is off for {attachment.id} of {attachment.vpc_id}, so request and reply pass the firewall in"
        " different zones: a stateful firewall drops them.",
        evidence=(attachment.id, attachment.vpc_id),
        fix=_modify_command(attachment, "--options", "ApplianceModeSupport=enable"),
        cause_of=FindingCode.ASYMMETRIC_PATH,
    )


def not_attached_finding(vpc_id: str, gateway_id: str, subnet_ids: Sequence[str], direction: Direction) -> NetFinding:
    """Report that a VPC has no attachment to the transit gateway; the fix attaches `subnet_ids`."""
    command = aws_command(
        *("ec2", "create-transit-gateway-vpc-attachment", "--transit-gateway-id", gateway_id),
        *("--vpc-id", vpc_id, "--subnet-ids", *subnet_ids),
    )
    return make_finding(
        FindingCode.TGW_ATTACHMENT_MISSING,
        direction,
        f"{vpc_id} has no attachment to {gateway_id}.",
        evidence=(vpc_id, gateway_id),
        fix=[FixStep(command, creates=(gateway_id, vpc_id))],
    )


def no_table_finding(attachment: Attachment, other_table: str, direction: Direction) -> NetFinding:
    """Report that an attachment has no route table, so its packets are dropped, or uses a policy table.

    hsmctl does not check policy tables.

    Args:
        other_table: The route table for the fix to associate; empty if the right one is not evident.
    """
    if attachment.policy_table_id:
        return make_finding(
            FindingCode.TGW_POLICY_OPAQUE,
            direction,
            f"{attachment.id} is associated with policy table {attachment.policy_table_id}: hsmctl cannot check it.",
            evidence=(attachment.id, attachment.policy_table_id),
            fix=aws_command(
                *("ec2", "get-transit-gateway-policy-table-entries"),
                *("--transit-gateway-policy-table-id", attachment.policy_table_id),
            ),
        )
    sentence = f"{attachment.id} of {attachment.resource_id} has no associated route table in {attachment.gateway_id}."
    if other_table:
        command = aws_command(
            *("ec2", "associate-transit-gateway-route-table", "--transit-gateway-attachment-id", attachment.id),
            *("--transit-gateway-route-table-id", other_table),
        )
    else:
        sentence += " Choose the table of its segment: another could bypass a firewall or an isolation."
        gateway_filter = f"Name=transit-gateway-id,Values={attachment.gateway_id}"
        command = aws_command("ec2", "describe-transit-gateway-route-tables", "--filters", gateway_filter)
    return make_finding(
        FindingCode.TGW_NO_ASSOCIATION,
        direction,
        sentence,
        evidence=(attachment.id, attachment.gateway_id),
        fix=[FixStep(command, creates=("association", attachment.id))],
        fix_at=attachment.gateway_id,
    )


def translated_finding(attachment_id: str, direction: Direction) -> NetFinding:
    """Report an attachment with NAT, behind which the packets' addresses are unknown."""
    sentence = f"{attachment_id} may translate addresses, which hsmctl does not check."
    fix = Command("net probe", cluster=SAME_CLUSTER)
    return make_finding(FindingCode.TGW_NAT_OPAQUE, direction, sentence, evidence=(attachment_id,), fix=fix)


def silent_attachment_finding(attachment: Attachment) -> NetFinding:
    """Report an attachment without routes, whose links are not checked and may be down."""
    return make_finding(
        FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE,
        Direction.BOTH,
        f"{attachment.id} brings no routes and may be down: hsmctl does not check the type {attachment.kind}.",
        evidence=(attachment.id,),
        fix=aws_command(
            "ec2", "describe-transit-gateway-attachments", "--transit-gateway-attachment-ids", attachment.id
        ),
    )


def is_about_silent_attachment(finding: NetFinding) -> bool:
    """Tell a `silent_attachment_finding` from that about a route to such an attachment, which has one direction."""
    return finding.code is FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE and finding.direction is Direction.BOTH


def no_route_finding(
    table_id: str, destination: Address, new_routes: list[FixStep], direction: Direction
) -> NetFinding:
    """Report that a transit gateway route table has no route to the destination."""
    return make_finding(
        FindingCode.TGW_NO_ROUTE,
        direction,
        f"{table_id} has no route to {destination}.",
        evidence=(table_id, str(destination.host)),
        fix=new_routes or _search_command(table_id, destination.host),
    )


def not_propagated_finding(table_id: str, attachment_id: str, direction: Direction) -> NetFinding:
    """Report that an attachment does not propagate its routes to a route table."""
    return make_finding(
        FindingCode.TGW_PROPAGATION_MISSING,
        direction,
        f"{attachment_id} does not propagate its routes to {table_id}.",
        evidence=(table_id, attachment_id),
        fix=aws_command(
            *("ec2", "enable-transit-gateway-route-table-propagation"),
            *("--transit-gateway-route-table-id", table_id, "--transit-gateway-attachment-id", attachment_id),
        ),
    )


def static_route_missing_finding(
    table_id: str, destination: Address, peering: Attachment, new_routes: list[FixStep], direction: Direction
) -> NetFinding:
    """Report that a destination behind a peered transit gateway lacks the static route that it needs."""
    return make_finding(
        FindingCode.TGW_PEERING_NO_STATIC,
        direction,
        f"{destination} is behind {peering.resource_id}, but {table_id} has no static route to it over {peering.id}.",
        evidence=(table_id, peering.id),
        fix=new_routes,
    )


def blackhole_route_finding(
    table_id: str, route: TransitRoute, new_routes: list[FixStep], direction: Direction
) -> NetFinding:
    """Report that the best matching route is a blackhole route, which drops the packet."""
    return make_finding(
        FindingCode.TGW_BLACKHOLE,
        direction,
        f"route {route.cidr} of {table_id} is a blackhole route. It may be there to keep networks apart: leave it,"
        " a narrower route takes precedence.",
        evidence=(table_id, str(route.cidr)),
        fix=new_routes or _search_command(table_id, route.cidr),
    )


def wrong_attachment_finding(
    table_id: str, route: TransitRoute, destination: str, new_routes: list[FixStep], direction: Direction
) -> NetFinding:
    """Report that the route leads away from the destination, or to a type of attachment that is not checked."""
    attachment_id, kind, resource_id = route.attachments[0]
    if kind in _CHECKED_KINDS:
        code = FindingCode.TGW_ROUTE_WRONG_ATTACHMENT
        what = f"but {destination} is not there"
    else:
        code = FindingCode.TGW_ATTACHMENT_TYPE_OPAQUE
        what = f"an attachment of type {kind or 'unknown'}, which hsmctl does not check"
        new_routes = []
    return make_finding(
        code,
        direction,
        f"route {route.cidr} of {table_id} leads to {resource_id} ({attachment_id}), {what}.",
        evidence=(table_id, str(route.cidr), attachment_id, resource_id),
        fix=new_routes or _search_command(table_id, route.cidr),
    )


_CHECKED_KINDS = frozenset({"vpc", "vpn", "direct-connect-gateway", "peering", "tgw-peering"})


def _search_command(table_id: str, cidr: Cidr) -> str:
    return aws_command(
        *("ec2", "search-transit-gateway-routes", "--transit-gateway-route-table-id", table_id),
        *("--filters", f"Name=route-search.longest-prefix-match,Values={cidr}"),
    )


def _modify_command(attachment: VpcAttachment, *change: str) -> AwsCommand:
    verb = "modify-transit-gateway-vpc-attachment"
    return aws_command("ec2", verb, "--transit-gateway-attachment-id", attachment.id, *change)
