"""Works out the AWS account and region (the "place") of each resource in a network snapshot.

`runnable_fixes.py` uses the places to say where the AWS CLI command of a fix must be run.
"""

from typing import NamedTuple

from hsmctl.net.rules.snapshot import Snapshot


class Place(NamedTuple):
    """An account and a region; "" where the snapshot does not say."""

    account: str = ""
    region: str = ""


def places_by_resource_id(snapshot: Snapshot) -> dict[str, Place]:
    """Return the place of each resource by its id. An attachment has the place of what it attaches."""
    places = _vpc_places(snapshot)
    unknown = Place()
    for section in (snapshot.subnets, snapshot.tables, snapshot.acls, snapshot.vpn_gateways or {}):
        for resource in section.values():
            places[resource.id] = places.get(resource.vpc_id, unknown)
    for interface in (snapshot.interfaces or {}).values():
        subnet_place = places.get(interface.subnet_id, unknown)
        place = Place(interface.owner_id or subnet_place.account, subnet_place.region)
        places.update(dict.fromkeys(filter(None, (interface.id, interface.instance_id)), place))
    for vpn in (snapshot.vpns or {}).values():
        places[vpn.id] = places.get(vpn.vgw_id, unknown)
    _add_transit_gateways(snapshot, places)
    for client_vpn in snapshot.client_vpns.values():
        places[client_vpn.id] = places.get(client_vpn.gateway_id or client_vpn.vpc_id, unknown)
    for association in snapshot.dx_associations or ():
        places[association.id] = places.get(association.associated_id, unknown)
    return places


def _vpc_places(snapshot: Snapshot) -> dict[str, Place]:
    """Return the places of the visible VPCs, and of those that only a peering shows."""
    sides = (side for peering in (snapshot.peerings or {}).values() for side in peering.sides)
    places = {side.vpc_id: Place(side.owner_id, side.region) for side in sides}
    return places | {vpc.id: Place(vpc.owner_id, vpc.region) for vpc in snapshot.vpcs.values()}


def _add_transit_gateways(snapshot: Snapshot, places: dict[str, Place]) -> None:
    """Add transit gateways, their attachments and route tables to `places`.

    A transit gateway is in the region of the VPCs that are attached to it.
    """
    regions = {
        attachment.gateway_id: places[attachment.vpc_id].region
        for attachment in snapshot.vpc_attachments or ()
        if attachment.vpc_id in places
    }
    for attachment in (snapshot.attachments or {}).values():
        region = regions.get(attachment.gateway_id, "")
        places[attachment.gateway_id] = Place(attachment.owner_id, region)
        places[attachment.id] = Place(attachment.resource_owner_id, region)
        if attachment.table_id:
            places[attachment.table_id] = Place(attachment.owner_id, region)
        if attachment.kind == "vpn":
            places[attachment.resource_id] = Place(attachment.resource_owner_id, region)
