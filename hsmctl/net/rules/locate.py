"""Finds a client or an HSM in a network snapshot: its address, interface and subnet.

This is the first step of `net explain`, which then follows packets between the two resulting `Endpoint`s. If an end
cannot be found, findings say why. Other findings are about the end itself, such as a stopped instance.
"""

from dataclasses import replace
from typing import NamedTuple

from hsmctl.aws.cluster import Hsm, HsmState
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import list_names
from hsmctl.net.rules.address_places import client_vpns_at, may_be_at_site, nearest_vpcs
from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.client_vpn import ClientVpn
from hsmctl.net.rules.endpoint import Client, ClientKind, Endpoint, Interface
from hsmctl.net.rules.finding import Direction, FindingCode, NetFinding, NetSeverity, aws_command, make_finding
from hsmctl.net.rules.gone_links import gone_link_ids, known_links
from hsmctl.net.rules.hidden_owners import unread_owner_finding
from hsmctl.net.rules.interface_roles import InterfaceRole
from hsmctl.net.rules.missing_data import not_read_finding
from hsmctl.net.rules.served_ranges import serves_other_part
from hsmctl.net.rules.snapshot import Snapshot


class Located(NamedTuple):
    """One end of a connection, None if it was not found, with the findings about it."""

    endpoint: Endpoint | None
    findings: tuple[NetFinding, ...] = ()


def planned_hsm(zone: str, subnet_id: str) -> Hsm:
    """Return a placeholder for a future HSM in a subnet. Its id is the subnet's, which marks it as one."""
    return Hsm(hsm_id=subnet_id, state=HsmState.ACTIVE, zone=zone, subnet_id=subnet_id)


def locate_hsm(snapshot: Snapshot, hsm: Hsm, family: int, group_id: str = "") -> Located:
    """Find an HSM's address: the interface that the cluster lists for it (CloudHSM user guide, "Cluster architecture").

    `group_id` is the cluster's security group, "" if unknown.
    """
    if hsm.hsm_id == hsm.subnet_id:
        return _locate_planned_hsm(snapshot, hsm.subnet_id, family)
    state_findings = _check_state(hsm)
    if not hsm.eni_id:
        return Located(None, state_findings or (_missing_data_finding("Hsms", f"the interface of {hsm.hsm_id}"),))
    if snapshot.interfaces is None:
        return Located(None, (*state_findings, _missing_data_finding("NetworkInterfaces", f"interface {hsm.eni_id}")))
    interface = snapshot.interfaces.get(hsm.eni_id)
    if interface is None and snapshot.is_incomplete("NetworkInterfaces"):
        return Located(None, (*state_findings, _missing_data_finding("NetworkInterfaces", f"interface {hsm.eni_id}")))
    if interface is None:
        return Located(None, (*state_findings, _no_interface_finding(hsm)))
    listed_address = hsm.address if family == 4 else hsm.address6
    address = _parse_hsm_address(listed_address) or interface.address(family)
    if address is None and family == 6:
        return Located(None, (*state_findings, _no_ipv6_finding(hsm)))
    if address is None:
        return Located(
            None, (*state_findings, _missing_data_finding("NetworkInterfaces", f"the IPv4 address of {hsm.eni_id}"))
        )
    group_findings = _check_group(hsm, interface, group_id)
    located = _locate_at_interface(snapshot, hsm.hsm_id, address, interface)
    return Located(located.endpoint, (*state_findings, *group_findings, *located.findings))


