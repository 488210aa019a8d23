"""Finds out which other crypto users exist on a cluster, and which of them has a key that was not found.

A crypto user sees only its own keys, those shared with it, and public keys. Key commands use this service only to
improve their messages, for example to suggest --crypto-user. No key is used, no password is prompted for, and callers
ignore a failure.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from hsmctl.base.evidence import Ok
from hsmctl.base.fanout import FanOut, run_within
from hsmctl.base.time_limit import deadline_for_extras
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import INCONSISTENT
from hsmctl.key.finding.all_users import key_from_report
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.listing.key_scope import UnlistedReason
from hsmctl.token.login import Login
from hsmctl.token.rules.key import text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.replica import Replica

_GRACE_SECONDS = 1.0
"""Extra seconds after the deadline in which a search can still return its partial result."""


class PossibleOwners(NamedTuple):
    """The other crypto users that have a key, or may have it."""

    owners: tuple[str, ...]
    not_searched: tuple[str, ...]
    """The users whose keys could not be searched, except KMS's user, as whom nobody else may log in."""
    is_inconsistent: bool
    """Whether the command's own user has such a key, but not on every HSM."""


class KeyOwners(Service):
    """Asks cloudhsm-cli about the other crypto users of a cluster."""

    def prefetch_users(self, cluster_id: str) -> Callable[[], tuple[str, ...] | None]:
        """Start reading the names of the crypto users in the background; this needs no login.

        Return a function that waits for the names, and gives None if they could not be read.
        """
        _ = self.connection.clients, self.connection.console  # create them now, so that both threads use one connection
        reading = FanOut([cluster_id], self._read_user_names, self.clock)

        def users() -> tuple[str, ...] | None:
            for _, outcome in reading.outcomes(deadline_for_extras(self.clock)):
                if isinstance(outcome, Ok):
                    return outcome.value
            return None

        return users

    def search(self, replica: Replica, name: KeyName, seconds: float) -> PossibleOwners:
        """Find out why PKCS#11 did not find a key, by listing the matching keys with cloudhsm-cli.

        cloudhsm-cli lists as the command's user, and as every user whose password is stored. A match that the command's
        user cannot see gives an entry in `owners`, unless its owner is not reported (empty). A match that this user can
        see, but whose `coverage` shows that the HSMs disagree about it, sets `is_inconsistent`.

        Raises HsmctlError if no client host could list the cluster's users.

        Args:
            replica: The cluster or HSM on which the key was not found. It gives the cluster's id and the command's
                user.
            name: The key as the operator named it: by label, id, fingerprint, URI or key reference.
            seconds: The time limit for the search.
        """
        login = self.connection.logins.get(replica)
        user = login.user.lower()
        deadline = self.clock.monotonic() + seconds
        list_keys = partial(self._list_keys, replica.cluster_id, login, name, deadline)
        listing = run_within(list_keys, "the client host", clock=self.clock, deadline=deadline + _GRACE_SECONDS)
        named = [key for key in listing.keys if _has_name(key, name)]
        is_inconsistent = any(key.is_visible_to(user) and key.coverage == INCONSISTENT for key in named)
        owners = {key.owner for key in named if not key.is_visible_to(user)} - {""}
        # `listing.unlisted` are the crypto users whose keys were not listed, or not all of them.
        unlisted = (other.user for other in listing.unlisted if other.reason is not UnlistedReason.KMS)
        return PossibleOwners(tuple(sorted(owners)), tuple(sorted(set(unlisted) - {user})), is_inconsistent)

    def _read_user_names(self, cluster_id: str) -> tuple[str, ...]:
        with self.connection.console.open(cluster_id) as console:
            return tuple(user.name for user in console.users() if user.may_own_keys)

    def _list_keys(self, cluster_id: str, login: Login, name: KeyName, deadline: float) -> ClusterKeyListing:
        listings = self.use(KeyListings)
        with self.connection.console.open(cluster_id) as console:
            logins = listings.logins(cluster_id, console.users(), first=login)
            return listings.list_on_console(console, logins, deadline=deadline, having=_cli_filter_for(name))


def _cli_filter_for(name: KeyName) -> dict[str, str]:
    """Return the filter of cloudhsm-cli for a name; it has none for fingerprints."""
    if name.reference:
        return {"key-reference": name.reference}
    if name.uri.key_id:
        return {"id": f"0x{name.uri.key_id.hex()}"}
    if name.uri.label:
        return {"label": text(name.uri.label)}
    return {}


def _has_name(key: ReportedKey, name: KeyName) -> bool:
    """Return whether the name matches the key: by key reference, or by the label, id, class and fingerprint in it."""
    return key.reference == name.reference or name.fits(key_from_report(key, key.owner))
