"""Lists the clusters of many regions and contexts in parallel; a region that fails does not hide the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.control_plane import ControlPlane
from hsmctl.base.clock import Clock
from hsmctl.base.evidence import Outcome
from hsmctl.base.fanout import each
from hsmctl.connection import Connection

_TRIES_IN_EACH_REGION = 2


@dataclass(frozen=True, slots=True)
class RegionSource:
    """A region of a context, and the function that lists its clusters."""

    context: str
    region: str
    read: Callable[[], Sequence[Cluster]]

    def __str__(self) -> str:
        return f"{self.context}/{self.region}" if self.context else self.region


@dataclass(frozen=True, slots=True)
class RegionListing:
    """A region and its clusters, or why they could not be listed."""

    place: RegionSource
    outcome: Outcome[Sequence[Cluster]]


def clusters_by_region(places: Sequence[RegionSource], clock: Clock, seconds: float) -> tuple[RegionListing, ...]:
    """List every region, in the order given; one without an answer after `seconds` has failed."""
    asked = [_Asked(place) for place in places]
    outcomes = {
        id(target): outcome
        for target, outcome in each(
            asked, lambda it: it.place.read(), clock=clock, deadline=clock.monotonic() + seconds
        )
    }
    return tuple(RegionListing(target.place, outcomes[id(target)]) for target in asked)


@dataclass(frozen=True, slots=True)
class _Asked:
    """Wraps a region so that equal regions are listed separately."""

    place: RegionSource

    def __str__(self) -> str:
        return str(self.place)


def region_sources(
    connection: Connection, regions: Sequence[str], *, everywhere: bool, named: bool
) -> list[RegionSource]:
    """The regions to list clusters of: these, all that CloudHSM is in, or the context's own.

    `named` shows the context's name. A region that fails is asked once more at most, so that the others need not
    wait for it.
    """
    wanted = connection.aws.regions() if everywhere else list(regions) or [connection.aws.plane.region]
    planes = [connection.aws.plane_in(region, _TRIES_IN_EACH_REGION) for region in wanted]
    ids = () if everywhere or regions else connection.context.clusters
    name = connection.context.name if named else ""
    return [RegionSource(name, plane.region, partial(_existing, plane, ids)) for plane in planes]


def _existing(plane: ControlPlane, ids: Sequence[str]) -> Sequence[Cluster]:
    """The clusters of a region that are not deleted."""
    return [cluster for cluster in plane.clusters(ids) if cluster.state is not ClusterState.DELETED]