def locate_client(snapshot: Snapshot, client: Client, family: int, hsm: Endpoint | None) -> Located:
    """Find a client's interface, or its address outside AWS.

    A client's `address` is a single IP address, or stands for a part of a CIDR range.

    Args:
        hsm: The HSM that it connects to, which decides the interface of an instance that has several; None if it was
            not found.
    """
    if client.address is not None:
        return _locate_address(snapshot, client, client.address, family, hsm)
    if snapshot.interfaces is None:
        return Located(None, (_missing_data_finding("NetworkInterfaces", f"client {client.name}"),))
    interface = snapshot.interfaces.get(client.name)
    findings: tuple[NetFinding, ...] = ()
    if client.kind is ClientKind.INSTANCE:
        interface, findings = _choose_interface(snapshot, client, hsm)
    if interface is None:
        return Located(None, (_client_not_found_finding(client),))
    address = interface.address(family)
    if not interface.addresses:
        return Located(
            None, (*findings, _missing_data_finding("NetworkInterfaces", f"the addresses of {interface.id}"))
        )
    if address is None:
        return Located(None, (*findings, _no_address_finding(client.name, family, interface.id)))
    located = _locate_client_at(snapshot, client.name, address, interface)
    return Located(located.endpoint, (*findings, *located.findings))


def platform_of(snapshot: Snapshot, end: Endpoint) -> str:
    """Return the operating system of an end's instance, "linux" or "windows"; empty if it is unknown."""
    instance = (snapshot.instances or {}).get(end.interface.instance_id) if end.interface else None
    return instance.platform if instance else ""


def _locate_planned_hsm(snapshot: Snapshot, subnet_id: str, family: int) -> Located:
    """Locate a future HSM at the first address that EC2 can assign in the subnet."""
    subnet = snapshot.subnets.get(subnet_id)
    address = subnet.first_host(family) if subnet else None
    if address is not None:
        return Located(Endpoint(name=subnet_id, address=address, subnet=subnet))
    return Located(None, (_missing_data_finding("Subnets", f"the IPv{family} prefix of {subnet_id}"),))


def _locate_address(snapshot: Snapshot, client: Client, address: Address, family: int, hsm: Endpoint | None) -> Located:
    """Locate an address at the interface that has it, else in its subnet, else in a VPC that is not visible.

    It is not found if several equally near networks have it, or if the VPC that the client names is visible and does
    not have it.

    In a VPC whose owner was not read (`is_shared`), an interface with the address may be hidden, so a finding says that
    its security groups were not checked.
    """
    if address.family != family:
        return Located(None, (_no_address_finding(client.name, family, client.name),))
    interfaces = _interfaces_with_address(snapshot, client, address, hsm)
    if len(interfaces) == 1:
        return _locate_client_at(snapshot, client.name, address, interfaces[0])
    vpc_ids = nearest_vpcs(snapshot, (subnet.vpc_id for subnet in snapshot.subnets_at(address)), client, address, hsm)
    subnets = [subnet for subnet in snapshot.subnets_at(address) if subnet.vpc_id in vpc_ids]
    if len(subnets) == 1 and not interfaces:
        endpoint = Endpoint(name=client.name, address=address, subnet=subnets[0])
        if client.kind is ClientKind.IP and snapshot.is_shared(endpoint.vpc_id):
            consequence = f"the interface and the security groups of {client.name} were not checked"
            return Located(
                endpoint, (unread_owner_finding(snapshot.accounts, endpoint.vpc_id, consequence, Direction.FORWARD),)
            )
        return Located(endpoint)
    hidden_vpc = _hidden_vpc_of(snapshot, client, address)
    vpns = client_vpns_at(snapshot, client, address, hsm)
    if interfaces or subnets or len(vpns) > 1:
        places = vpc_ids or {vpn.vpc_id for vpn in vpns} or set(map(snapshot.vpc_of, interfaces))
        return Located(None, (_ambiguous_address_finding(client, address, places),))
    if vpns and not hidden_vpc:
        if hsm and may_be_at_site(snapshot, vpns[0], client, address, hsm):
            return Located(None, (_user_or_site_finding(vpns[0], address),))
        return Located(Endpoint(name=client.name, address=address, client_vpn=vpns[0].id))
    if client.vpc_id and not hidden_vpc:
        return Located(None, (_client_not_found_finding(client),))
    hidden_vpc = hidden_vpc or snapshot.hidden_vpc_at(address)
    endpoint = Endpoint(name=client.name, address=address, hidden_vpc=hidden_vpc)
    return Located(endpoint) if hidden_vpc else _locate_behind_links(snapshot, endpoint, client)


