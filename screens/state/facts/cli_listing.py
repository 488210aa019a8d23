"""`CliListing`, the one dated reading of a cluster's keys. A sync check or the Keys screen supplies it."""

from collections.abc import Hashable, Iterable
from datetime import datetime
from typing import NamedTuple

from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.listing.key_listing import ClusterKeyListing
from hsmctl.sync.rules.listing.key_scope import UnlistedReason


class CliListing(NamedTuple):
    """What cloudhsm-cli reports of the keys of all crypto users."""

    listing: ClusterKeyListing
    connected: int
    """The number of HSMs that cloudhsm-cli was connected to."""
    at: datetime
    """When the listing began."""
    epoch: int = 0
    hsm_ids: frozenset[str] = frozenset()
    """The HSMs that were active."""
    gaps: frozenset[Hashable] = frozenset()
    """The differences in key counts that were known. The listing cannot show which key is behind a later one."""


def count_gaps(problems: Iterable[Problem]) -> frozenset[Hashable]:
    """Return the ids of the problems that say that CloudWatch's key counts differ between HSMs."""
    return frozenset(problem.identity for problem in problems if problem.about == KEY_METRIC)


def listing_of_check(evidence: ClusterEvidence, began: datetime) -> CliListing | None:
    """Return the keys that a sync check has listed; None if it listed none, or ran out of time halfway."""
    if evidence.keys is None or any(user.reason is UnlistedReason.PARTLY_LISTED for user in evidence.unlisted):
        return None
    listing = ClusterKeyListing(
        keys=evidence.keys,
        listed_by=evidence.as_users,
        lister=evidence.listed_by,
        unlisted=evidence.unlisted,
        errors=evidence.failed_logins,
        count=evidence.highest_key_count,
    )
    connected = len(evidence.active) if evidence.sees_every_hsm else 0
    return CliListing(listing, connected, began, hsm_ids=frozenset(evidence.active))
