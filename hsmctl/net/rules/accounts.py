"""Works out which AWS account owns each resource of a network snapshot, and which accounts were read.

AWS leaves the resources of other accounts out of its responses without an error. But a row that refers to such a
resource also names its owner, or is part of something that does. The path analysis uses this to tell a resource that is
hidden from one that does not exist, and the collector to choose the accounts to query.
"""

from collections.abc import Collection, Iterator, Mapping
from functools import cached_property

from hsmctl.net.rules.json_row import Row
from hsmctl.net.rules.missing_data import ACTIONS

ACCESS_SECTION = "_accounts"
"""The section of a snapshot that says which other accounts were read, and why others could not be."""

_GROUP_PAIRS = "SecurityGroups.IpPermissions.UserIdGroupPairs"
_OWNER_FIELDS = (
    ("NetworkInterfaces", "Groups.GroupId", "OwnerId"),
    ("NetworkInterfaces", "NetworkInterfaceId", "OwnerId"),
    ("NetworkInterfaces", "Attachment.InstanceId", "OwnerId"),
    (_GROUP_PAIRS, "GroupId", "UserId"),
    ("SecurityGroups", "GroupId", "OwnerId"),
    ("VpcPeeringConnections.RequesterVpcInfo", "VpcId", "OwnerId"),
    ("VpcPeeringConnections.AccepterVpcInfo", "VpcId", "OwnerId"),
    ("TransitGatewayAttachments", "ResourceId", "ResourceOwnerId"),
    ("TransitGatewayAttachments", "TransitGatewayId", "TransitGatewayOwnerId"),
    ("TransitGatewayAttachments", "Association.TransitGatewayRouteTableId", "TransitGatewayOwnerId"),
    ("TransitGatewayVpcAttachments", "VpcId", "VpcOwnerId"),
    ("TransitGatewayPeeringAttachments.RequesterTgwInfo", "TransitGatewayId", "OwnerId"),
    ("TransitGatewayPeeringAttachments.AccepterTgwInfo", "TransitGatewayId", "OwnerId"),
    ("TransitGateways", "TransitGatewayId", "OwnerId"),
    ("DxAssociations", "directConnectGatewayId", "directConnectGatewayOwnerAccount"),
    ("DxGateways", "directConnectGatewayId", "ownerAccount"),
    ("DxAttachments", "virtualInterfaceId", "virtualInterfaceOwnerAccount"),
    ("VirtualInterfaces", "virtualInterfaceId", "ownerAccount"),
    ("Subnets", "SubnetId", "OwnerId"),
    ("Subnets", "VpcId", "OwnerId"),
    ("Vpcs", "VpcId", "OwnerId"),
)
"""Where AWS names owners: the dotted paths to the rows, to the ids in a row, and to their owner. A later entry
overrides an earlier one."""

_ROUTE_TARGETS = (
    "DestinationPrefixListId",
    "GatewayId",
    "InstanceId",
    "NatGatewayId",
    "NetworkInterfaceId",
    "TransitGatewayId",
    "VpcPeeringConnectionId",
)
_PARENT_FIELDS = (
    *(("RouteTables", f"Routes.{target}", "VpcId") for target in _ROUTE_TARGETS),
    ("RouteTables", "RouteTableId", "VpcId"),
    ("NetworkAcls", "NetworkAclId", "VpcId"),
    ("NetworkInterfaces", "VpcId", "NetworkInterfaceId"),
    ("NetworkInterfaces", "SubnetId", "VpcId"),
    ("NetworkInterfaces", "Groups.GroupId", "VpcId"),
    ("SecurityGroups", "GroupId", "VpcId"),
    ("SecurityGroups", "IpPermissions.PrefixListIds.PrefixListId", "GroupId"),
    ("SecurityGroups", "IpPermissionsEgress.PrefixListIds.PrefixListId", "GroupId"),
    (_GROUP_PAIRS, "GroupId", "VpcId"),
    ("TransitGatewayAttachments", "TransitGatewayAttachmentId", "TransitGatewayId"),
    ("TransitGatewayVpcAttachments", "SubnetIds", "VpcId"),
    ("VpnGateways", "VpnGatewayId", "VpcAttachments.VpcId"),
    ("VpnConnections", "VpnConnectionId", "TransitGatewayId"),
    ("VpnConnections", "VpnConnectionId", "VpnGatewayId"),
    ("VirtualInterfaces", "virtualInterfaceId", "virtualGatewayId"),
    ("VirtualInterfaces", "virtualInterfaceId", "directConnectGatewayId"),
    ("DxAssociations", "associationId", "directConnectGatewayId"),
    ("ClientVpnEndpoints", "ClientVpnEndpointId", "VpcId"),
    ("ClientVpnEndpoints", "SecurityGroupIds", "VpcId"),
)
"""Where AWS links resources: the dotted paths to the rows, to the ids in a row, and to a parent. The owner of the
parent resource can see the resources with those ids."""
_MAX_DEPTH = 3
"""The limit for following parents, such as VPN connection, gateway, VPC; a damaged file may have cycles."""


