"""Whose keys a command does not see: a crypto user sees only its own keys, those shared with it, and public keys.

This only finds out what to tell the operator. No key is used, no password is asked for, and a failure is no error.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import FanOut, within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.key.all_keys import as_listed
from hsmctl.sync.key_listing import KeyListings
from hsmctl.sync.rules.key_listing import ClusterKeyListing
from hsmctl.sync.rules.key_scope import UnlistedReason
from hsmctl.token.login import Login
from hsmctl.token.rules.key import text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica

_CLOSING_SECONDS = 1.0
"""The time after its deadline in which a search hands over what it has."""


class PossibleOwners(NamedTuple):
    """The other crypto users that have a key, or may have it."""

    owners: tuple[str, ...]
    not_searched: tuple[str, ...]
    """Without KMS's user, as whom nobody else logs in."""
    is_inconsistent: bool
    """Whether the user itself has such a key, but not on every HSM."""


class KeyOwners(Service):
    """Asks cloudhsm-cli about the other crypto users of a cluster."""

    def users_ahead(self, cluster_id: str) -> Callable[[], tuple[str, ...] | None]:
        """Start to read the names of the crypto users, which needs no login; the result gives them, or None."""
        _ = self.connection.clients, self.connection.console  # made now, so that both threads use one connection
        reading = FanOut([cluster_id], self._users, self.clock)

        def users() -> tuple[str, ...] | None:
            for _, outcome in reading.outcomes(deadline_for_extras(self.clock)):
                if isinstance(outcome, Ok):
                    return outcome.value
            return None

        return users

    def search(self, replica: Replica, name: KeyName, seconds: float) -> PossibleOwners:
        """Look for a key that the replica's user does not see, as that user and the others whose passwords are stored.

        Raises:
            HsmctlError: no client host could list the cluster's users.
        """
        login = self.connection.login(replica)
        user = login.user.lower()
        deadline = self.clock.monotonic() + seconds
        list_keys = partial(self._list_keys, replica.cluster_id, login, name, deadline)
        listing = within(list_keys, "the client host", clock=self.clock, deadline=deadline + _CLOSING_SECONDS)
        named = [key for key in listing.keys if _has_name(key, name)]
        is_inconsistent = any(key.is_visible_to(user) and key.coverage == INCONSISTENT for key in named)
        owners = {key.owner for key in named if not key.is_visible_to(user)} - {""}
        unlisted = (other.user for other in listing.unlisted if other.reason is not UnlistedReason.KMS)
        return PossibleOwners(tuple(sorted(owners)), tuple(sorted(set(unlisted) - {user})), is_inconsistent)

    def _users(self, cluster_id: str) -> tuple[str, ...]:
        with self.connection.console.open(cluster_id) as console:
            return tuple(user.name for user in console.users() if user.may_own_keys)

    def _list_keys(self, cluster_id: str, login: Login, name: KeyName, deadline: float) -> ClusterKeyListing:
        listings = self.use(KeyListings)
        with self.connection.console.open(cluster_id) as console:
            logins = listings.logins(cluster_id, console.users(), first=login)
            return listings.through(console, logins, deadline=deadline, having=_attributes_in(name))


def _attributes_in(name: KeyName) -> dict[str, str]:
    """Return the filter of cloudhsm-cli for a name; it has none for fingerprints."""
    if name.reference:
        return {"key-reference": name.reference}
    if name.uri.key_id:
        return {"id": f"0x{name.uri.key_id.hex()}"}
    if name.uri.label:
        return {"label": text(name.uri.label)}
    return {}


def _has_name(key: ReportedKey, name: KeyName) -> bool:
    return key.reference == name.reference or name.fits(as_listed(key, key.owner))