def _locate_behind_links(snapshot: Snapshot, site: Endpoint, client: Client) -> Located:
    """Give a site the links of its settings. An outdated list is ignored, because it could hide a new backup.

    A link that is gone degrades the path, whatever the routes show: behind an appliance, nothing else may tell of it.
    """
    links = known_links(snapshot)
    missing_ids = sorted(set(client.links) - {link.id for link in links if link.state != "deleted"})
    if not missing_ids:
        # A range may include several sites, whose links are not each other's backups.
        client_range = client.cidr or site.address.host
        named = (link for link in links if link.id in client.links)
        own_ids = tuple(link.id for link in named if not serves_other_part(snapshot, link, client_range, site.address))
        return Located(replace(site, links=own_ids or client.links, ranges=(client_range,)))
    sentence = f"the client's setting links is ignored: {missing_ids[0]} is deleted or could not be read."
    fix = Command("net links", cluster=SAME_CLUSTER)
    finding = make_finding(FindingCode.LINK_NOT_FOUND, Direction.BOTH, sentence, evidence=missing_ids, fix=fix)
    if gone_ids := gone_link_ids(snapshot, missing_ids):
        sentence = f"the client's setting links names {list_names(gone_ids)}, which AWS no longer has."
        finding = replace(finding, severity=NetSeverity.DEGRADED, sentence=sentence, evidence=tuple(gone_ids))
    return Located(site, (finding,))


def _ambiguous_address_finding(client: Client, address: Address, vpc_ids: set[str]) -> NetFinding:
    sentence = f"several networks have {address} ({', '.join(sorted(vpc_ids))}): name the client as ADDRESS@VPC."
    return replace(_client_not_found_finding(client), sentence=sentence)


def _user_or_site_finding(vpn: ClientVpn, address: Address) -> NetFinding:
    sentence = (
        f"both {vpn.id} and an on-premises network have {address}. Name a VPN user as {address}@{vpn.vpc_id}, and"
        f" the network by a range that is wider than {vpn.cidr}."
    )
    fix = Command("net probe", cluster=SAME_CLUSTER)
    return make_finding(FindingCode.LINK_ROUTES_OPAQUE, Direction.BOTH, sentence, evidence=(vpn.id,), fix=fix)


def locate_client_vpn(snapshot: Snapshot, vpn: ClientVpn, subnet_id: str) -> Located:
    """Locate the interface from which a Client VPN endpoint sends in one of its subnets.

    AWS replaces these interfaces, so a fix names their security group or their subnet.
    """
    subnet = snapshot.subnets.get(subnet_id)
    interfaces = filter(vpn.owns, (snapshot.interfaces or {}).values())
    addresses = (interface.address(4) for interface in interfaces if interface.subnet_id == subnet_id)
    address = next(addresses, subnet.first_host(4) if subnet else None)
    if subnet is None or address is None:
        return Located(None, (_missing_data_finding("Subnets", f"subnet {subnet_id}"),))
    own_groups = (
        group_id
        for group_id in vpn.group_ids
        if not snapshot.is_default_group(group_id) and all(map(vpn.owns, snapshot.members_of(group_id)))
    )
    sender = Endpoint(
        name=vpn.id,
        address=address,
        interface=Interface.stand_in(vpn.id, subnet_id, address, vpn.group_ids or None),
        subnet=subnet,
        is_gateway=True,
        ranges=subnet.cidrs[:1],
        own_group=next(own_groups, ""),
        shared_with=f"every authorized user of {vpn.id}, and every host in {subnet_id}",
    )
    return Located(sender)


def _interfaces_with_address(
    snapshot: Snapshot, client: Client, address: Address, hsm: Endpoint | None
) -> list[Interface]:
    """Return the interfaces that have the address in the nearest VPCs."""
    if client.kind is ClientKind.CIDR:
        return []  # the address stands for a part of a range, not for the interface that happens to have it
    interfaces = snapshot.interfaces_at(address)
    vpc_ids = nearest_vpcs(snapshot, map(snapshot.vpc_of, interfaces), client, address, hsm)
    return [interface for interface in interfaces if snapshot.vpc_of(interface) in vpc_ids]


