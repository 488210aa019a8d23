"""Detects data that AWS silently left out of a network snapshot because another account owns it.

If such a response counted as complete, a working path could look blocked: a gateway would seem detached, an attachment
would seem to have no route table, and a Direct Connect gateway no virtual interfaces. So `NetCollector` passes the
snapshot's sections (AWS's rows by resource kind) to `drop_incomplete_sections`, which sets incomplete sections to null
and reports what is missing.
"""

from collections.abc import Collection, Iterator, Mapping

from hsmctl.net.answers import MissingData
from hsmctl.net.needed_objects import NeededObject, text
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.aws_query import JsonObject, NetworkKind, SelectBy
from hsmctl.net.rules.hidden_owners import describe_unread_account
from hsmctl.net.rules.json_row import row_of
from hsmctl.net.rules.missing_data import ACTIONS

type Sections = Mapping[str, object]
"""AWS's rows by `NetworkKind`. An empty list means that there are none, and None that they are unknown."""

_TYPES = {"PrivateVirtualInterface": "private", "TransitVirtualInterface": "transit"}
_WAYPOINTS = {
    NetworkKind.VPCS: "VpcId",
    NetworkKind.NAT_GATEWAYS: "NatGatewayId",
    NetworkKind.VPC_ENDPOINTS: "VpcEndpointId",
    NetworkKind.PEERINGS: "VpcPeeringConnectionId",
    NetworkKind.TRANSIT_GATEWAYS: "TransitGatewayId",
    NetworkKind.TRANSIT_ROUTES: "TransitGatewayRouteTableId",
    NetworkKind.VPN_GATEWAYS: "VpnGatewayId",
}
"""The kinds of resources that a route can lead to, each with the name of its id field."""


def drop_incomplete_sections(
    sections: Sections, requested: Collection[NeededObject], account: str
) -> tuple[dict[str, object], tuple[MissingData, ...]]:
    """Return the sections with the incomplete ones set to None, and the data that is missing.

    First, other accounts' virtual interfaces are added and duplicate attachments are merged.

    A missing object with a `hidden_owner` is usually only reported, because the path analysis can see from the owner
    that it is hidden and not absent. A whole section is dropped only if a gateway in use is not visible, and the
    analysis would take what it cannot see for absent; `_incomplete_sections` has the cases.

    Args:
        requested: Everything that was requested from AWS, as tuples of kind, region, filter type and value.
        account: The id of the account that collected the snapshot.
    """
    accounts = Accounts(row_of(sections, "snapshot"), account)
    complete_sections = {**sections, **_complete_virtual_interfaces(sections), **_deduplicate_attachments(sections)}
    holes = [*_hidden_associations(complete_sections, accounts), *_hidden_objects(sections, requested, accounts)]
    for hole in _incomplete_sections(complete_sections, requested, accounts):
        complete_sections[hole.kind] = None
        holes.append(hole)
    return complete_sections, tuple(holes)


def _hidden_objects(sections: Sections, requested: Collection[NeededObject], accounts: Accounts) -> list[MissingData]:
    """Return the needed VPCs, gateways, route tables and group members of accounts that were not read.

    There are two cases: an object of `_WAYPOINTS` was requested by its id and not returned, or the members of a
    security group were requested and no account that was read can list them. Either counts only if the object or group
    has a hidden owner. The result has one entry for each kind and owner.
    """
    shown_ids = {text(row, key) for kind, key in _WAYPOINTS.items() for row in _rows(sections, kind)}
    ids_by_kind_and_owner: dict[tuple[NetworkKind, str], list[str]] = {}
    for kind, _, select_by, value in sorted(requested):
        is_unseen = kind in _WAYPOINTS and select_by is SelectBy.BY_ID and value not in shown_ids
        has_unseen_members = select_by is SelectBy.BY_GROUP and accounts.hides_members(value)
        if (is_unseen or has_unseen_members) and (owner := accounts.hidden_owner(value)):
            ids_by_kind_and_owner.setdefault((kind, owner), []).append(value)
    return [
        _owned_by_unread_account(kind, tuple(ids), owner, accounts)
        for (kind, owner), ids in ids_by_kind_and_owner.items()
    ]


def _complete_virtual_interfaces(sections: Sections) -> dict[str, object]:
    """Return the section of virtual interfaces, extended by those of other accounts.

    Of those, only what their Direct Connect gateway's attachments show is known.
    """
    if sections[NetworkKind.VIRTUAL_INTERFACES] is None:
        return {}
    own_interfaces = _rows(sections, NetworkKind.VIRTUAL_INTERFACES)
    own_ids = {text(row, "virtualInterfaceId") for row in own_interfaces}
    foreign_interfaces = [
        {
            "virtualInterfaceId": text(row, "virtualInterfaceId"),
            "virtualInterfaceType": _TYPES.get(text(row, "attachmentType"), ""),
            "directConnectGatewayId": text(row, "directConnectGatewayId"),
        }
        for row in _rows(sections, NetworkKind.DX_ATTACHMENTS)
        if text(row, "attachmentState") != "detached" and text(row, "virtualInterfaceId") not in own_ids
    ]
    return {NetworkKind.VIRTUAL_INTERFACES: [*own_interfaces, *foreign_interfaces]}


