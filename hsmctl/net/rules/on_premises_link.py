"""Checks one link to an on-premises network: a VPN connection, or a Direct Connect virtual interface.

`site` is always the on-premises client. `on_premises.py` combines the results for all links of a gateway.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.command import LiteralAwsCommand
from hsmctl.net.rules.client_vpn import check_client_vpn, other_region_finding
from hsmctl.net.rules.direct_connect import (
    Association,
    VirtualInterface,
    check_allowed_prefixes,
    check_association,
    check_gateway,
    check_interface,
    check_routes,
)
from hsmctl.net.rules.endpoint import Endpoint
from hsmctl.net.rules.finding import (
    OUTAGES,
    Direction,
    FindingCode,
    HopKind,
    NetFinding,
    NetVerdict,
    make_finding,
    verdict_of,
)
from hsmctl.net.rules.missing_data import not_read_finding, other_account_finding
from hsmctl.net.rules.served_ranges import Serves
from hsmctl.net.rules.snapshot import Snapshot
from hsmctl.net.rules.vpn import check_vpn


@dataclass(frozen=True, slots=True)
class SiteLink:
    """One link between a gateway and an on-premises network."""

    kind: HopKind
    id: str
    findings: tuple[NetFinding, ...]
    serves: Serves = Serves.UNKNOWN
    is_named: bool = False
    """Whether the client's settings name it."""

    @property
    def verdict(self) -> NetVerdict:
        """The verdict that the path would have if this were its only link."""
        return verdict_of(self.findings)

    @property
    def works(self) -> bool:
        """Whether nothing is known or suspected to stop the client's packets on it."""
        return self.verdict in (NetVerdict.REACHABLE, NetVerdict.DEGRADED)

    @property
    def is_down(self) -> bool:
        """Whether it has an outage."""
        return any(finding.code in OUTAGES for finding in self.findings)

    @property
    def is_silent(self) -> bool:
        """Whether it is down, or announces no route to the client."""
        unannounced = (FindingCode.VPN_NO_ACCEPTED_ROUTES, FindingCode.DX_PREFIX_NOT_RECEIVED)
        return self.is_down or any(finding.code in unannounced for finding in self.findings)


def check_client_vpn_link(snapshot: Snapshot, endpoint_id: str, hsm: Endpoint) -> SiteLink:
    """Check a Client VPN endpoint that is attached to a transit gateway."""
    vpn = snapshot.client_vpns.get(endpoint_id)
    vpc = snapshot.vpcs.get(hsm.vpc_id)
    if vpn is None:
        findings = [not_read_finding("ClientVpnEndpoints", f"Client VPN endpoint {endpoint_id}", Direction.BOTH)]
    elif vpc is not None and vpn.region not in ("", vpc.region):
        findings = [other_region_finding(vpn)]
    else:
        findings = list(check_client_vpn(vpn, hsm))
    return SiteLink(HopKind.CLIENT_VPN, endpoint_id, tuple(findings))


def check_vpn_link(snapshot: Snapshot, vpn_id: str, site: Endpoint, hsm: Endpoint) -> SiteLink:
    """Check a VPN connection for packets between the client and the HSM.

    A VPN that the snapshot lacks is reported as belonging to an account or region that was not read. `site.prefixes[0]`
    is the range around the client's address that a suggested static route should cover.
    """
    vpn = (snapshot.vpns or {}).get(vpn_id)
    if vpn is None:
        return SiteLink(HopKind.VPN, vpn_id, (other_account_finding("VPN connection", vpn_id, Direction.BOTH),))
    return SiteLink(HopKind.VPN, vpn_id, tuple(check_vpn(vpn, site.address, hsm.address, site.prefixes[0])))


