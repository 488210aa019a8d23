"""The keys of a cluster, joined from what each of its crypto users lists."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.base.errors import HsmctlError
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.rules.key_count import KeyCount
from hsmctl.sync.rules.key_scope import KeyScope, UnlistedReason, UnlistedUser


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterKeyListing:
    """Holds the keys of a cluster, as far as hsmctl may see them. User names are in lower case."""

    keys: tuple[ReportedKey, ...] = ()
    """Each key once."""
    listed_by: tuple[str, ...] = ()
    """The crypto users that listed keys, the context's own first."""
    lister: Mapping[str, str] = field(default_factory=dict)
    """By reference, the first of these users that listed a key."""
    unlisted: tuple[UnlistedUser, ...] = ()
    """Every other crypto user of the cluster, and those whose listing lacks keys."""
    errors: Mapping[str, HsmctlError] = field(default_factory=dict)
    """What failed, by user; also for a user that the context names and the cluster does not have."""
    missed_keys: int = 0
    """How many keys the cluster announced to these users and did not list."""
    count: KeyCount = field(default_factory=KeyCount)
    accepted_users: frozenset[str] = frozenset()
    """The users whose keys need not be listed."""

    @property
    def scope(self) -> KeyScope:
        """Return what the listing covers."""
        listed_keys = sum(key.token for key in self.keys)
        return KeyScope.of(listed_keys, self.listed_by, self.unlisted, self.count.beside(listed_keys))

    @property
    def needs_no_login(self) -> bool:
        """Whether nobody listed keys, and those of every crypto user may be compared by count."""
        return not self.listed_by and bool(self.unlisted) and all(other.accepted for other in self.unlisted)

    def with_keys(self, user: str, keys: Sequence[ReportedKey], missed_keys: int = 0) -> ClusterKeyListing:
        """Return the listing with the keys of one more user. A public key may show its owner only to that owner."""
        by_reference = {key.reference: key for key in self.keys}
        lister = dict(self.lister)
        for key in keys:
            lister.setdefault(key.reference, user)
            if key.reference not in by_reference or not by_reference[key.reference].owners:
                by_reference[key.reference] = key
        unlisted = self.unlisted
        if missed_keys:
            why = f"only {len(keys):,} of {len(keys) + missed_keys:,} keys were listed"
            unlisted += (UnlistedUser(user=user, reason=UnlistedReason.PARTLY_LISTED, why=why, fix="try again"),)
        return replace(
            self,
            keys=tuple(by_reference.values()),
            listed_by=(*self.listed_by, user),
            lister=lister,
            unlisted=unlisted,
            missed_keys=self.missed_keys + missed_keys,
        )

    def with_unlisted(self, other: UnlistedUser) -> ClusterKeyListing:
        """Return the listing with one more user who has listed nothing."""
        other = replace(other, accepted=other.user in self.accepted_users)
        return replace(self, unlisted=(*self.unlisted, other))

    def with_error(
        self, user: str, error: HsmctlError, reason: UnlistedReason = UnlistedReason.FAILED
    ) -> ClusterKeyListing:
        """Return the listing with a failure. It leaves the user out, unless the keys were listed before it."""
        listing = replace(self, errors={**self.errors, user: error})
        if user in self.listed_by:
            return listing
        why = error.why if error.what in (user, f"user {user}") else str(error)
        return listing.with_unlisted(UnlistedUser(user=user, reason=reason, why=why, fix=error.hint))

    @property
    def unaccepted_errors(self) -> dict[str, HsmctlError]:
        """Return the `errors` of the users whose keys must be listed."""
        return {user: error for user, error in self.errors.items() if user not in self.accepted_users}
