"""Searches the AWS regions for clusters, so that `config setup` can propose a region.

`AccountSetup` calls `search_regions` if the region was not chosen explicitly. The result keeps regions that could not
be read apart from regions without clusters, so that a denied request is never reported as "no cluster".
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hsmctl.aws.cluster import Cluster, existing_clusters
from hsmctl.aws.errors import IamDenial, RegionNotEnabled, UnknownCredentials
from hsmctl.base.errors import HsmctlError, Unreachable
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.text_format import list_names
from hsmctl.connection import Connection


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionSearch:
    """The clusters by region, and the errors of the regions that could not be read.

    Regions without clusters are left out. The profile's own region comes first.
    """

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
        return "; ".join(f"{list_names(regions)} ({reason})" for reason, regions in regions_by_reason.items())


def search_regions(connection: Connection) -> RegionSearch:
    """Search the connection's region for clusters, and all other regions if it has none.

    Raises HsmctlError if no region could be read, for example because the credentials are missing or have expired.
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
        other_regions = [region for region in aws.regions() if region != own_region]
        # All regions are asked in parallel. `plane_in(region, 1)` is a region's CloudHSM API, with one attempt.
        outcomes = fan_out(other_regions, lambda region: aws.plane_in(region, 1).clusters(()), clock=connection.clock)
        for region, outcome in sorted(dict(outcomes).items()):
            if isinstance(outcome, Failed):
                errors[region] = outcome.error
            else:
                clusters[region] = existing_clusters(outcome.value)
    if not clusters:
        # Report the most telling error: a refusal before a silence, and a region that may be disabled after others.
        raise min(errors.values(), key=lambda error: (isinstance(error, Unreachable), _may_be_disabled(error)))
    return RegionSearch(
        clusters={region: region_clusters for region, region_clusters in clusters.items() if region_clusters},
        errors=errors,
    )


def _may_be_disabled(error: HsmctlError) -> bool:
    """Return whether the error is one that AWS gives for a region that the account has not enabled."""
    return isinstance(error, RegionNotEnabled | UnknownCredentials)