def check_association_links(
    snapshot: Snapshot, association: Association, site: Endpoint, hsm: Endpoint
) -> Iterator[SiteLink]:
    """Yield a checked link for each suitable virtual interface of the association's Direct Connect gateway.

    An association joins a Direct Connect gateway (`gateway_id`) to a transit gateway or a virtual private gateway
    (`associated_id`).

    If there is no suitable interface, one link is yielded whose finding says why. It claims that the interface is
    missing only if the snapshot proves that. If the list of interfaces is absent or incomplete, or an interface's type
    is unknown, a suitable one may exist, and the finding says what was not read.
    """
    gateway_id = association.gateway_id
    if snapshot.virtual_interfaces is None:
        unread = not_read_finding(
            "VirtualInterfaces", f"the list of virtual interfaces of {gateway_id}", Direction.BOTH
        )
        yield SiteLink(HopKind.DIRECT_CONNECT, gateway_id, (unread,))
        return
    kind = "transit" if association.associated_id.startswith("tgw-") else "private"
    interfaces = [
        interface
        for interface in snapshot.virtual_interfaces
        if interface.gateway_id == gateway_id and interface.state != "deleted"
    ]
    suitable_interfaces = [interface for interface in interfaces if interface.kind == kind]
    ids_without_type = [interface.id for interface in interfaces if not interface.kind]
    for interface in suitable_interfaces:
        yield check_interface_link(snapshot, interface, association, site, hsm)
    if suitable_interfaces:
        return
    if ids_without_type:
        finding = not_read_finding("VirtualInterfaces", f"the type of {ids_without_type[0]}", Direction.BOTH)
    elif snapshot.is_incomplete("VirtualInterfaces"):
        finding = not_read_finding("VirtualInterfaces", f"every virtual interface of {gateway_id}", Direction.BOTH)
    else:
        finding = _no_interface_finding(association, kind, interfaces)
    yield SiteLink(HopKind.DIRECT_CONNECT, gateway_id, (finding,))


def check_interface_link(
    snapshot: Snapshot, interface: VirtualInterface, association: Association | None, site: Endpoint, hsm: Endpoint
) -> SiteLink:
    """Check a virtual interface for packets between the client and the HSM.

    If it is up and the routes that it exchanges were read, they are checked instead of the allowed prefixes.

    Args:
        association: The Direct Connect gateway's association; None if the interface ends directly at a virtual private
            gateway.
    """
    connection_state = snapshot.dx_connections.get(interface.connection_id, "")
    findings = [*check_interface(interface, site.address.family, connection_state)]
    if association is not None:
        findings += [*_check_dx_gateway(snapshot, association.gateway_id), *check_association(association)]
    by_configuration: list[NetFinding] = []
    if association is not None:
        by_configuration += check_allowed_prefixes(association, hsm, snapshot.vpc_cidr_at(hsm.vpc_id, hsm.address))
    if interface.id in snapshot.vif_routes and OUTAGES.isdisjoint(finding.code for finding in findings):
        # A missing route takes the fix of the allowed prefixes if they explain it.
        causes = {finding.code: finding for finding in by_configuration}
        for finding in check_routes(interface, snapshot.vif_routes[interface.id], site.address, hsm.address):
            findings.append(finding.with_fix_of(causes.get(finding.code, finding)))
    else:
        findings += by_configuration
    return SiteLink(HopKind.DIRECT_CONNECT, interface.id, tuple(findings))


def _check_dx_gateway(snapshot: Snapshot, gateway_id: str) -> Iterator[NetFinding]:
    if snapshot.dx_gateways is None:
        yield not_read_finding("DxGateways", f"the state of {gateway_id}", Direction.BOTH)
    elif gateway_id not in snapshot.dx_gateways:
        yield other_account_finding("Direct Connect gateway", gateway_id, Direction.BOTH)
    else:
        yield from check_gateway(snapshot.dx_gateways[gateway_id])


def _no_interface_finding(association: Association, kind: str, interfaces: Sequence[VirtualInterface]) -> NetFinding:
    if interfaces:
        code = FindingCode.DX_VIF_TYPE_MISMATCH
        other_kinds = sorted({interface.kind for interface in interfaces})
        others = f", only {', '.join(other_kinds)} ones"
    else:
        code = FindingCode.DX_NO_VIF
        others = ""
    return make_finding(
        code,
        Direction.BOTH,
        f"{association.gateway_id} has no {kind} virtual interface{others}, and {association.associated_id} needs one.",
        evidence=(association.gateway_id, association.associated_id, *(interface.id for interface in interfaces)),
        fix=LiteralAwsCommand(t"directconnect create-{kind}-virtual-interface help"),
    )
