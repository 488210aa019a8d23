"""Data that AWS silently leaves out of an answer because it belongs to another account.

If such an answer counted as complete, a working path could look blocked: a gateway would seem detached, an attachment
without a route table, a Direct Connect gateway without virtual interfaces. So incomplete data is removed from the
snapshot and reported as missing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from hsmctl.net.answers import MissingData
from hsmctl.net.needed_objects import NeededObject, text
from hsmctl.net.rules.aws_query import JsonObject, NetworkKind, SelectBy
from hsmctl.net.rules.missing_data import ACTIONS

Sections = Mapping[str, object]

_TYPES = {"PrivateVirtualInterface": "private", "TransitVirtualInterface": "transit"}


def without_incomplete(
    sections: Sections, requested: Collection[NeededObject], account: str
) -> tuple[dict[str, object], tuple[MissingData, ...]]:
    """The sections without incomplete data, and what is missing because of that."""
    complete_sections = {**sections, **_with_unseen_interfaces(sections)}
    complete_sections, holes = _without_foreign_attachments(complete_sections, account)
    for hole in _incomplete_sections(complete_sections, requested):
        complete_sections[hole.kind] = None
        holes.append(hole)
    return complete_sections, tuple(holes)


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


def _without_foreign_attachments(sections: Sections, account: str) -> tuple[dict[str, object], list[MissingData]]:
    """Remove attachments whose route table only the owner of the transit gateway can see."""
    rows = _rows(sections, NetworkKind.TRANSIT_ATTACHMENTS)
    foreign_attachments = [row for row in rows if not row.get("Association") and _owner(row) not in ("", account)]
    if not foreign_attachments:
        return dict(sections), []
    ids = tuple(text(row, "TransitGatewayAttachmentId") for row in foreign_attachments)
    gateway_id = text(foreign_attachments[0], "TransitGatewayId")
    owner = _owner(foreign_attachments[0])
    why = f"{gateway_id} belongs to account {owner}, and only that account sees its route tables"
    complete_sections = {
        **sections,
        NetworkKind.TRANSIT_ATTACHMENTS: [row for row in rows if row not in foreign_attachments],
    }
    return complete_sections, [_missing(NetworkKind.TRANSIT_ATTACHMENTS, ids, why)]


def _incomplete_sections(sections: Sections, requested: Collection[NeededObject]) -> Iterator[MissingData]:
    """Sections in which a missing object proves nothing: a route names a gateway that AWS does not show."""
    for gateway_kind, section, key in (
        (NetworkKind.VPN_GATEWAYS, NetworkKind.VPN_GATEWAYS, "VpnGatewayId"),
        (NetworkKind.TRANSIT_GATEWAYS, NetworkKind.VPC_ATTACHMENTS, "TransitGatewayId"),
    ):
        shown_ids = {text(row, key) for row in _rows(sections, gateway_kind)}
        hidden_ids = {
            value for kind, _, select_by, value in requested if kind is gateway_kind and select_by is SelectBy.BY_ID
        } - shown_ids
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
    if hidden_gateway_ids and sections[NetworkKind.VIRTUAL_INTERFACES] is not None:
        why = (
            "the virtual interfaces of this gateway belong to another account, or are in regions that could not be read"
        )
        yield _missing(NetworkKind.VIRTUAL_INTERFACES, tuple(sorted(hidden_gateway_ids)), why)


def _rows(sections: Sections, kind: NetworkKind) -> list[JsonObject]:
    rows = sections[kind]
    return rows if isinstance(rows, list) else []


def _owner(row: JsonObject) -> str:
    return text(row, "TransitGatewayOwnerId")


def _missing(kind: NetworkKind, values: tuple[str, ...], why: str) -> MissingData:
    return MissingData(kind=kind, region="", values=values, action=ACTIONS[kind], why=why, denied=False)
