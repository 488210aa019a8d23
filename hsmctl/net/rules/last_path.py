"""Checks that deleting HSMs does not take away the only ones that a client can reach.

`ClientPathReader` supplies each client's network verdict for each HSM. `no_client_cut_off` turns these into a
precondition of the plan, which the operator can waive with `--allow-unreachable`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Command, waive
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.net.rules.finding import NetVerdict

_WAIVER = "--allow-unreachable"


@dataclass(frozen=True, slots=True)
class PathToHsm:
    """Whether one client can reach one HSM, and if not, why."""

    verdict: NetVerdict
    """A degraded path counts as reachable."""
    why: str = ""
    has_failed: bool = False
    """Whether the verdict is unknown because a read failed that may succeed next time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPath:
    """The HSMs and Availability Zones that one client can reach."""

    client: str
    ways: Mapping[str, PathToHsm]
    """The path to each HSM, by HSM id."""
    blocked_zones: Mapping[str, str]
    """The zones in which the client could not reach a new HSM, each with the reason."""
    unchecked: str = ""
    """Why the client's network was not read completely; empty if it was."""


def no_client_cut_off(
    cluster_id: str,
    paths: Sequence[ClientPath],
    leaving: Collection[str],
    remaining: Collection[str],
    new_zones: Collection[str] = (),
) -> Precondition:
    """Return the precondition that no client's best path to an HSM gets worse through the deletion.

    For each client, the best path to a leaving HSM is compared with the best one to a remaining or new HSM. Reachable
    is better than unknown, and unknown better than blocked; a higher `rank` is worse. The precondition fails if the
    path gets worse. It also fails if the remaining paths are unknown because of a temporary read failure, unless the
    client was blocked anyway.

    If the remaining paths are unknown but no worse than before, it holds and is marked `unknown`: the plan may go on,
    and shows that the client was not checked.

    Args:
        leaving: The ids of the HSMs to delete.
        remaining: The ids of the HSMs that stay.
        new_zones: The zones in which the plan adds an HSM before it deletes any.
    """
    base = Precondition(
        key=SafetyCheck.REACH,
        what="no client is known to need the HSMs to be removed",
        holds=False,
        grade=Grade.INFERRED,
        waiver=_WAIVER,
    )
    cut_off: dict[str, PathToHsm] = {}
    unchecked: dict[str, PathToHsm] = {}
    for path in paths:
        paths_after = [way for hsm_id, way in path.ways.items() if hsm_id in remaining]
        paths_after += (_path_to_new_hsm(path, zone) for zone in new_zones)
        best_after = _best_path(paths_after)
        best_before = _best_path(way for hsm_id, way in path.ways.items() if hsm_id in leaving)
        gets_worse = best_after.verdict.rank > best_before.verdict.rank
        if gets_worse or (best_after.has_failed and best_before.verdict is not NetVerdict.BLOCKED):
            cut_off[path.client] = best_after
        elif best_after.verdict is NetVerdict.UNKNOWN:
            unchecked[path.client] = best_after
    if not cut_off and not unchecked:
        return replace(base, holds=True, why=f"checked for {list_names([path.client for path in paths])}")
    if not cut_off:
        first_way = next(iter(unchecked.values()))
        why = f"not checked for {list_names(list(unchecked))} ({first_way.why})"
        return replace(base, holds=True, unknown=True, why=why)
    client, way = max(cut_off.items(), key=lambda client_and_way: client_and_way[1].verdict.rank)
    names = list_names([name for name, other_way in cut_off.items() if other_way.verdict is way.verdict])
    explain = Command("net explain", cluster=cluster_id, options={"--client": client})
    probe = Command("net probe", cluster=cluster_id, options={"--client": client})
    return replace(
        base,
        what=f"{names} will still reach an HSM",
        problem=f"{names} would reach no HSM, so applications there would stop",
        unknown=way.verdict is NetVerdict.UNKNOWN,
        why=way.why,
        fix="open the path to another HSM first (" + explain + ", " + probe + "), or " + waive(_WAIVER),
    )


def _best_path(ways: Iterable[PathToHsm]) -> PathToHsm:
    return min(ways, key=lambda way: way.verdict.rank, default=PathToHsm(NetVerdict.BLOCKED, "no other HSM is ACTIVE"))


def _path_to_new_hsm(path: ClientPath, zone: str) -> PathToHsm:
    """Return the path to a future HSM in the zone.

    If the network was read and nothing is known to block it, it counts as open: it is checked again once the HSM
    exists.
    """
    if zone in path.blocked_zones:
        return PathToHsm(NetVerdict.BLOCKED, path.blocked_zones[zone])
    if path.unchecked:
        return PathToHsm(NetVerdict.UNKNOWN, path.unchecked)
    return PathToHsm(NetVerdict.REACHABLE)
