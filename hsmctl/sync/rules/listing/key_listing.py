"""Merges what each crypto user of a cluster lists into one list of keys.

The service `KeyListings` starts with an empty `ClusterKeyListing` and adds each user's keys, error or reason for being
skipped; every `with_…` method returns a new value. So the result also says whose keys are not in it. Keys are matched
by their key reference, the number by which cloudhsm-cli identifies them.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from hsmctl.base.errors import HsmctlError, NothingTyped
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmInfo
from hsmctl.sync.rules.listing.key_count import HighestKeyCount
from hsmctl.sync.rules.listing.key_scope import KeyScope, UnlistedReason, UnlistedUser


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterKeyListing:
    """Holds the keys of a cluster, as far as hsmctl may see them. User names are in lower case."""

    keys: tuple[ReportedKey, ...] = ()
    """The keys, each once even if several users see it."""
    listed_by: tuple[str, ...] = ()
    """The crypto users that listed keys. The first is the main one of the context (the selected settings)."""
    lister: Mapping[str, str] = field(default_factory=dict)
    """By reference, the first of these users that listed a key."""
    unlisted: tuple[UnlistedUser, ...] = ()
    """Every other crypto user of the cluster, and those whose listing lacks keys."""
    errors: Mapping[str, HsmctlError] = field(default_factory=dict)
    """What failed, by user; also for a user that the context names and the cluster does not have."""
    missed_keys: int = 0
    """How many keys are lacking: the totals that cloudhsm-cli stated for these users, minus the keys it returned."""
    connected: int | None = None
    """The fewest HSMs that were connected both before and after a user's listing; None if no listing has ended."""
    count: HighestKeyCount = field(default_factory=HighestKeyCount)
    """CloudWatch's count of token keys, which shows whether unlisted users have any."""
    accepted_users: frozenset[str] = frozenset()
    """The users whose keys need not be listed: `kmsuser`, and those that the settings exempt."""

    @property
    def scope(self) -> KeyScope:
        """Whose keys were listed and whose were not, and whether CloudWatch counts more token keys than were listed.

        Session keys are left out of the number. `comparable_count` is CloudWatch's count, or None if that keeps
        changing and so equals the number of listed keys only by chance.
        """
        listed_keys = sum(key.token for key in self.keys)
        return KeyScope.of(listed_keys, self.listed_by, self.unlisted, self.count.comparable_count(listed_keys))

    @property
    def needs_no_login(self) -> bool:
        """Whether nobody listed keys, and nobody has to, because every crypto user is in `accepted_users`."""
        return not self.listed_by and bool(self.unlisted) and all(other.accepted for other in self.unlisted)

    def with_keys(self, user: str, keys: Sequence[ReportedKey], missed_keys: int = 0) -> ClusterKeyListing:
        """Return the listing with the keys of one more user.

        A key that is listed already is replaced if it lacks its owner, because a public key may show that only to the
        owner.

        Args:
            missed_keys: How many keys the cluster announced to this user and did not list.
        """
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

    def with_unlisted(self, unlisted_user: UnlistedUser) -> ClusterKeyListing:
        """Return the listing with one more user who has listed nothing."""
        unlisted_user = replace(unlisted_user, accepted=unlisted_user.user in self.accepted_users)
        return replace(self, unlisted=(*self.unlisted, unlisted_user))

    def with_error(
        self, user: str, error: HsmctlError, reason: UnlistedReason = UnlistedReason.FAILED
    ) -> ClusterKeyListing:
        """Return the listing with a user's error. The user becomes unlisted, unless its keys were listed already.

        An error has a subject (`what`) and a reason (`why`). If the subject is just this user, only the reason is kept,
        since the `UnlistedUser` names the user already.
        """
        listing = replace(self, errors={**self.errors, user: error})
        if user in self.listed_by:
            return listing
        why = error.why if error.what in (user, f"user {user}") else str(error)
        return listing.with_unlisted(UnlistedUser(user=user, reason=reason, why=why, fix=error.hint))

    def without_password(self, user: str, error: HsmctlError) -> ClusterKeyListing:
        """Return the listing with a user whose password could not be had. Declining to type it is no failure."""
        if not isinstance(error, NothingTyped):
            return self.with_error(user, error, UnlistedReason.UNREADABLE_PASSWORD)
        why = "its password was not typed"
        fix = f"to list the keys of {user}, try again and type its password"
        return self.with_unlisted(UnlistedUser(user=user, reason=UnlistedReason.NO_PASSWORD, why=why, fix=fix))

    @property
    def unaccepted_errors(self) -> dict[str, HsmctlError]:
        """Return the `errors` of the users whose keys must be listed."""
        return {user: error for user, error in self.errors.items() if user not in self.accepted_users}


def count_still_connected(before: Sequence[HsmInfo], after: Sequence[HsmInfo]) -> int:
    """Count the HSMs that were connected at both times. Two HSMs may have the same serial number."""
    return (Counter(hsm.serial for hsm in before) & Counter(hsm.serial for hsm in after)).total()
