"""Chooses the AWS accounts to query for each resource of a network snapshot.

AWS shows most resources only to their owner. So the owner is queried if the context has a profile or role for it, and
otherwise another account that can see the resource. `NetCollector` makes a new `QueryAccounts` for each round of
queries, because each round reveals more owners.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cached_property

from hsmctl.base.settings import Context
from hsmctl.net.needed_objects import NeededObject
from hsmctl.net.rules.aws_query import NetworkKind, SelectBy
from hsmctl.net.rules.cidr import Address
from hsmctl.net.rules.snapshot import Snapshot

MAX_SEARCHED_ACCOUNTS = 20
"""Most accounts to search for a client of which only the id is known."""

_OWNER_ONLY = (NetworkKind.TRANSIT_ROUTES, NetworkKind.TRANSIT_PROPAGATIONS)
"""The kinds that no policy lets another account read, even if the transit gateway is shared with it."""


@dataclass(frozen=True, kw_only=True)
class QueryAccounts:
    """Chooses the accounts for one round of queries, from the snapshot so far."""

    snapshot: Snapshot
    context: Context
    client_ids: Collection[str]
    """The AWS ids or addresses of the clients, and the ids of their VPCs."""
    requested: Collection[NeededObject]
    """The objects that earlier rounds requested."""

    def choose_accounts(self, needed: NeededObject) -> set[str]:
        """Return the ids of the accounts to query for an object: a kind, a region, a filter type and its value.

        If the context names no other accounts, the home account is queried, except for data that only an owner can
        read. A Direct Connect list (`SelectBy.ALL`) is read in each account that owns part of such a path. An address
        is searched for with the owners of the VPCs that contain it.

        For an id, the first choice is the owner that AWS names (`stated_owner`). The second is its "viewers", the
        owners of something that contains or uses it, such as its VPC. The last is the home account; a client that is
        not there is also searched for in other accounts.

        Two shortcuts avoid opening further accounts. A security group whose owner has not been read is requested from a
        viewer that has. And a VPC is requested from the home account alone if that is among the choices.

        The set is empty if the object is known already, or if only its owner can read it and that account is not
        accessible.
        """
        kind, _, select_by, value = needed
        accounts = self.snapshot.accounts
        if not self.context.accounts and kind not in _OWNER_ONLY:
            return {accounts.home}
        if select_by is SelectBy.ALL:
            return self._filter_readable(self._direct_connect_owners) or {accounts.home}
        if select_by is SelectBy.BY_ADDRESS:
            return self._filter_readable(self._address_owners(value)) or {accounts.home}
        if self._is_known(needed):
            return set()
        owner = accounts.stated_owner(value)
        if owner and kind in _OWNER_ONLY:
            return self._filter_readable([owner])
        if kind is NetworkKind.SECURITY_GROUPS and owner not in accounts.read:
            # The owner of a shared VPC sees the groups of its participants, which saves opening their accounts.
            vpc_owners = accounts.viewers_of(value) & accounts.read
            if vpc_owners:
                return set(vpc_owners)
        readable_accounts = self._filter_readable([owner]) or self._filter_readable(accounts.viewers_of(value))
        if accounts.home in readable_accounts and value.startswith(
            "vpc-"
        ):  # other participants would show no more of it
            return {accounts.home}
        if readable_accounts:
            return readable_accounts
        if self._is_missing_client(needed):
            return {accounts.home, *self._searched_accounts}
        return {accounts.home}

    def _filter_readable(self, candidates: Iterable[str]) -> set[str]:
        return {account for account in candidates if self.can_read(account)}

    def can_read(self, account: str) -> bool:
        """Return whether this is the home account, or one with a profile or role that has not failed so far."""
        accounts = self.snapshot.accounts
        if account == accounts.home:
            return True
        return account not in accounts.failures and self.context.access_to(account) is not None

    def _is_known(self, needed: NeededObject) -> bool:
        """Return whether the object is an interface or security group that an earlier round requested and got.

        The owner of a shared VPC sees those of its participants, whose accounts then need not be queried.
        """
        kind, _, select_by, value = needed
        if needed not in self.requested:
            return False
        if kind is NetworkKind.SECURITY_GROUPS:
            return value in self.snapshot.groups
        by_name = select_by in (SelectBy.BY_ID, SelectBy.BY_INSTANCE)
        return kind is NetworkKind.INTERFACES and by_name and self.snapshot.interface_named(value) is not None

    def _is_missing_client(self, needed: NeededObject) -> bool:
        """Return whether the object is a client that the home account was asked for and does not have.

        That is so if an earlier round requested it, and the snapshot has neither an interface for it nor an owner of it
        or of what contains it (`owner_of`).
        """
        *_, value = needed
        if value not in self.client_ids or needed not in self.requested:
            return False
        return not self.snapshot.accounts.owner_of(value) and self.snapshot.interface_named(value) is None

    @cached_property
    def _searched_accounts(self) -> list[str]:
        """The accessible accounts in which to search for a missing client.

        Those that the context lists come first, then the owners of the VPCs that the HSMs' routes lead to.
        """
        candidates = dict.fromkeys((*self.context.accounts, *self.snapshot.accounts.neighbors))
        with_access = [account for account in candidates if self.context.access_to(account)]
        return [account for account in with_access[:MAX_SEARCHED_ACCOUNTS] if self.can_read(account)]

    def _address_owners(self, address: str) -> list[str]:
        parsed_address = Address.parse(address)
        return [vpc.owner_id for vpc in self.snapshot.vpcs.values() if vpc.cidr_of(parsed_address)]

    @cached_property
    def _direct_connect_owners(self) -> set[str]:
        """The accounts that own a gateway or a virtual interface on a Direct Connect path.

        Direct Connect cannot filter its lists, so they are read in each of these accounts.
        """
        accounts = self.snapshot.accounts
        gateway_kinds = (NetworkKind.DX_ASSOCIATIONS, NetworkKind.DX_GATEWAYS)
        gateway_ids = {value for kind, _, _, value in self.requested if kind in gateway_kinds}
        owners = {accounts.owner_of(gateway_id) or accounts.home for gateway_id in gateway_ids}
        return owners | accounts.interface_owners
