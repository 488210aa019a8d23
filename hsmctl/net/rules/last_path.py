"""Whether a removal takes away the only HSMs that a client reaches."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum

from hsmctl.base.command import Command, waive
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import some
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition

_WAIVER = "--allow-unreachable"


class Reach(IntEnum):
    """Whether a client can connect to an HSM, worst first."""

    BLOCKED = 0
    UNKNOWN = 1
    OPEN = 2


@dataclass(frozen=True, slots=True)
class Way:
    """The way from one client to one HSM."""

    reach: Reach
    why: str = ""
    has_failed: bool = False
    """Whether it is unknown because a read has failed that can succeed next time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPath:
    """What one client reaches."""

    client: str
    ways: Mapping[str, Way]
    """By the id of the HSM."""
    blocked_zones: Mapping[str, str]
    """Why it could not reach a new HSM, by zone."""
    unchecked: str = ""
    """Why its network was not read completely."""


def no_client_cut_off(
    cluster_id: str,
    paths: Sequence[ClientPath],
    leaving: Collection[str],
    remaining: Collection[str],
    new_zones: Collection[str] = (),
) -> Precondition:
    """No client reaches a removed HSM better than all that remain; HSMs in `new_zones` are added before."""
    base = Precondition(
        key=SafetyCheck.REACH,
        what="no client is known to need the HSMs to be removed",
        holds=False,
        grade=Grade.INFERRED,
        waiver=_WAIVER,
    )
    cut_off: dict[str, Way] = {}
    unchecked: dict[str, Way] = {}
    for path in paths:
        ways_after = [way for hsm_id, way in path.ways.items() if hsm_id in remaining]
        ways_after += (_way_to_zone(path, zone) for zone in new_zones)
        after = max(ways_after, key=lambda way: way.reach, default=Way(Reach.BLOCKED, "no other HSM is ACTIVE"))
        before = max((way.reach for hsm_id, way in path.ways.items() if hsm_id in leaving), default=Reach.BLOCKED)
        if after.reach < before or (after.has_failed and before > Reach.BLOCKED):
            cut_off[path.client] = after
        elif after.reach is Reach.UNKNOWN:
            unchecked[path.client] = after
    if not cut_off and not unchecked:
        return replace(base, holds=True, why=f"checked for {some([path.client for path in paths])}")
    if not cut_off:
        first_way = next(iter(unchecked.values()))
        why = f"not checked for {some(list(unchecked))} ({first_way.why})"
        return replace(base, holds=True, unknown=True, why=why)
    client, way = min(cut_off.items(), key=lambda client_and_way: client_and_way[1].reach)
    names = some([name for name, other_way in cut_off.items() if other_way.reach is way.reach])
    explain = Command("net explain", cluster=cluster_id, options={"--client": client})
    probe = Command("net probe", cluster=cluster_id, options={"--client": client})
    return replace(
        base,
        what=f"{names} will still reach an HSM",
        problem=f"{names} would reach no HSM, so applications there would stop",
        unknown=way.reach is Reach.UNKNOWN,
        why=way.why,
        fix="open the path to another HSM first (" + explain + ", " + probe + "), or " + waive(_WAIVER),
    )


def _way_to_zone(path: ClientPath, zone: str) -> Way:
    """The way to a new HSM counts as open unless it is blocked, because it is checked again once the HSM exists."""
    if zone in path.blocked_zones:
        return Way(Reach.BLOCKED, path.blocked_zones[zone])
    if path.unchecked:
        return Way(Reach.UNKNOWN, path.unchecked)
    return Way(Reach.OPEN)
