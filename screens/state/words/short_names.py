"""Shortens the names of clusters, regions, AZs and states for narrow table cells."""

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Cluster


def state_word(state: str) -> str:
    """Shorten a state as AWS writes it: `ACTIVE`, `CREATE…`."""
    return state.upper().replace("_IN_PROGRESS", "…")


def cluster_name(cluster: Cluster) -> str:
    """Return the cluster's Name tag, or its id."""
    return cluster.tags.get("Name") or cluster.cluster_id


def region_word(region: str) -> str:
    """Shorten a region as in the ids of its zones, such as `euc1`; unusual names stay as they are."""
    *parts, number = region.split("-")
    if len(parts) < 2 or not number.isdigit():
        return region
    compass = re.findall("north|south|east|west|central", parts[-1])
    if compass:
        return "".join((*parts[:-1], *(word[0] for word in compass), number))
    return region


def zone_names(zones: Iterable[str]) -> dict[str, str]:
    """Map each AZ to its name without the prefix that all share, such as `a` and `b`."""
    ordered = sorted(set(zones))
    if len(ordered) < 2:
        return {zone: zone[-1:] or "–" for zone in ordered}
    prefix_length = 0
    while all(
        zone[prefix_length : prefix_length + 1] == ordered[0][prefix_length : prefix_length + 1] != ""
        for zone in ordered
    ):
        prefix_length += 1
    return {zone: zone[prefix_length:] or "–" for zone in ordered}
