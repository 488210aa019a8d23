"""The other crypto users of the clusters in a comparison over PKCS#11, where each login shows only its user's keys."""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace

from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import FanOut, within
from hsmctl.connection import Connection
from hsmctl.sync.key_listing import KeyListings, ListingLogins
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.sync.rules.key_scope import KeyScope, UnlistedReason, UnlistedUser
from hsmctl.sync.rules.replicas.user_keys import key_count, without_users
from hsmctl.sync.rules.required_keys import user_failures
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Inventory, Reading, Replica

_logger = logging.getLogger(__name__)
_PART_FOR_USERS = 1 / 3
"""The part of the remaining time in which a client host must list a cluster's users."""


class FurtherUsers:
    """Serves one comparison. Its replicas are read as the same users, or a key would seem to be missing.

    A token outside a cluster has a single user, so it is compared with only one user of a cluster.
    """

    def __init__(self, connection: Connection, replicas: Sequence[Replica], own_logins: Mapping[str, Login]) -> None:
        """Prepare the logins, and ask now for the passwords that are not stored."""
        self._connection = connection
        self._listings = connection.use(KeyListings)
        self._reads_others = all(replica.cluster_id for replica in replicas)
        self._replicas = [replica for replica in replicas if replica.cluster_id and not replica.absent]
        self._own_users = {name: login.user.lower() for name, login in own_logins.items()}
        self._locks = {replica.cluster_id: threading.Lock() for replica in self._replicas}
        self._failure_lock = threading.Lock()
        self._logins: dict[str, ListingLogins] = {}
        self._has_user_list: set[str] = set()
        self._named_logins = {cluster_id: self._read_named(cluster_id) for cluster_id in self._locks}

    def read_ahead(self, deadline: float) -> None:
        """Start to read the users of real clusters; a single HSM says itself whether it has keys of others."""
        cluster_ids = list({replica.cluster_id for replica in self._replicas if not replica.is_single_hsm})
        FanOut(cluster_ids, lambda cluster_id: self._logins_of(cluster_id, deadline), self._connection.clock)

    def logins(self, replica: Replica, inventory: Inventory, deadline: float) -> Sequence[Login]:
        """Return the users who can show more of a replica than this inventory by its own user."""
        cluster_id = replica.cluster_id
        if not cluster_id:
            return ()
        sees_all = inventory.total == key_count(replica, inventory)
        if sees_all and not self._named_others(cluster_id):
            return ()
        logins = self._logins_of(cluster_id, deadline)
        return [login for login in logins.logins if login.user.lower() not in logins.left_out.errors]

    def add_failure(self, replica: Replica, user: str, error: HsmctlError) -> None:
        """Leave a user out of the comparison."""
        with self._failure_lock:
            logins = self._logins[replica.cluster_id]
            if user not in logins.left_out.errors:
                self._logins[replica.cluster_id] = replace(logins, left_out=logins.left_out.with_error(user, error))

    def comparable(self, readings: Sequence[Reading]) -> list[Reading]:
        """Return the readings without the users that one of the clusters has and did not list."""
        left_out = self._left_out()
        return [without_users(reading, left_out) for reading in readings]

    def key_scopes(self, readings: Sequence[Reading]) -> Mapping[str, KeyScope]:
        """Return what comparable readings cover of each cluster of which a replica was read."""
        scopes = {}
        for cluster_id in self._locks:
            inventories = [
                (reading.replica, reading.outcome.value)
                for reading in readings
                if reading.replica.cluster_id == cluster_id and isinstance(reading.outcome, Ok)
            ]
            if inventories:
                scopes[cluster_id] = self._key_scope(cluster_id, inventories)
        return scopes

    def failures(self) -> tuple[str, ...]:
        """Return why users could not list their keys, apart from those whose keys need not be listed."""
        sentences = []
        for logins in list(self._logins.values()):
            sentences += user_failures(logins.left_out)
        return tuple(sentences)

    def _key_scope(self, cluster_id: str, inventories: Sequence[tuple[Replica, Inventory]]) -> KeyScope:
        listed_keys = max(key_count(replica, inventory) for replica, inventory in inventories)
        listed_by = list(dict.fromkeys(user for _, inventory in inventories for user in inventory.users))
        logins = self._logins.get(cluster_id, ListingLogins((), ClusterKeyListing()))
        totals = [inventory.total for _, inventory in inventories if inventory.total is not None]
        counted_keys = max(totals, default=logins.left_out.count.beside(listed_keys))
        if cluster_id not in self._has_user_list:
            return KeyScope.of(listed_keys, listed_by, None, counted_keys)
        why = "another side of the comparison did not list this user's keys"
        left_out = logins.left_out
        for user in {login.user.lower() for login in logins.logins} - {other.user for other in left_out.unlisted}:
            left_out = left_out.with_unlisted(UnlistedUser(user=user, reason=UnlistedReason.NOT_ASKED, why=why))
        others = [other for other in left_out.unlisted if other.user not in listed_by]
        if not others and max(totals, default=0) > listed_keys:  # an HSM's own total is never outdated
            return KeyScope.of(listed_keys, listed_by, None, counted_keys)
        return KeyScope.of(listed_keys, listed_by, others, counted_keys)

    def _left_out(self) -> set[str]:
        """Return the users that a cluster has, or may have, and did not list."""
        all_logins = dict(self._logins)
        asked = {login.user.lower() for logins in all_logins.values() for login in logins.logins}
        users: set[str] = set()
        for cluster_id, logins in all_logins.items():
            unlisted = {other.user for other in logins.left_out.unlisted}
            if cluster_id not in self._has_user_list:
                unlisted |= asked - {login.user.lower() for login in logins.logins}
            users |= unlisted - self._users_of(cluster_id)
        return users

    def _logins_of(self, cluster_id: str, deadline: float) -> ListingLogins:
        """Choose a cluster's logins once. Without its list of users, only those that the settings name log in."""
        with self._locks[cluster_id]:
            if cluster_id not in self._logins:
                clock = self._connection.clock
                until = clock.monotonic() + (deadline - clock.monotonic()) * _PART_FOR_USERS
                try:
                    logins = within(lambda: self._choose(cluster_id, until), "user list", clock=clock, deadline=until)
                    self._has_user_list.add(cluster_id)
                except HsmctlError as error:
                    _logger.info("the users of %s were not read: %s", cluster_id, error)
                    logins = self._named_logins[cluster_id]
                self._logins[cluster_id] = logins
            return self._logins[cluster_id]

    def _choose(self, cluster_id: str, deadline: float) -> ListingLogins:
        """Return the logins among the cluster's users; if some are left out, with AWS's count of keys."""
        with self._connection.console.open(cluster_id) as console:
            users = console.users()
        only: set[str] = set()
        if self._reads_others:
            only = {*(user.name for user in users), *self._named_others(cluster_id)} - self._users_of(cluster_id)
        logins = self._listings.logins(cluster_id, users, may_prompt=True, only=only)
        leaves_out = {other.user for other in logins.left_out.unlisted} - self._users_of(cluster_id)
        if not leaves_out or self._connection.context.conveniences.hsms_are_tokens:
            return logins
        count = self._listings.count(self._connection.account.anywhere(cluster_id), deadline=deadline)
        return replace(logins, left_out=replace(logins.left_out, count=count))

    def _read_named(self, cluster_id: str) -> ListingLogins:
        """Return the logins of the further users that a cluster's settings name."""
        logins = []
        left_out = self._listings.empty_listing(cluster_id)
        for user in self._named_others(cluster_id) if self._reads_others else ():
            try:
                logins.append(self._connection.user_login(cluster_id, user))
            except Interrupted:
                raise
            except HsmctlError as error:
                left_out = left_out.with_error(user, error, UnlistedReason.UNREADABLE_PASSWORD)
        return ListingLogins(tuple(logins), left_out)

    def _named_others(self, cluster_id: str) -> list[str]:
        own_users = self._users_of(cluster_id)
        return [user for user in self._connection.named_crypto_users(cluster_id) if user not in own_users]

    def _users_of(self, cluster_id: str) -> set[str]:
        """Return the users that the cluster's replicas log in as anyway."""
        return {self._own_users[replica.name] for replica in self._replicas if replica.cluster_id == cluster_id}