def _deduplicate_attachments(sections: Sections) -> dict[str, object]:
    """Return the section of transit gateway attachments with one row for each attachment.

    If two accounts returned an attachment, the row that names its route table is kept.
    """
    if sections[NetworkKind.TRANSIT_ATTACHMENTS] is None:
        return {}
    rows_by_key: dict[tuple[str, str], JsonObject] = {}
    for row in _rows(sections, NetworkKind.TRANSIT_ATTACHMENTS):
        key = (text(row, "TransitGatewayId"), text(row, "TransitGatewayAttachmentId"))
        if key not in rows_by_key or row.get("Association"):
            rows_by_key[key] = row
    return {NetworkKind.TRANSIT_ATTACHMENTS: list(rows_by_key.values())}


def _hidden_associations(sections: Sections, accounts: Accounts) -> Iterator[MissingData]:
    """Yield the attachments that show no route table and whose gateway's account was not read.

    The gateway's owner may see a route table.
    """
    ids_by_owner: dict[str, list[str]] = {}
    for row in _rows(sections, NetworkKind.TRANSIT_ATTACHMENTS):
        owner = accounts.hidden_owner(text(row, "TransitGatewayId"))
        if owner and not row.get("Association"):
            ids_by_owner.setdefault(owner, []).append(text(row, "TransitGatewayAttachmentId"))
    for owner, ids in ids_by_owner.items():
        yield _owned_by_unread_account(NetworkKind.TRANSIT_ATTACHMENTS, tuple(ids), owner, accounts)


def _incomplete_sections(
    sections: Sections, requested: Collection[NeededObject], accounts: Accounts
) -> Iterator[MissingData]:
    """Yield the sections that are incomplete because AWS does not show a gateway that is in use.

    That an object is missing from such a section proves nothing. A virtual private gateway that was requested but not
    returned makes the section of those gateways incomplete. Such a transit gateway makes the section of VPC attachments
    incomplete. Neither counts if it has a hidden owner: `_hidden_objects` reports it, and the path analysis can tell
    that it is hidden.

    The virtual interfaces are incomplete if an association names a Direct Connect gateway that is not visible. It is
    visible if one of its interfaces was read, or if the gateway and the section of its attachments were. Here a hidden
    owner changes only the reason that is given.

    A section that is already None is not reported again.
    """
    for gateway_kind, section, key in (
        (NetworkKind.VPN_GATEWAYS, NetworkKind.VPN_GATEWAYS, "VpnGatewayId"),
        (NetworkKind.TRANSIT_GATEWAYS, NetworkKind.VPC_ATTACHMENTS, "TransitGatewayId"),
    ):
        shown_ids = {text(row, key) for row in _rows(sections, gateway_kind)}
        hidden_ids = {
            value for kind, _, select_by, value in requested if kind is gateway_kind and select_by is SelectBy.BY_ID
        } - shown_ids
        hidden_ids = {gateway_id for gateway_id in hidden_ids if not accounts.hidden_owner(gateway_id)}
        if hidden_ids and sections[gateway_kind] is not None and sections[section] is not None:
            yield _missing_data(
                section, tuple(sorted(hidden_ids)), "a route names it, but AWS does not show it to this account"
            )
    associated_gateway_ids = {
        text(row, "directConnectGatewayId") for row in _rows(sections, NetworkKind.DX_ASSOCIATIONS)
    }
    visible_gateway_ids = {
        text(row, "directConnectGatewayId") for row in _rows(sections, NetworkKind.VIRTUAL_INTERFACES)
    }
    if sections[NetworkKind.DX_ATTACHMENTS] is not None:
        visible_gateway_ids |= {text(row, "directConnectGatewayId") for row in _rows(sections, NetworkKind.DX_GATEWAYS)}
    hidden_gateway_ids = associated_gateway_ids - visible_gateway_ids
    if not hidden_gateway_ids or sections[NetworkKind.VIRTUAL_INTERFACES] is None:
        return
    ids = tuple(sorted(hidden_gateway_ids))
    if owner := accounts.hidden_owner(ids[0]):
        yield _owned_by_unread_account(NetworkKind.VIRTUAL_INTERFACES, ids, owner, accounts)
    else:
        why = (
            "the virtual interfaces of this gateway belong to another account, or are in regions that could not be read"
        )
        yield _missing_data(NetworkKind.VIRTUAL_INTERFACES, ids, why)


def _rows(sections: Sections, kind: NetworkKind) -> list[JsonObject]:
    rows = sections[kind]
    return rows if isinstance(rows, list) else []


def _owned_by_unread_account(kind: NetworkKind, values: tuple[str, ...], owner: str, accounts: Accounts) -> MissingData:
    why = f"it belongs to {describe_unread_account(accounts, owner)}"
    return MissingData(
        kind=kind, region="", values=values, action="sts:AssumeRole", why=why, denied=False, account=owner
    )


def _missing_data(kind: NetworkKind, values: tuple[str, ...], why: str) -> MissingData:
    return MissingData(kind=kind, region="", values=values, action=ACTIONS[kind], why=why, denied=False)