def _hidden_vpc_of(snapshot: Snapshot, client: Client, address: Address) -> str:
    """Return the client's VPC if it is not visible, else a shared VPC with the address, else ""."""
    if client.vpc_id and client.vpc_id not in snapshot.vpcs:
        return client.vpc_id
    return next((vpc_id for vpc_id in snapshot.vpcs if _is_in_hidden_subnet(snapshot, vpc_id, address)), "")


def _is_in_hidden_subnet(snapshot: Snapshot, vpc_id: str, address: Address) -> bool:
    """Return whether the address is in a VPC that another account shares, which may hide its subnet."""
    return snapshot.is_shared(vpc_id) and snapshot.vpcs[vpc_id].cidr_of(address) is not None


def _choose_interface(
    snapshot: Snapshot, client: Client, hsm: Endpoint | None
) -> tuple[Interface | None, tuple[NetFinding, ...]]:
    """Return the interface that an instance sends from, and findings about the instance.

    That is its interface in the HSM's subnet, or else its first one (amazon-ec2-net-utils).
    """
    interfaces = [
        interface for interface in (snapshot.interfaces or {}).values() if interface.instance_id == client.name
    ]
    interfaces.sort(key=lambda interface: interface.device_index)
    beside_hsm: list[Interface] = []
    if hsm is not None and hsm.subnet:
        beside_hsm = [interface for interface in interfaces if interface.subnet_id == hsm.subnet.id]
    sending_interface = next(iter((*beside_hsm, *interfaces)), None)
    findings = []
    instance = (snapshot.instances or {}).get(client.name)
    if instance is not None and instance.state not in ("", "running"):
        findings.append(_not_running_finding(client.name, instance.state))
    if sending_interface is not None and len(interfaces) > 1:
        findings.append(_several_interfaces_finding(client.name, sending_interface, interfaces))
    return sending_interface, tuple(findings)


def _locate_client_at(snapshot: Snapshot, name: str, address: Address, interface: Interface) -> Located:
    """Locate a client that names one interface, with a warning if that is attached to nothing."""
    located = _locate_at_interface(snapshot, name, address, interface)
    if interface.role is not InterfaceRole.DETACHED:
        return located
    finding = make_finding(
        FindingCode.CLIENT_NOT_RUNNING,
        Direction.FORWARD,
        f"{interface.id} is attached to nothing; the path is checked as if a host had it.",
        evidence=(interface.id,),
        fix=aws_command("ec2", "describe-network-interfaces", "--network-interface-ids", interface.id),
    )
    return Located(located.endpoint, (finding, *located.findings))


def _locate_at_interface(snapshot: Snapshot, name: str, address: Address, interface: Interface) -> Located:
    subnet = snapshot.subnets.get(interface.subnet_id)
    if subnet is None:
        return Located(None, (_missing_data_finding("Subnets", f"subnet {interface.subnet_id}"),))
    return Located(Endpoint(name=name, address=address, interface=interface, subnet=subnet))


def _parse_hsm_address(text: str | None) -> Address | None:
    """Parse an HSM's address from DescribeClusters; return None if it is missing or invalid."""
    if not text:
        return None
    try:
        return Address.parse(text)
    except ValueError:
        return None


def _check_state(hsm: Hsm) -> tuple[NetFinding, ...]:
    """Return a finding unless the HSM is ACTIVE; only a warning if it is DEGRADED and has an interface."""
    if hsm.state is HsmState.ACTIVE:
        return ()
    if not hsm.state:
        return (_missing_data_finding("Hsms", f"the state of {hsm.hsm_id}"),)
    state = hsm.state.upper()
    if hsm.message:
        state += f": {hsm.message.removesuffix('.')}"
    finding = make_finding(
        FindingCode.HSM_NOT_ACTIVE,
        Direction.BOTH,
        f"HSM {hsm.hsm_id} is {state}.",
        evidence=(hsm.hsm_id,),
        fix=Command("hsm list", cluster=SAME_CLUSTER),
    )
    may_answer = hsm.state is HsmState.DEGRADED and bool(hsm.eni_id)
    if may_answer:
        finding = replace(finding, severity=NetSeverity.WARN)
    return (finding,)


