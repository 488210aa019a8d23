"""Parses Direct Connect resources, and checks whether a virtual interface connects a client and an HSM.

`on_premises_link.py` calls the `check_*` functions for a client in an on-premises network (a "site"). Each yields a
finding for every problem, and nothing if all is well. An empty state means that the snapshot does not have it. Keys and
router configurations are never read.

Sources: Direct Connect user guide, "Virtual interfaces", "Direct Connect gateways", "Allowed prefixes interactions";
the service model's states. Field names are lower camel case, unlike EC2's.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from hsmctl.net.rules.cidr import Address, Cidr
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, aws_command, make_finding
from hsmctl.net.rules.json_row import Row, incomplete_row_error
from hsmctl.net.rules.missing_data import not_read_finding

_ALLOWED_PREFIXES_KEY = "allowedPrefixesToDirectConnectGateway"


@dataclass(frozen=True, slots=True, kw_only=True)
class BgpPeer:
    """A BGP session of a virtual interface."""

    id: str
    family: int
    status: str

    @classmethod
    def read(cls, row: Row) -> BgpPeer:
        """Parse one entry of a virtual interface's `bgpPeers`."""
        return cls(
            id=row.text("bgpPeerId"),
            family=6 if row.text("addressFamily") == "ipv6" else 4,
            status=row.text("bgpStatus"),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class VirtualInterface:
    """A virtual interface; it has no gateway until its owner has accepted it."""

    id: str
    kind: str
    """private, transit, public, or "" if AWS does not say."""
    state: str
    vgw_id: str
    gateway_id: str
    """The Direct Connect gateway it ends at, "" if it ends at a virtual private gateway."""
    connection_id: str
    peers: tuple[BgpPeer, ...] | None
    """The BGP sessions; None if the snapshot does not have them."""
    region: str = ""

    @classmethod
    def read(cls, row: Row) -> VirtualInterface:
        """Parse a row of DescribeVirtualInterfaces."""
        kind = row.text("virtualInterfaceType")
        state = row.text("virtualInterfaceState")
        has_gateway = row.has("virtualGatewayId") or row.has("directConnectGatewayId")
        if kind != "public" and state in ("", "available", "down") and not has_gateway:
            raise incomplete_row_error(row.place, "it has no gateway")
        interface_id = row.need("virtualInterfaceId")
        peers = None
        if row.has("bgpPeers"):
            peers = tuple(map(BgpPeer.read, row.rows("bgpPeers")))
        return cls(
            id=interface_id,
            kind=kind,
            state=state,
            vgw_id=row.text("virtualGatewayId"),
            gateway_id=row.text("directConnectGatewayId"),
            connection_id=row.text("connectionId"),
            peers=peers,
            region=row.text("region"),
        )

    @property
    def is_down(self) -> bool:
        """Whether it is known to exchange no routes."""
        has_no_session = self.peers is not None and all(peer.status == "down" for peer in self.peers)
        return has_no_session or self.state not in ("", "available", "unknown")


@dataclass(frozen=True, slots=True, kw_only=True)
class DxGateway:
    """A Direct Connect gateway."""

    id: str
    state: str
    error: str

    @classmethod
    def read(cls, row: Row) -> DxGateway:
        """Parse a row of DescribeDirectConnectGateways."""
        return cls(
            id=row.need("directConnectGatewayId"),
            state=row.text("directConnectGatewayState"),
            error=row.text("stateChangeError"),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Association:
    """Connects a Direct Connect gateway with a virtual private gateway or a transit gateway."""

    id: str
    gateway_id: str
    associated_id: str
    """The id of the virtual private gateway, transit gateway or core network."""
    state: str
    allowed: tuple[Cidr, ...] | None
    """The association's allowed prefixes; None if the snapshot does not have them."""

    @classmethod
    def read(cls, row: Row) -> Association:
        """Parse a row of DescribeDirectConnectGatewayAssociations."""
        association_id = row.need("associationId")
        gateway_id = row.need("directConnectGatewayId")
        associated_id = row.text("virtualGatewayId") or row.row("associatedCoreNetwork").text("id")
        if not associated_id:
            associated_id = row.row("associatedGateway").need("id")
        state = row.text("associationState")
        allowed = None
        if row.has(_ALLOWED_PREFIXES_KEY):
            allowed = row.cidrs(_ALLOWED_PREFIXES_KEY, "cidr")
        return cls(id=association_id, gateway_id=gateway_id, associated_id=associated_id, state=state, allowed=allowed)


@dataclass(frozen=True, slots=True, kw_only=True)
class VifRoutes:
    """The routes that a virtual interface actually exchanges (ListVirtualInterfaceRoutes)."""

    accepted: tuple[Cidr, ...]
    """The on-premises prefixes that AWS has learned over the interface."""
    advertised: tuple[Cidr, ...]
    """The prefixes that AWS announces to the on-premises network."""

    @classmethod
    def read(cls, rows: tuple[Row, ...]) -> VifRoutes:
        """Parse the routes of one virtual interface."""
        routes = [(row.text("routeDirection"), row.cidr("cidr")) for row in rows]
        return cls(
            accepted=tuple(cidr for direction, cidr in routes if cidr is not None and direction == "accepted"),
            advertised=tuple(cidr for direction, cidr in routes if cidr is not None and direction == "advertised"),
        )


def check_gateway(gateway: DxGateway) -> Iterator[NetFinding]:
    """Yield a finding if the Direct Connect gateway is not available."""
    if gateway.state not in ("", "available"):
        why = f": {gateway.error}" if gateway.error else ""
        yield make_finding(
            FindingCode.DX_DXGW_STATE,
            Direction.BOTH,
            f"Direct Connect gateway {gateway.id} is {gateway.state}{why}.",
            evidence=(gateway.id,),
            fix=_describe_command("direct-connect-gateways", "--direct-connect-gateway-id", gateway.id),
        )


def check_association(association: Association) -> Iterator[NetFinding]:
    """Yield a finding unless the association is associated or updating."""
    if association.state not in ("", "associated", "updating"):
        yield make_finding(
            FindingCode.DX_ASSOC_STATE,
            Direction.BOTH,
            f"association {association.id} of {association.gateway_id} is {association.state}.",
            evidence=(association.id, association.gateway_id),
            fix=_describe_command("direct-connect-gateway-associations", "--association-id", association.id),
        )


def check_allowed_prefixes(association: Association, hsm: Endpoint, vpc_cidr: Cidr | None) -> Iterator[NetFinding]:
    """Check the allowed prefixes, which give the on-premises network its route to the HSM.

    They mean different things for a transit gateway and for a virtual private gateway.

    Args:
        vpc_cidr: The prefix of the HSM's VPC that contains its address; None if it is unknown.
    """
    if association.allowed is None:
        yield not_read_finding("DxAssociations", f"the list of allowed prefixes of {association.id}", Direction.FORWARD)
    elif association.associated_id.startswith("tgw-"):
        yield from _check_transit_gateway_prefixes(association, association.allowed, hsm)
    else:
        yield from _check_vpn_gateway_prefixes(association, association.allowed, hsm.address, vpc_cidr)


def check_interface(interface: VirtualInterface, family: int, connection_state: str) -> Iterator[NetFinding]:
    """Check that the virtual interface and its connection are available, and a BGP session is up.

    The session must be for this IP version. The state `unknown` means that AWS does not know it at the moment.
    """
    if connection_state not in ("", "available", "unknown"):
        yield make_finding(
            FindingCode.DX_CONNECTION_DOWN,
            Direction.BOTH,
            f"connection {interface.connection_id} of {interface.id} is {connection_state}.",
            evidence=(interface.connection_id, interface.id),
            fix=_describe_command("connections", "--connection-id", interface.connection_id),
        )
    if interface.state == "unknown":
        yield not_read_finding("VirtualInterfaces", f"the state of {interface.id}", Direction.BOTH)
    elif interface.state not in ("", "available"):
        yield _interface_finding(
            interface, FindingCode.DX_VIF_DOWN, f"virtual interface {interface.id} is {interface.state}."
        )
    yield from _check_bgp(interface, family)


def check_routes(interface: VirtualInterface, routes: VifRoutes, site: Address, hsm: Address) -> Iterator[NetFinding]:
    """Check the routes that the interface actually exchanges, which take precedence over the configuration.

    Args:
        site: The client's address in the on-premises network.
    """
    if not any(cidr.holds(site) for cidr in routes.accepted):
        sentence = f"AWS accepted no route over {interface.id} that covers {site}."
        yield _interface_finding(interface, FindingCode.DX_PREFIX_NOT_RECEIVED, sentence, direction=Direction.RETURN)
    if not any(cidr.holds(hsm) for cidr in routes.advertised):
        sentence = f"AWS advertises no route over {interface.id} that covers the HSM's {hsm}."
        yield _interface_finding(
            interface, FindingCode.DX_ALLOWED_PREFIX_MISMATCH, sentence, direction=Direction.FORWARD
        )


def _check_transit_gateway_prefixes(
    association: Association, allowed: tuple[Cidr, ...], hsm: Endpoint
) -> Iterator[NetFinding]:
    """Check that an allowed prefix contains the HSM's address.

    For a transit gateway, AWS advertises the list of allowed prefixes itself.
    """
    if not any(cidr.holds(hsm.address) for cidr in allowed):
        missing = sorted(prefix for prefix in hsm.prefixes if not any(cidr.covers(prefix) for cidr in allowed))
        yield _prefix_mismatch_finding(
            association, allowed, missing, f"no entry contains the HSM's address {hsm.address}"
        )


def _check_vpn_gateway_prefixes(
    association: Association, allowed: tuple[Cidr, ...], hsm: Address, vpc_cidr: Cidr | None
) -> Iterator[NetFinding]:
    """Check that an allowed prefix is equal to the VPC's prefix or wider.

    For a virtual private gateway, the list filters the VPC's prefixes. AWS does not document what an empty list does.
    """
    if vpc_cidr is None:
        yield not_read_finding("Vpcs", f"the prefix of the HSM's VPC that contains {hsm}", Direction.FORWARD)
    elif not allowed:
        yield not_read_finding("DxAssociations", f"an allowed prefix of {association.id}", Direction.FORWARD)
    elif not any(cidr.covers(vpc_cidr) for cidr in allowed):
        why = f"the VPC can only advertise {vpc_cidr}, and no entry is equal to it or wider"
        yield _prefix_mismatch_finding(association, allowed, [vpc_cidr], why)


def _prefix_mismatch_finding(
    association: Association, allowed: tuple[Cidr, ...], missing: list[Cidr], why: str
) -> NetFinding:
    return make_finding(
        FindingCode.DX_ALLOWED_PREFIX_MISMATCH,
        Direction.FORWARD,
        f"the on-premises network gets no route to the HSM: {association.id} allows"
        f" {', '.join(map(str, allowed)) or 'nothing'}; {why}.",
        evidence=(association.id, association.gateway_id, association.associated_id),
        fix=aws_command(
            *("directconnect", "update-direct-connect-gateway-association"),
            *("--association-id", association.id),
            *("--add-allowed-prefixes-to-direct-connect-gateway", *(f"cidr={prefix}" for prefix in missing)),
        ),
    )


def _check_bgp(interface: VirtualInterface, family: int) -> Iterator[NetFinding]:
    """Check that at least one BGP session of this IP version is up; AWS may also report `unknown`."""
    if interface.peers is None:
        yield not_read_finding("VirtualInterfaces", f"the BGP state of {interface.id}", Direction.BOTH)
        return
    peers = [peer for peer in interface.peers if peer.family == family]
    down_peers = [peer for peer in peers if peer.status == "down"]
    if not peers:
        sentence = f"{interface.id} has no BGP session for IPv{family}."
        yield _interface_finding(interface, FindingCode.DX_BGP_NO_PEER_FOR_FAMILY, sentence)
    elif len(down_peers) == len(peers):
        sentence = f"BGP of {interface.id} is down ({', '.join(peer.id for peer in down_peers)})."
        yield _interface_finding(interface, FindingCode.DX_BGP_DOWN, sentence, *(peer.id for peer in down_peers))
    elif not any(peer.status == "up" for peer in peers):
        yield not_read_finding("VirtualInterfaces", f"the BGP state of {interface.id}", Direction.BOTH)


def _interface_finding(
    interface: VirtualInterface,
    code: FindingCode,
    sentence: str,
    *evidence: str,
    direction: Direction = Direction.BOTH,
) -> NetFinding:
    fix = _describe_command("virtual-interfaces", "--virtual-interface-id", interface.id)
    return make_finding(code, direction, sentence, evidence=(interface.id, *evidence), fix=fix)


def _describe_command(resource: str, *options: str) -> str:
    return aws_command("directconnect", f"describe-{resource}", *options)
