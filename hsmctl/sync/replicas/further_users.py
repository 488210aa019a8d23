"""Chooses the additional crypto users as whom a comparison over PKCS#11 reads a cluster.

A login shows only that user's keys. So `replica_check.py` reads each replica as its *own user*, the one configured for
it, and then as these *further users*. PKCS#11 cannot list users, so they come from cloudhsm-cli on a client host, or
else from the settings.

The caller starts with `read_ahead`. For each replica it asks `logins` for the further users, and reports each one that
fails to `add_failure`. At the end `restrict_to_common_users` makes the readings comparable, and `key_scopes` says whose
keys they cover.

User names are compared in lower case.
"""

import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace

from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import FanOut, run_within
from hsmctl.connection import Connection
from hsmctl.sync.listing.key_listing import KeyListings, ListingLogins
from hsmctl.sync.rules.checking.required_keys import user_failures
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser
from hsmctl.sync.rules.replicas.user_keys import key_count, without_users
from hsmctl.token.login import Login
from hsmctl.token.rules.replica import Inventory, Reading, Replica

_logger = logging.getLogger(__name__)
_PART_FOR_USERS = 1 / 3
"""The part of the remaining time in which a client host must list a cluster's users."""


class FurtherUsers:
    """Tracks the further users of one comparison, and which of them failed. Its threads share it.

    All replicas must be compared as the same users: if `billing` can log in to one cluster but not to the other, its
    keys would seem to be missing there. So such a user is left out everywhere. A token outside a cluster has a single
    user, so a comparison with such a token uses no further users (`_reads_others` is false).

    `_logins` gets a cluster's `ListingLogins` on first use, and later only failures are added to it. `_has_user_list`
    holds the clusters whose users cloudhsm-cli could list. Any other cluster falls back on `_named_logins`, the users
    that its settings name. Replicas that cannot be read yet (`absent`) are ignored.
    """

    def __init__(self, connection: Connection, replicas: Sequence[Replica], own_logins: Mapping[str, Login]) -> None:
        """Prepare the logins, and ask now for the passwords that are not stored.

        Args:
            own_logins: The configured login of each replica, by replica name.
        """
        self._connection = connection
        self._listings = connection.use(KeyListings)
        self._reads_others = all(replica.cluster_id for replica in replicas)
        self._replicas = [replica for replica in replicas if replica.cluster_id and not replica.absent]
        self._own_users = {name: login.user.lower() for name, login in own_logins.items()}
        self._locks = {replica.cluster_id: threading.Lock() for replica in self._replicas}
        self._failure_lock = threading.Lock()
        self._logins: dict[str, ListingLogins] = {}
        self._has_user_list: set[str] = set()
        self._named_logins = {cluster_id: self._read_configured_logins(cluster_id) for cluster_id in self._locks}

    def read_ahead(self, deadline: float) -> None:
        """Start to list the users of real clusters in the background.

        Single HSMs are skipped: they report their total of objects, which shows whether further users are needed at
        all.
        """
        cluster_ids = list({replica.cluster_id for replica in self._replicas if not replica.is_single_hsm})
        FanOut(cluster_ids, lambda cluster_id: self._logins_of(cluster_id, deadline), self._connection.clock)

    def logins(self, replica: Replica, inventory: Inventory, deadline: float) -> Sequence[Login]:
        """Return the logins that may show more keys than `inventory`, which the replica's own user has read.

        There are none for a token outside a cluster. Nor are there any if the own user saw as many objects as the
        replica has in total, and the settings name no further user. Users who have failed earlier in this comparison
        are left out.
        """
        cluster_id = replica.cluster_id
        if not cluster_id:
            return ()
        sees_all = inventory.total == key_count(replica, inventory)
        if sees_all and not self._configured_further_users(cluster_id):
            return ()
        logins = self._logins_of(cluster_id, deadline)
        return [login for login in logins.logins if login.user.lower() not in logins.left_out.errors]

    def add_failure(self, replica: Replica, user: str, error: HsmctlError) -> None:
        """Leave a user out of the comparison."""
        with self._failure_lock:
            logins = self._logins[replica.cluster_id]
            if user not in logins.left_out.errors:
                self._logins[replica.cluster_id] = replace(logins, left_out=logins.left_out.with_error(user, error))

    def restrict_to_common_users(self, readings: Sequence[Reading]) -> list[Reading]:
        """Return the readings without the keys of users who could not be listed on every cluster that has them."""
        left_out = self._users_to_leave_out()
        return [without_users(reading, left_out) for reading in readings]

    def key_scopes(self, readings: Sequence[Reading]) -> Mapping[str, KeyScope]:
        """Return whose keys the readings cover, by the id of each cluster of which a replica was read.

        Args:
            readings: The result of `restrict_to_common_users`.
        """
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
        """Return whose keys of one cluster were compared, and why those of the other users were not.

        The number of listed keys is set against the total that the HSMs report, or else against CloudWatch's count.

        A user whose keys are not in the inventories is *unlisted*. If the user could not log in to this cluster,
        `left_out` has the reason already. Every other further user is first added with the reason that another cluster
        did not list it, and then all users that the inventories cover are removed. What keeps that reason are the users
        whom `restrict_to_common_users` dropped.

        The unlisted users are given as None, which means unknown, in two cases: the cluster's users could not be read,
        or every known user was listed and an HSM still has more objects.
        """
        listed_keys = max(key_count(replica, inventory) for replica, inventory in inventories)
        listed_by = list(dict.fromkeys(user for _, inventory in inventories for user in inventory.users))
        logins = self._logins.get(cluster_id, ListingLogins((), ClusterKeyListing()))
        totals = [inventory.total for _, inventory in inventories if inventory.total is not None]
        counted_keys = max(totals, default=logins.left_out.count.comparable_count(listed_keys))
        if cluster_id not in self._has_user_list:
            return KeyScope.of(listed_keys, listed_by, None, counted_keys)
        why = "another side of the comparison did not list this user's keys"
        left_out = logins.left_out
        for user in {login.user.lower() for login in logins.logins} - {
            unlisted_user.user for unlisted_user in left_out.unlisted
        }:
            left_out = left_out.with_unlisted(UnlistedUser(user=user, reason=UnlistedReason.NOT_ASKED, why=why))
        unlisted_users = [unlisted_user for unlisted_user in left_out.unlisted if unlisted_user.user not in listed_by]
        if not unlisted_users and max(totals, default=0) > listed_keys:  # an HSM's own total is never outdated
            return KeyScope.of(listed_keys, listed_by, None, counted_keys)
        return KeyScope.of(listed_keys, listed_by, unlisted_users, counted_keys)

    def _users_to_leave_out(self) -> set[str]:
        """Return the users whose keys must be dropped from all readings, because a cluster did not list them.

        For a cluster whose users are known, these are its `unlisted` users. A cluster whose users could not be read may
        have any user, so everyone who logs in to another cluster but not to this one counts too. A cluster's own users
        never count, because their keys are read anyway.
        """
        all_logins = dict(self._logins)
        attempted_users = {login.user.lower() for logins in all_logins.values() for login in logins.logins}
        users: set[str] = set()
        for cluster_id, logins in all_logins.items():
            unlisted = {unlisted_user.user for unlisted_user in logins.left_out.unlisted}
            if cluster_id not in self._has_user_list:
                unlisted |= attempted_users - {login.user.lower() for login in logins.logins}
            users |= unlisted - self._own_users_of(cluster_id)
        return users

    def _logins_of(self, cluster_id: str, deadline: float) -> ListingLogins:
        """Return a cluster's further logins, which are chosen on the first call.

        If the cluster's users cannot be listed, only the users that the settings name log in.
        """
        with self._locks[cluster_id]:
            if cluster_id not in self._logins:
                clock = self._connection.clock
                until = clock.monotonic() + (deadline - clock.monotonic()) * _PART_FOR_USERS
                try:
                    logins = run_within(
                        lambda: self._choose_logins(cluster_id, until), "user list", clock=clock, deadline=until
                    )
                    self._has_user_list.add(cluster_id)
                except HsmctlError as error:
                    _logger.info("the users of %s were not read: %s", cluster_id, error)
                    logins = self._named_logins[cluster_id]
                self._logins[cluster_id] = logins
            return self._logins[cluster_id]

    @asking(Asking.CHECK)
    def _choose_logins(self, cluster_id: str, deadline: float) -> ListingLogins:
        """List the cluster's users with cloudhsm-cli, and return the logins of the further ones.

        `KeyListings.logins` reads the passwords of the users in `only`, and puts all other crypto users into
        `left_out`. That includes the own users, so they are subtracted afterwards. If a user still remains left out,
        AWS's key count is added, which shows how many keys stay unseen.
        """
        with self._connection.console.open(cluster_id) as console:
            users = console.users()
        wanted_users: set[str] = set()
        if self._reads_others:
            wanted_users = {
                *(user.name for user in users),
                *self._configured_further_users(cluster_id),
            } - self._own_users_of(cluster_id)
        logins = self._listings.logins(cluster_id, users, only=wanted_users)
        left_out_users = {unlisted_user.user for unlisted_user in logins.left_out.unlisted} - self._own_users_of(
            cluster_id
        )
        # In the lab (`hsms_are_tokens`) each HSM reports its own total, so AWS's count is not needed.
        if not left_out_users or self._connection.context.conveniences.hsms_are_tokens:
            return logins
        count = self._listings.count(self._connection.account.find_in_any_region(cluster_id), deadline=deadline)
        return replace(logins, left_out=replace(logins.left_out, count=count))

    def _read_configured_logins(self, cluster_id: str) -> ListingLogins:
        """Return the logins of the further users that a cluster's settings name."""
        logins = []
        left_out = self._listings.empty_listing(cluster_id)
        for user in self._configured_further_users(cluster_id) if self._reads_others else ():
            try:
                logins.append(self._connection.logins.get(cluster_id, user))
            except Interrupted:
                raise
            except HsmctlError as error:
                left_out = left_out.without_password(user, error)
        return ListingLogins(tuple(logins), left_out)

    def _configured_further_users(self, cluster_id: str) -> list[str]:
        own_users = self._own_users_of(cluster_id)
        return [user for user in self._connection.logins.named_users(cluster_id) if user not in own_users]

    def _own_users_of(self, cluster_id: str) -> set[str]:
        """Return the users that the cluster's replicas log in as anyway."""
        return {self._own_users[replica.name] for replica in self._replicas if replica.cluster_id == cluster_id}
