"""Parses Site-to-Site VPN connections, and checks whether one carries packets between a client and an HSM.

`on_premises_link.py` calls `check_vpn`, which yields a finding for each problem. `site` is the client's address in the
on-premises network.

Sources: Site-to-Site VPN user guide, "Tunnel options", "Static and dynamic routing", "VPN tunnel telemetry"; EC2 API
`VgwTelemetry`.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from hsmctl.base.command import AwsCommand
from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, NetSeverity, aws_command, make_finding
from hsmctl.net.rules.json_row import Row, incomplete_row_error
from hsmctl.net.rules.missing_data import not_read_finding


@dataclass(frozen=True, slots=True, kw_only=True)
class Tunnel:
    """A tunnel of a connection, as AWS last reported it."""

    outside: str
    """The tunnel's outside IP address, which identifies it."""
    status: str
    message: str
    accepted: int | None
    """Number of BGP routes accepted from the customer's side."""
    changed_at: datetime | None = None

    @classmethod
    def read(cls, row: Row) -> Tunnel:
        """Parse one entry of a connection's `VgwTelemetry`."""
        return cls(
            outside=row.text("OutsideIpAddress"),
            status=row.need("Status").upper(),
            message=row.text("StatusMessage").upper(),
            accepted=row.number("AcceptedRouteCount"),
            changed_at=_parse_timestamp(row.text("LastStatusChange")),
        )


def _parse_timestamp(text: str) -> datetime | None:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class Vpn:
    """A site-to-site VPN connection; its keys and configuration are never read."""

    id: str
    vgw_id: str
    state: str
    static: bool | None
    """Whether the connection uses static routes instead of BGP; None if the snapshot does not say."""
    inside_family: int
    """The IP version that the tunnels carry, 4 or 6."""
    site_selectors: tuple[Cidr, ...]
    """Prefixes on the customer's side that the tunnels accept; EC2 calls them local."""
    aws_selectors: tuple[Cidr, ...]
    """Prefixes on the AWS side that the tunnels accept; EC2 calls them remote."""
    static_routes: tuple[Cidr, ...]
    tunnels: tuple[Tunnel, ...]
    region: str = ""

    @classmethod
    def read(cls, row: Row) -> Vpn:
        """Parse a row of DescribeVpnConnections, to which the collector has added `_region`."""
        options = row.row("Options")
        targets = ("VpnGatewayId", "TransitGatewayId", "CoreNetworkArn", "GatewayAssociationState")
        if row.text("State") == "available" and not any(map(row.has, targets)):
            raise incomplete_row_error(row.place, "it has no gateway")
        available_routes = [route for route in row.rows("Routes") if route.text("State") in ("", "available")]
        routes = (route.cidr("DestinationCidrBlock") for route in available_routes)
        return cls(
            id=row.need("VpnConnectionId"),
            vgw_id=row.text("VpnGatewayId"),
            state=row.text("State"),
            static=options.flag("StaticRoutesOnly"),
            inside_family=6 if options.text("TunnelInsideIpVersion") == "ipv6" else 4,
            site_selectors=_selectors(options, "Local"),
            aws_selectors=_selectors(options, "Remote"),
            static_routes=tuple(cidr for cidr in routes if cidr is not None),
            tunnels=tuple(map(Tunnel.read, row.rows("VgwTelemetry"))),
            region=row.text("_region"),
        )

    @property
    def is_up(self) -> bool:
        """Whether one of its tunnels is up."""
        return any(tunnel.status == "UP" for tunnel in self.tunnels)


def check_vpn(vpn: Vpn, site: Address, hsm: Address, site_range: Cidr | None = None) -> Iterator[NetFinding]:
    """Yield all findings about the connection for packets between the on-premises address and the HSM.

    Args:
        site_range: The prefix that a suggested static route should cover; by default only the address.
    """
    if vpn.state not in ("", "available", "modifying"):  # while one tunnel is changed, the other works
        yield _vpn_finding(vpn, FindingCode.VPN_STATE, f"{vpn.id} is {vpn.state}.")
        return
    yield from _check_family(vpn, site.family)
    yield from _check_tunnels(vpn)
    yield from _check_routes(vpn, site, site_range or site.host)
    yield from _check_selectors(vpn, vpn.site_selectors, site)
    yield from _check_selectors(vpn, vpn.aws_selectors, hsm)


def _check_family(vpn: Vpn, family: int) -> Iterator[NetFinding]:
    """Check that the tunnels carry this IP version.

    VPNs of a virtual private gateway carry no IPv6; those of a transit gateway carry one version.
    """
    if family == vpn.inside_family and not (family == 6 and vpn.vgw_id):
        return
    if family == 6:
        yield _vpn_finding(vpn, FindingCode.VPN_IPV6_UNSUPPORTED, f"the tunnels of {vpn.id} carry IPv4 only.")
    else:
        yield _vpn_finding(vpn, FindingCode.VPN_SELECTOR_MISMATCH, f"the tunnels of {vpn.id} carry IPv6 only.")


