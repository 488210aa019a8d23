"""Parses Client VPN endpoints, and checks whether one lets its users send to an HSM.

An endpoint is either associated with subnets, where its own interfaces replace the users' IPv4 addresses, or attached
to a transit gateway, which keeps them. Source: Client VPN administrator guide, "Authorization rules" and "Routes".
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.net.rules.cidr import Cidr
from hsmctl.net.rules.endpoint import Endpoint, Interface
from hsmctl.net.rules.finding import Direction, FindingCode, FixStep, NetFinding, aws_command, make_finding
from hsmctl.net.rules.json_row import IncompleteRow, Row
from hsmctl.net.rules.missing_data import not_read_finding


class ClientVpnRoute(NamedTuple):
    """An active route of an endpoint; at a transit gateway it has no subnet."""

    cidr: Cidr
    subnet_id: str
    excludes: bool = False
    """Whether it keeps its range out of the tunnel, for all sessions. It then has no subnet either."""


class AuthorizationRule(NamedTuple):
    """An active authorization rule."""

    cidr: Cidr
    is_for_all: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientVpn:
    """A Client VPN endpoint. Its subnets, routes and rules are None if they were not read whole."""

    id: str
    state: str
    region: str
    cidr: Cidr | None
    """The users' IPv4 addresses."""
    vpc_id: str
    gateway_id: str
    group_ids: tuple[str, ...]
    """Empty if they are unknown: an endpoint in a VPC has at least one."""
    is_split_tunnel: bool
    screens_users: bool
    """Whether a connect handler or a check of the device can refuse a user."""
    subnet_ids: tuple[str, ...] | None
    routes: tuple[ClientVpnRoute, ...] | None
    rules: tuple[AuthorizationRule, ...] | None

    @classmethod
    def read(cls, row: Row, snapshot: Row) -> ClientVpn:
        """Parse a row of DescribeClientVpnEndpoints, with the endpoint's rows in the snapshot's other sections."""
        endpoint_id = row.need("ClientVpnEndpointId")
        at_gateway = row.row("TransitGatewayConfiguration")
        gateway_id = at_gateway.need("TransitGatewayId") if at_gateway.value else ""
        subnet_of = Row.text if gateway_id else Row.need

        def details[T](section: str, state: str, parse: Callable[[Row], T]) -> tuple[T, ...] | None:
            if not snapshot.row(section).has(endpoint_id):
                return None
            entries = snapshot.row(section).rows(endpoint_id)
            try:
                return tuple(parse(entry) for entry in entries if entry.row("Status").text("Code") in ("", state))
            except IncompleteRow:
                return None

        def read_route(route: Row) -> ClientVpnRoute:
            cidr = route.need_cidr("DestinationCidr")
            # At a transit gateway only this field tells the two kinds apart, and snapshots before 0.12.0 lack it.
            if (route.need if gateway_id else route.text)("RouteAction") == "exclude":
                return ClientVpnRoute(cidr, "", excludes=True)
            return ClientVpnRoute(cidr, subnet_of(route, "TargetSubnet"))

        targets = snapshot.row("ClientVpnTargetNetworks").rows(endpoint_id)
        target_groups = {group_id for target in targets for group_id in target.texts("SecurityGroups")}
        has_handler = row.row("ClientConnectOptions").flag("Enabled") is True
        return cls(
            id=endpoint_id,
            state=row.row("Status").text("Code"),
            region=row.text("_region"),
            cidr=row.cidr("ClientCidrBlock"),
            vpc_id=row.text("VpcId"),
            gateway_id=gateway_id,
            group_ids=row.texts("SecurityGroupIds") or tuple(sorted(target_groups)),
            is_split_tunnel=row.flag("SplitTunnel") is True,
            screens_users=has_handler or bool(row.row("DevicePostureOptions").rows("TrustProviders")),
            subnet_ids=details("ClientVpnTargetNetworks", "associated", lambda net: subnet_of(net, "TargetNetworkId")),
            routes=details("ClientVpnRoutes", "active", read_route),
            rules=details("ClientVpnAuthorizationRules", "active", _read_rule),
        )

    def without_exclusions(self) -> ClientVpn:
        """Return the endpoint as a user finds it who overrides its exclude routes, which only the device applies."""
        return replace(self, routes=self.routes and tuple(route for route in self.routes if not route.excludes))

    def owns(self, interface: Interface) -> bool:
        """Return whether this is one of the endpoint's own interfaces."""
        has_its_groups = set(interface.group_ids or ()) == set(self.group_ids)
        return interface.of_client_vpn and has_its_groups and interface.subnet_id in (self.subnet_ids or ())


def _read_rule(row: Row) -> AuthorizationRule:
    return AuthorizationRule(row.need_cidr("DestinationCidr"), row.flag("AccessAll") is True)


def check_client_vpn(vpn: ClientVpn, hsm: Endpoint, subnet_id: str = "") -> Iterator[NetFinding]:
    """Check the endpoint's state, authorization rules and routes, for a session that lands on this subnet, if any."""
    if vpn.state not in ("", "available"):
        yield _state_finding(vpn, f"is {vpn.state}")
    elif subnet_id or vpn.gateway_id:
        yield from _check_route(vpn, hsm, subnet_id)
    elif vpn.subnet_ids is None:
        yield not_read_finding("ClientVpnTargetNetworks", f"the list of subnets of {vpn.id}", Direction.BOTH)
    else:
        yield _state_finding(vpn, "has no associated subnet")
    yield from _check_authorization(vpn, hsm)


