"""The search for the region of a profile's clusters, which tells a refusal from an empty region."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, existing_clusters
from hsmctl.aws.errors import NOT_ENABLED, UNKNOWN_CREDENTIALS, IamDenial
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import each
from hsmctl.base.text_format import some
from hsmctl.connection import Connection


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionSearch:
    """Holds the regions that have clusters, and those that could not be read; the profile's own comes first."""

    clusters: Mapping[str, Sequence[Cluster]]
    errors: Mapping[str, HsmctlError]

    @property
    def unread(self) -> str:
        """Return the regions in which clusters may have been missed, with the reasons; empty if there are none."""
        regions_by_reason: dict[str, list[str]] = {}
        for region, error in self.errors.items():
            if not _may_be_disabled(error):
                reason = "no answer" if isinstance(error, Unreachable) else error.what
                regions_by_reason.setdefault(reason, []).append(region)
        return "; ".join(f"{some(regions)} ({reason})" for reason, regions in regions_by_reason.items())


def search_regions(connection: Connection) -> RegionSearch:
    """Look in the connection's region, and in all others unless it has a cluster.

    Raises:
        HsmctlError: no region could be read, for example because the credentials are missing or have expired.
    """
    own_region = connection.context.region
    clusters: dict[str, Sequence[Cluster]] = {}
    errors: dict[str, HsmctlError] = {}
    if own_region:
        try:
            clusters[own_region] = connection.account.clusters()
        except (IamDenial, Unreachable) as error:
            errors[own_region] = error
    if not any(clusters.values()):
        aws = connection.aws
        others = [region for region in aws.regions() if region != own_region]
        outcomes = each(others, lambda region: aws.plane_in(region, 1).clusters(()), clock=connection.clock)
        for region, outcome in sorted(dict(outcomes).items()):
            if isinstance(outcome, Failed):
                errors[region] = outcome.error
            else:
                clusters[region] = existing_clusters(outcome.value)
    if not clusters:
        raise min(errors.values(), key=lambda error: (isinstance(error, Unreachable), _may_be_disabled(error)))
    return RegionSearch(clusters={region: listed for region, listed in clusters.items() if listed}, errors=errors)


def _may_be_disabled(error: HsmctlError) -> bool:
    return error.what in (NOT_ENABLED, UNKNOWN_CREDENTIALS)