def _check_tunnels(vpn: Vpn) -> Iterator[NetFinding]:
    """Check that the tunnels are up. "IPSEC IS UP" on a tunnel that is down means that only BGP is down."""
    not_up = [tunnel for tunnel in vpn.tunnels if tunnel.status != "UP"]
    outside_addresses = [tunnel.outside for tunnel in not_up]
    if not not_up and vpn.tunnels:
        return
    if len(not_up) < len(vpn.tunnels):
        sentence = f"tunnel {outside_addresses[0]} of {vpn.id} is not up: the connection has no redundancy."
        yield _vpn_finding(vpn, FindingCode.VPN_ONE_TUNNEL_DOWN, sentence, *outside_addresses)
    elif not vpn.tunnels or any(tunnel.status != "DOWN" for tunnel in not_up):
        yield not_read_finding("VpnConnections", f"the tunnel telemetry of {vpn.id}", Direction.BOTH)
    elif not vpn.static and any("IPSEC IS UP" in tunnel.message for tunnel in not_up):
        sentence = (
            f"IPsec of {vpn.id} is up and BGP is down on {', '.join(outside_addresses)}: no routes are exchanged."
        )
        yield _vpn_finding(vpn, FindingCode.VPN_BGP_DOWN, sentence, *outside_addresses)
    else:
        sentence = f"every tunnel of {vpn.id} is down: {', '.join(outside_addresses)}."
        yield _vpn_finding(vpn, FindingCode.VPN_TUNNELS_ALL_DOWN, sentence, *outside_addresses)


def _check_routes(vpn: Vpn, site: Address, site_range: Cidr) -> Iterator[NetFinding]:
    """Check that AWS has a route to the on-premises address: one learned by BGP, or a static one.

    The connection's static routes are checked only if it ends at a virtual private gateway.
    """
    if vpn.static is None:
        yield not_read_finding("VpnConnections", f"the routing option of {vpn.id}", Direction.RETURN)
    elif vpn.static:
        if vpn.vgw_id and not any(cidr.holds(site) for cidr in vpn.static_routes):
            existing_routes = ", ".join(map(str, vpn.static_routes)) or "none"
            yield make_finding(
                FindingCode.VPN_STATIC_ROUTE_MISSING,
                Direction.RETURN,
                f"static VPN {vpn.id} has no route to {site} (it has: {existing_routes})."
                " Add one only if the client is behind this VPN.",
                evidence=(vpn.id,),
                fix=aws_command(
                    *("ec2", "create-vpn-connection-route", "--vpn-connection-id", vpn.id),
                    *("--destination-cidr-block", str(site_range)),
                ),
            )
        return
    up_tunnels = [tunnel for tunnel in vpn.tunnels if tunnel.status == "UP"]
    if up_tunnels and all(tunnel.accepted == 0 for tunnel in up_tunnels):
        sentence = f"BGP of {vpn.id} is up, but the customer's side advertises no route."
        yield _vpn_finding(vpn, FindingCode.VPN_NO_ACCEPTED_ROUTES, sentence, direction=Direction.RETURN)


def _check_selectors(vpn: Vpn, selectors: tuple[Cidr, ...], address: Address) -> Iterator[NetFinding]:
    """Check that the address matches the tunnels' traffic selectors (`LocalIpv4NetworkCidr` and so on).

    AWS only proposes them. Whether the customer's device filters by them is unknown.
    """
    selectors_of_family = [cidr for cidr in selectors if cidr.family == address.family]
    if selectors_of_family and not any(cidr.holds(address) for cidr in selectors_of_family):
        ranges = ", ".join(map(str, selectors_of_family))
        sentence = f"the tunnels of {vpn.id} are set up for {ranges}, not {address}: the customer's device may drop it."
        yield replace(_vpn_finding(vpn, FindingCode.VPN_SELECTOR_MISMATCH, sentence), severity=NetSeverity.UNKNOWN)


def _vpn_finding(
    vpn: Vpn, code: FindingCode, sentence: str, *evidence: str, direction: Direction = Direction.BOTH
) -> NetFinding:
    return make_finding(
        code,
        direction,
        sentence,
        evidence=(vpn.id, *evidence),
        fix=describe_vpn(vpn.id),
    )


def describe_vpn(vpn_id: str) -> AwsCommand:
    """Return the command that shows a connection without its keys."""
    query = "VpnConnections[].[State,VgwTelemetry,Routes]"
    return aws_command("ec2", "describe-vpn-connections", "--vpn-connection-ids", vpn_id, "--query", query)


def _selectors(options: Row, side: str) -> tuple[Cidr, ...]:
    selectors = (options.cidr(f"{side}Ipv4NetworkCidr"), options.cidr(f"{side}Ipv6NetworkCidr"))
    return tuple(cidr for cidr in selectors if cidr is not None)