class Accounts:
    """The owners of a snapshot's resources. The rows are searched only when an owner is first needed.

    `home` is the account that collected the snapshot, and `read` has the ids of all accounts that were read, including
    `home`. A resource's "parent" contains or uses it, as a VPC does a route table, and its "viewers" are the owners of
    its parents.
    """

    def __init__(self, snapshot: Row, home: str) -> None:
        """Read the snapshot's notes on access; `home` is the account that collected it, empty if unknown.

        `ACCESS_SECTION` has the ids of the accounts that were `read`, and a reason for each that `failed`.
        `_collection.unreadable` has a row, a "hole", for each piece of missing data: its section (`kind`), the ids that
        were asked for (`values`), the IAM `action`, the reason (`why`), and whether AWS `denied` the call. A hole names
        an `account` if the data is missing because that account owns it. If the collector dropped the whole section for
        that reason, the ids go into `hidden_ids`.
        """
        self.home = home
        self._sections = snapshot.value
        access = snapshot.row(ACCESS_SECTION)
        self.read = frozenset({home, *access.texts("read")})
        failures = access.row("failed")
        self.failures = {account: failures.text(account) for account in failures.value}
        """Why an account could not be read although the context gives access to it."""
        self.denied_actions: set[str] = set()
        """The IAM actions that AWS denied, and that a policy can allow."""
        self.hidden_ids: dict[str, tuple[str, ...]] = {}
        """By IAM action: the objects of other accounts because of which its whole section counts as unread."""
        self._transit_routes = snapshot.row("TgwRoutes").value
        self._answered_actions = {action for section, action in ACTIONS.items() if snapshot.has(section)}
        self.failed_sections: set[str] = set()
        """The sections in which data is missing for another reason than a denial."""
        self._holes: list[tuple[str, tuple[str, ...], str]] = []
        """The IAM action, the ids and the reason of everything that could not be read."""
        for hole in snapshot.row("_collection").rows("unreadable"):
            section = hole.text("kind")
            self._holes.append((ACTIONS.get(section, ""), hole.texts("values"), hole.text("why")))
            if not hole.flag("denied"):
                self.failed_sections.add(section)
            # Only a transit gateway's owner can read its routes, so a policy may not cure that denial.
            if hole.flag("denied") and section != "TgwRoutes":
                self.denied_actions.add(hole.text("action"))
            if hole.text("account") and section in ACTIONS and not snapshot.has(section):
                self.hidden_ids[ACTIONS[section]] = hole.texts("values")

    def has_failed(self, action: str) -> bool:
        """Return whether a call of this IAM action was denied or failed."""
        return any(failed_action == action for failed_action, _, _ in self._holes)

    def why_unread(self, action: str, identifiers: Collection[str]) -> str:
        """Return why the snapshot lacks the data that this IAM action reads about these resources.

        A recorded failure of the action is the reason if the action's whole section is missing, or if the failed query
        named one of the resources. Otherwise the text says only that the responses lack it, or that there are none.
        """
        is_answered = action in self._answered_actions
        for failed_action, asked_ids, why in self._holes:
            if failed_action == action and (not is_answered or set(asked_ids) & set(identifiers)):
                reason = why.rstrip(".")
                return reason if action in reason else f"{reason} ({action})"
        if is_answered:
            return f"the answers of {action} do not include it"
        return f"the snapshot has no answer of {action}"

    def owner_of(self, identifier: str) -> str:
        """Return the account that owns a resource, or else one that owns its parent; empty if unknown.

        Of several owners of parents, one that was read is preferred, and then the lowest id.
        """
        if identifier in self._owners:
            return self._owners[identifier]
        viewers = self.viewers_of(identifier)
        return min(viewers & self.read or viewers, default="")

    def stated_owner(self, identifier: str) -> str:
        """Return the account that AWS names as the owner of a resource; empty if it names none."""
        return self._owners.get(identifier, "")

    def viewers_of(self, identifier: str) -> frozenset[str]:
        """Return the accounts that can see a resource because they own what contains or uses it."""
        return frozenset(self._viewers(identifier, _MAX_DEPTH))

    def hidden_owner(self, identifier: str) -> str:
        """Return the owner of a resource if that account was not read; otherwise an empty string."""
        if not self.home:
            return ""
        owner = self.owner_of(identifier)
        if owner in self.read:
            return ""
        return owner

    def hides_members(self, group_id: str) -> bool:
        """Return whether no account that was read can list the interfaces of a security group.

        The owner of a shared VPC can list those of all participants.
        """
        return bool(self.hidden_owner(group_id)) and self.viewers_of(group_id).isdisjoint(self.read)

    @cached_property
    def neighbors(self) -> tuple[str, ...]:
        """The other accounts that own a VPC or a transit gateway which the snapshot mentions."""
        owners = {owner for identifier, owner in self._owners.items() if identifier.startswith(("vpc-", "tgw-"))}
        return tuple(sorted(owners - {self.home}))

    @property
    def unread_neighbors(self) -> tuple[str, ...]:
        """The accounts in `neighbors` that were not read; empty if the home account is unknown."""
        if not self.home:
            return ()
        return tuple(account for account in self.neighbors if account not in self.read)

    @cached_property
    def interface_owners(self) -> frozenset[str]:
        """The accounts that own a virtual interface of a Direct Connect gateway in the snapshot."""
        return frozenset(_texts_at(self._sections, "DxAttachments.virtualInterfaceOwnerAccount"))

    def _viewers(self, identifier: str, depth: int) -> Iterator[str]:
        for parent in self._parents.get(identifier, ()):
            if parent in self._owners:
                yield self._owners[parent]
            elif depth:
                yield from self._viewers(parent, depth - 1)

    @cached_property
    def _owners(self) -> dict[str, str]:
        return dict(self._ids_with_values(_OWNER_FIELDS))

    @cached_property
    def _parents(self) -> dict[str, set[str]]:
        parents: dict[str, set[str]] = {}
        for identifier, parent in self._ids_with_values(_PARENT_FIELDS):
            parents.setdefault(identifier, set()).add(parent)
        for table_id, routes in self._transit_routes.items():
            for list_id in _texts_at({"Routes": routes}, "Routes.PrefixListId"):
                parents.setdefault(list_id, set()).add(table_id)
        return parents

    def _ids_with_values(self, fields: tuple[tuple[str, str, str], ...]) -> Iterator[tuple[str, str]]:
        """Yield each resource id with its owner or parent, from the places that `fields` lists."""
        for rows_path, id_path, value_path in fields:
            for row in _values_at(self._sections, rows_path):
                for value in _texts_at(row, value_path):
                    yield from ((identifier, value) for identifier in _texts_at(row, id_path))


def _texts_at(row: object, path: str) -> list[str]:
    return [value for value in _values_at(row, path) if isinstance(value, str) and value]


def _values_at(row: object, path: str) -> list[object]:
    """Return all values at a dotted path of keys; each list on the way is replaced by its elements."""
    values = [row]
    for key in path.split("."):
        members = [value.get(key) for value in values if isinstance(value, Mapping)]
        values = []
        for member in members:
            if isinstance(member, list):
                values += member
            else:
                values.append(member)
    return values