def translation_finding(vpn: ClientVpn) -> NetFinding:
    """Return the remark that rules behind the endpoint never see a user's address."""
    return make_finding(
        FindingCode.NAT_REWRITES_SOURCE,
        Direction.FORWARD,
        f"the HSMs see the interfaces of {vpn.id}, which all its users share. A Cedar policy was not checked.",
        evidence=(vpn.id,),
        fix=Command("net exposure", cluster=SAME_CLUSTER),
    )


def other_region_finding(vpn: ClientVpn) -> NetFinding:
    """Report that an endpoint at a transit gateway serves no other region."""
    sentence = f"{vpn.id} is attached to a transit gateway in {vpn.region}, and cannot reach another region."
    fix = aws_command("ec2", "describe-client-vpn-routes", "--client-vpn-endpoint-id", vpn.id)
    return make_finding(FindingCode.CVPN_NO_ROUTE, Direction.FORWARD, sentence, evidence=(vpn.id,), fix=fix)


def _state_finding(vpn: ClientVpn, state: str) -> NetFinding:
    fix = aws_command("ec2", "describe-client-vpn-endpoints", "--client-vpn-endpoint-ids", vpn.id)
    return make_finding(FindingCode.CVPN_STATE, Direction.BOTH, f"{vpn.id} {state}.", evidence=(vpn.id,), fix=fix)


def _check_authorization(vpn: ClientVpn, hsm: Endpoint) -> Iterator[NetFinding]:
    """Check the rules with the longest prefix that contains the HSM.

    No fix adds a rule: only the operator knows the group, and a narrow rule takes its range from all other groups.
    """
    if vpn.rules is None:
        yield not_read_finding("ClientVpnAuthorizationRules", f"the authorization at {vpn.id}", Direction.FORWARD)
        return
    matching = [rule for rule in vpn.rules if rule.cidr.holds(hsm.address)]
    deciding = max(matching, key=lambda rule: (rule.cidr.bits, rule.is_for_all), default=None)
    code = FindingCode.CVPN_USERS_OPAQUE
    fix: str = Command("net probe", cluster=SAME_CLUSTER)
    if deciding is None:
        code = FindingCode.CVPN_NOT_AUTHORIZED
        sentence = f"no authorization rule of {vpn.id} covers {hsm.address}. Add one for the group that needs the HSMs."
        fix = aws_command("ec2", "describe-client-vpn-authorization-rules", "--client-vpn-endpoint-id", vpn.id)
    elif not deciding.is_for_all:
        sentence = f"{vpn.id} authorizes only some groups for {deciding.cidr}, and AWS does not show their members."
    elif vpn.screens_users:
        sentence = f"{vpn.id} has a connect handler or checks devices, and AWS does not show whom that admits."
    else:
        return
    yield make_finding(code, Direction.FORWARD, sentence, evidence=(vpn.id,), fix=fix)


def _check_route(vpn: ClientVpn, hsm: Endpoint, subnet_id: str) -> Iterator[NetFinding]:
    if vpn.routes is None:
        yield not_read_finding("ClientVpnRoutes", f"the route table of {vpn.id}", Direction.FORWARD)
        return
    routed = [route.cidr for route in vpn.routes if route.subnet_id == subnet_id and not route.excludes]
    longest = max((cidr.bits for cidr in routed if cidr.holds(hsm.address)), default=None)
    if excluded := [route.cidr for route in vpn.routes if route.excludes and route.cidr.holds(hsm.address)]:
        yield from _check_exclusion(vpn, max(excluded, key=lambda cidr: cidr.bits), longest or 0)
    if longest is not None:
        return
    command = ["ec2", "create-client-vpn-route", "--client-vpn-endpoint-id", vpn.id]
    sentence = f"{vpn.id} has no route to {hsm.address}"
    if subnet_id:
        command += ["--target-vpc-subnet-id", subnet_id]
        sentence += f" for sessions that land on {subnet_id}"
    if vpn.is_split_tunnel:
        sentence += ". It is a split tunnel, so a new route resets the sessions of all its users"
    missing = [prefix for prefix in hsm.prefixes if not any(cidr.covers(prefix) for cidr in routed)]
    steps = [FixStep(aws_command(*command, "--destination-cidr-block", str(prefix))) for prefix in missing]
    yield make_finding(FindingCode.CVPN_NO_ROUTE, Direction.FORWARD, f"{sentence}.", evidence=(vpn.id,), fix=steps)


def _check_exclusion(vpn: ClientVpn, excluded: Cidr, routed_bits: int) -> Iterator[NetFinding]:
    """Check an exclude route that has the HSM. A narrower route wins if the device gets it, as in a split tunnel.

    No fix deletes the route: other traffic relies on it.
    """
    sentence = f"{vpn.id} keeps {excluded} out of the tunnel"
    if routed_bits <= excluded.bits:
        code = FindingCode.CVPN_NO_ROUTE
        sentence += ". Narrow that exclude route, so that it does not cover the HSMs."
        fix: str = aws_command("ec2", "describe-client-vpn-routes", "--client-vpn-endpoint-id", vpn.id)
    elif not vpn.is_split_tunnel:
        code = FindingCode.CVPN_USERS_OPAQUE
        sentence += ", and AWS does not show whether the users' devices get its narrower route to the HSMs."
        fix = Command("net probe", cluster=SAME_CLUSTER)
    else:
        return
    yield make_finding(code, Direction.FORWARD, sentence, evidence=(vpn.id,), fix=fix)
