"""Lists the clusters of many regions and contexts in parallel, for `cluster list --regions`.

`region_sources` says what to list for one context, and `clusters_by_region` runs the requests. Each region has its own
result or error, so one that fails does not hide the others.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from hsmctl.aws.cluster import Cluster, existing_clusters
from hsmctl.aws.control_plane import ControlPlane
from hsmctl.base.clock import Clock
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import fan_out as in_parallel
from hsmctl.connection import Connection

_TRIES_IN_EACH_REGION = 2


@dataclass(frozen=True, slots=True)
class RegionSource:
    """A region of a context, and the function that lists its clusters."""

    context: str
    """The name of the context; empty if it is not to be shown."""
    region: str
    read: Callable[[], Sequence[Cluster]]

    def __str__(self) -> str:
        if self.context:
            return f"{self.context}/{self.region}"
        return self.region


@dataclass(frozen=True, slots=True)
class RegionListing:
    """A region and its clusters, or why they could not be listed."""

    source: RegionSource
    outcome: Outcome[Sequence[Cluster]]


def clusters_by_region(sources: Sequence[RegionSource], clock: Clock, seconds: float) -> tuple[RegionListing, ...]:
    """List every region, in the order given; one without an answer after `seconds` has failed."""
    requests = [_Request(source) for source in sources]
    answers = in_parallel(
        requests, lambda request: request.source.read(), clock=clock, deadline=clock.monotonic() + seconds
    )
    outcomes = {id(request): outcome for request, outcome in answers}
    return tuple(RegionListing(request.source, outcomes[id(request)]) for request in requests)


@dataclass(frozen=True, slots=True)
class _Request:
    """Wraps a region so that equal regions are listed separately."""

    source: RegionSource

    def __str__(self) -> str:
        return str(self.source)


def region_sources(
    connection: Connection, regions: Sequence[str], *, everywhere: bool, named: bool
) -> list[RegionSource]:
    """Return a source for each of these regions, or for the context's own region if none is given.

    A context can be limited to certain clusters (`context.clusters`). That limit applies only if no region is asked
    for; otherwise all clusters of each region are listed. A region that fails is asked once more at most, so that the
    others need not wait for it.

    Args:
        everywhere: Whether to list all regions that have CloudHSM, instead of `regions`.
        named: Whether the sources show the context's name.
    """
    cluster_ids: Sequence[str] = ()
    if everywhere:
        regions = connection.aws.regions()
    elif not regions:
        regions = [connection.aws.plane.region]
        cluster_ids = connection.context.clusters
    planes = [connection.aws.plane_in(region, _TRIES_IN_EACH_REGION) for region in regions]
    context_name = connection.context.name if named else ""
    return [
        RegionSource(context_name, plane.region, partial(_list_existing_clusters, plane, cluster_ids))
        for plane in planes
    ]


def _list_existing_clusters(plane: ControlPlane, ids: Sequence[str]) -> Sequence[Cluster]:
    """List the clusters of a region that are not deleted; only those with these ids, if any are given."""
    return existing_clusters(plane.clusters(ids))