def _no_interface_finding(hsm: Hsm) -> NetFinding:
    return make_finding(
        FindingCode.HSM_ENI_MISSING,
        Direction.BOTH,
        f"the cluster lists {hsm.eni_id} for {hsm.hsm_id}, but EC2 has no such interface.",
        evidence=(hsm.hsm_id, hsm.eni_id),
        fix=aws_command("ec2", "describe-network-interfaces", "--network-interface-ids", hsm.eni_id),
    )


def _no_ipv6_finding(hsm: Hsm) -> NetFinding:
    return make_finding(
        FindingCode.HSM_NO_IPV6,
        Direction.BOTH,
        f"HSM {hsm.hsm_id} has no IPv6 address: the cluster is not dual-stack.",
        evidence=(hsm.hsm_id, hsm.eni_id),
        fix=Command("net explain", cluster=SAME_CLUSTER, options={"--family": "4"}, repeats=True),
    )


def _check_group(hsm: Hsm, interface: Interface, group_id: str) -> tuple[NetFinding, ...]:
    """Return a warning if the HSM's interface lacks the cluster's security group."""
    if not group_id or interface.group_ids is None or group_id in interface.group_ids:
        return ()
    groups = (*interface.group_ids, group_id)
    verb = "modify-network-interface-attribute"
    return (
        make_finding(
            FindingCode.HSM_SG_DETACHED,
            Direction.FORWARD,
            f"{interface.id} of {hsm.hsm_id} does not have the cluster's security group {group_id}.",
            evidence=(interface.id, group_id),
            fix=aws_command("ec2", verb, "--network-interface-id", interface.id, "--groups", *groups),
        ),
    )


_FILTERS = {
    ClientKind.ENI: "network-interface-id",
    ClientKind.INSTANCE: "attachment.instance-id",
    ClientKind.SUBNET: "subnet-id",
}


def _client_not_found_finding(client: Client) -> NetFinding:
    name = client.name
    selection = f"Name={_FILTERS.get(client.kind, 'addresses.private-ip-address')},Values={client.address or name}"
    return make_finding(
        FindingCode.CLIENT_NOT_FOUND,
        Direction.BOTH,
        f"client {name} was not found: it does not exist, or it is in another account or region.",
        evidence=(name,),
        fix=aws_command("ec2", "describe-network-interfaces", "--filters", selection),
    )


def _no_address_finding(name: str, family: int, identifier: str) -> NetFinding:
    other_family = 6 if family == 4 else 4
    return make_finding(
        FindingCode.CLIENT_NO_ADDRESS,
        Direction.BOTH,
        f"client {name} has no IPv{family} address.",
        evidence=(identifier,),
        fix=Command("net explain", cluster=SAME_CLUSTER, options={"--family": str(other_family)}, repeats=True),
    )


def _not_running_finding(name: str, state: str) -> NetFinding:
    return make_finding(
        FindingCode.CLIENT_NOT_RUNNING,
        Direction.FORWARD,
        f"instance {name} is {state}; the path is checked as if it were running.",
        evidence=(name,),
        fix=aws_command("ec2", "start-instances", "--instance-ids", name),
    )


def _several_interfaces_finding(name: str, checked: Interface, interfaces: list[Interface]) -> NetFinding:
    other_ids = [interface.id for interface in interfaces if interface.id != checked.id]
    return make_finding(
        FindingCode.CLIENT_MULTI_ENI,
        Direction.FORWARD,
        f"instance {name} has {len(interfaces)} interfaces; only {checked.id} is checked, not {', '.join(other_ids)}.",
        evidence=(name, checked.id, *other_ids),
        fix=Command("net explain", cluster=SAME_CLUSTER, options={"--client": other_ids[0]}),
    )


def _missing_data_finding(section: str, what: str) -> NetFinding:
    return not_read_finding(section, what, Direction.BOTH)
