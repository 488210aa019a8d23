"""Data that AWS silently leaves out of an answer because it belongs to another account.

If such an answer counted as complete, a working path could look blocked: a gateway would seem detached, an attachment
without a route table, a Direct Connect gateway without virtual interfaces. So incomplete data is removed from the
snapshot and reported as missing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from hsmctl.net.answers import MissingData
from hsmctl.net.needed_objects import NeededObject, text
from hsmctl.net.rules.accounts import Accounts
from hsmctl.net.rules.aws_query import JsonObject, NetworkKind, SelectBy
from hsmctl.net.rules.hidden_owners import unread_account
from hsmctl.net.rules.json_row import row_of
from hsmctl.net.rules.missing_data import ACTIONS

Sections = Mapping[str, object]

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
"""What a route can lead to, with the key of its id."""


def without_incomplete(
    sections: Sections, requested: Collection[NeededObject], account: str
) -> tuple[dict[str, object], tuple[MissingData, ...]]:
    """The sections without incomplete data, and what is missing because of that."""
    accounts = Accounts(row_of(sections, "snapshot"), account)
    complete_sections = {**sections, **_with_unseen_interfaces(sections), **_with_owners_attachments(sections)}
    holes = [*_hidden_associations(complete_sections, accounts), *_hidden_objects(sections, requested, accounts)]
    for hole in _incomplete_sections(complete_sections, requested, accounts):
        complete_sections[hole.kind] = None
        holes.append(hole)
    return complete_sections, tuple(holes)


def _hidden_objects(sections: Sections, requested: Collection[NeededObject], accounts: Accounts) -> list[MissingData]:
    """The VPCs, gateways, route tables and members of groups that a path needs from accounts that were not read."""
    shown_ids = {text(row, key) for kind, key in _WAYPOINTS.items() for row in _rows(sections, kind)}
    ids_by_kind_and_owner: dict[tuple[NetworkKind, str], list[str]] = {}
    for kind, _, select_by, value in sorted(requested):
        is_unseen = kind in _WAYPOINTS and select_by is SelectBy.BY_ID and value not in shown_ids
        has_unseen_members = select_by is SelectBy.BY_GROUP and accounts.hides_members(value)
        if (is_unseen or has_unseen_members) and (owner := accounts.hidden_owner(value)):
            ids_by_kind_and_owner.setdefault((kind, owner), []).append(value)
    return [_hidden(kind, tuple(ids), owner, accounts) for (kind, owner), ids in ids_by_kind_and_owner.items()]


def _with_unseen_interfaces(sections: Sections) -> dict[str, object]:
    """The virtual interfaces; for those of other accounts, what their Direct Connect gateway shows of them."""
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


def _with_owners_attachments(sections: Sections) -> dict[str, object]:
    """The attachments; of one that two accounts have shown, the row that names its route table."""
    if sections[NetworkKind.TRANSIT_ATTACHMENTS] is None:
        return {}
    rows_by_key: dict[tuple[str, str], JsonObject] = {}
    for row in _rows(sections, NetworkKind.TRANSIT_ATTACHMENTS):
        key = (text(row, "TransitGatewayId"), text(row, "TransitGatewayAttachmentId"))
        if key not in rows_by_key or row.get("Association"):
            rows_by_key[key] = row
    return {NetworkKind.TRANSIT_ATTACHMENTS: list(rows_by_key.values())}


def _hidden_associations(sections: Sections, accounts: Accounts) -> Iterator[MissingData]:
    """Attachments without a route table at a gateway of an unread account: its owner may see one."""
    ids_by_owner: dict[str, list[str]] = {}
    for row in _rows(sections, NetworkKind.TRANSIT_ATTACHMENTS):
        owner = accounts.hidden_owner(text(row, "TransitGatewayId"))
        if owner and not row.get("Association"):
            ids_by_owner.setdefault(owner, []).append(text(row, "TransitGatewayAttachmentId"))
    for owner, ids in ids_by_owner.items():
        yield _hidden(NetworkKind.TRANSIT_ATTACHMENTS, tuple(ids), owner, accounts)


def _incomplete_sections(
    sections: Sections, requested: Collection[NeededObject], accounts: Accounts
) -> Iterator[MissingData]:
    """Sections in which a missing object proves nothing: a route names a gateway that AWS does not show.

    If the gateway's owner is known, the rules can tell what is hidden from what is missing.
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
            yield _missing(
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
        yield _hidden(NetworkKind.VIRTUAL_INTERFACES, ids, owner, accounts)
    else:
        why = (
            "the virtual interfaces of this gateway belong to another account, or are in regions that could not be read"
        )
        yield _missing(NetworkKind.VIRTUAL_INTERFACES, ids, why)


def _rows(sections: Sections, kind: NetworkKind) -> list[JsonObject]:
    rows = sections[kind]
    return rows if isinstance(rows, list) else []


def _hidden(kind: NetworkKind, values: tuple[str, ...], owner: str, accounts: Accounts) -> MissingData:
    why = f"it belongs to {unread_account(accounts, owner)}"
    return MissingData(
        kind=kind, region="", values=values, action="sts:AssumeRole", why=why, denied=False, account=owner
    )


def _missing(kind: NetworkKind, values: tuple[str, ...], why: str) -> MissingData:
    return MissingData(kind=kind, region="", values=values, action=ACTIONS[kind], why=why, denied=False)
