"""Whether a removal takes away the only HSMs that a client reaches."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Command, waive
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import some
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.net.rules.finding import NetVerdict

_WAIVER = "--allow-unreachable"


@dataclass(frozen=True, slots=True)
class Way:
    """The way from one client to one HSM."""

    verdict: NetVerdict
    """A degraded path counts as reachable."""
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
        after = _best(ways_after)
        before = _best(way for hsm_id, way in path.ways.items() if hsm_id in leaving)
        gets_worse = after.verdict.rank > before.verdict.rank
        if gets_worse or (after.has_failed and before.verdict is not NetVerdict.BLOCKED):
            cut_off[path.client] = after
        elif after.verdict is NetVerdict.UNKNOWN:
            unchecked[path.client] = after
    if not cut_off and not unchecked:
        return replace(base, holds=True, why=f"checked for {some([path.client for path in paths])}")
    if not cut_off:
        first_way = next(iter(unchecked.values()))
        why = f"not checked for {some(list(unchecked))} ({first_way.why})"
        return replace(base, holds=True, unknown=True, why=why)
    client, way = max(cut_off.items(), key=lambda client_and_way: client_and_way[1].verdict.rank)
    names = some([name for name, other_way in cut_off.items() if other_way.verdict is way.verdict])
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


def _best(ways: Iterable[Way]) -> Way:
    return min(ways, key=lambda way: way.verdict.rank, default=Way(NetVerdict.BLOCKED, "no other HSM is ACTIVE"))


def _way_to_zone(path: ClientPath, zone: str) -> Way:
    """The way to a new HSM counts as open unless it is blocked, because it is checked again once the HSM exists."""
    if zone in path.blocked_zones:
        return Way(NetVerdict.BLOCKED, path.blocked_zones[zone])
    if path.unchecked:
        return Way(NetVerdict.UNKNOWN, path.unchecked)
    return Way(NetVerdict.REACHABLE)
