"""Checks that each client keeps the HSMs that its applications need: two, or one if it had only one.

`ClientPathReader` supplies AWS's verdict for each client and HSM, and `with_connections` adds what a host has tried.
`no_client_cut_off` turns these into a precondition. `--allow-outage` lets a client keep only one HSM, and only
`--allow-unreachable` lets it keep none.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Command, waive
from hsmctl.base.evidence import Grade
from hsmctl.base.text_format import list_names
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.net.rules.finding import NetVerdict

NO_HSM_WAIVER = "--allow-unreachable"
ONE_HSM_WAIVER = "--allow-outage"


@dataclass(frozen=True, slots=True)
class PathToHsm:
    """Whether one client can reach one HSM, and if not, why."""

    verdict: NetVerdict
    """A degraded path counts as reachable."""
    why: str = ""
    fix: str = ""
    """The command that opens the path to a zone, which `net explain` cannot show before an HSM is there."""
    has_failed: bool = False
    """Whether the verdict is unknown because a read failed that may succeed next time."""
    is_from_memory: bool = False
    """Whether the verdict is that of an earlier connection test."""

    @property
    def is_open(self) -> bool:
        """Whether the client is known to reach the HSM."""
        return self.verdict is NetVerdict.REACHABLE

    @property
    def is_blocked(self) -> bool:
        """Whether the client is known not to reach the HSM."""
        return self.verdict is NetVerdict.BLOCKED


_NO_HSM = PathToHsm(NetVerdict.BLOCKED, "no other HSM works")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPath:
    """The HSMs and Availability Zones that one client can reach."""

    client: str
    ways: Mapping[str, PathToHsm]
    """The path to each HSM, by HSM id."""
    blocked_zones: Mapping[str, PathToHsm]
    """The zones in which the client could not reach a new HSM, each with that path."""
    has_source: bool = True
    unchecked: str = ""
    """Why the client's network was not read completely; empty if it was, or if its host has connected."""
    untested: str = ""
    """Why the client's host has shown no connection; empty if it has, or if the client has no host."""

    def without(self, hsm_ids: Collection[str]) -> ClientPath:
        """Return the paths to the other HSMs."""
        return replace(self, ways={hsm_id: way for hsm_id, way in self.ways.items() if hsm_id not in hsm_ids})

    @property
    def missed_ids(self) -> list[str]:
        """The HSMs that are out of its reach, unless all are."""
        blocked_ids = [hsm_id for hsm_id, way in self.ways.items() if way.is_blocked]
        return blocked_ids if len(blocked_ids) < len(self.ways) else []

    @property
    def may_have_two(self) -> bool:
        """Whether two HSMs are not known to be blocked."""
        return not _second_best(self.ways.values()).is_blocked


@dataclass(frozen=True, kw_only=True)
class AffectedClients(Inputs):
    """The clients that a failed check names. Its override covers only those."""

    hosts: tuple[str, ...] = ()


def with_connections(path: ClientPath, connections: Mapping[str, PathToHsm]) -> ClientPath:
    """Add a host's connection tests, by HSM id. An HSM is out of reach if either they or AWS's paths say so.

    A view in which all HSMs are out of reach does not tell which of them the client needs, and is left out. The host
    may use a tunnel, or its `source` may be wrong.
    """
    if not any(connection.is_open for connection in connections.values()):
        first = next(iter(connections.values()), _NO_HSM)
        return replace(path, untested=first.why)
    is_source_wrong = all(way.is_blocked for way in path.ways.values())
    ways = {}
    for hsm_id, way in path.ways.items():
        connection = connections.get(hsm_id, way)
        is_blocked_by_aws = way.is_blocked and not way.is_from_memory and not is_source_wrong
        # The source can have more than this host.
        is_read_due = way.has_failed and not way.is_from_memory and connection.is_open
        if is_blocked_by_aws or is_read_due or connection.verdict is NetVerdict.UNKNOWN:
            ways[hsm_id] = way
        else:
            ways[hsm_id] = connection
    return replace(path, ways=ways, unchecked="", blocked_zones={} if is_source_wrong else path.blocked_zones)


def left_with_one(
    paths: Sequence[ClientPath], leaving: Collection[str], remaining: Collection[str], new_zones: Sequence[str] = ()
) -> dict[str, PathToHsm]:
    """Return the clients that would go from two HSMs to one, each with its path to a second.

    There are none if the cluster itself keeps only one, which has a check of its own.
    """
    if len(remaining) + len(new_zones) < 2:
        return {}
    clients = {}
    for path in filter(lambda path: _may_lose_hsm(path, leaving), paths):
        before = _second_best(path.ways.values())
        after = _second_best(_ways_after(path, remaining, new_zones))
        has_two = before.is_open if path.untested else not before.is_blocked
        if has_two and (after.is_blocked or after.has_failed):
            clients[path.client] = after
    return clients


def no_client_cut_off(
    cluster_id: str,
    paths: Sequence[ClientPath],
    leaving: Collection[str],
    remaining: Collection[str],
    new_zones: Sequence[str] = (),
    content_with_one: Collection[str] = (),
) -> Precondition:
    """Return the precondition that no client loses its last HSM through the deletion, nor its second.

    A client loses its last if its best path gets worse, where reachable is better than unknown, and unknown better than
    blocked. So it does if its remaining paths are unknown because of a temporary read failure.

    If they are unknown but no worse than before, or its host was not tested, the precondition holds and is marked
    `unknown`: the plan may go on, and names that client.

    Args:
        paths: The paths to the HSMs that have not failed.
        leaving: The ids of the HSMs to delete.
        remaining: The ids of the working HSMs that stay.
        new_zones: The zone of each HSM that the plan adds before it deletes any.
        content_with_one: The clients that need no second HSM.
    """
    base = Precondition(
        key=SafetyCheck.REACH,
        what="no client is known to need the HSMs to be removed",
        holds=False,
        grade=Grade.INFERRED,
        waiver=NO_HSM_WAIVER,
    )
    cut_off: dict[str, PathToHsm] = {}
    unchecked: dict[str, str] = {}
    for path in filter(lambda path: _may_lose_hsm(path, leaving), paths):
        ways_after = _ways_after(path, remaining, new_zones)
        best = _best(ways_after)
        if best.verdict.rank > _best(path.ways.values()).verdict.rank or best.has_failed:
            cut_off[path.client] = best
        elif doubt := _doubt(path, ways_after):
            unchecked[path.client] = doubt
    short = left_with_one(paths, leaving, remaining, new_zones)
    short = {client: way for client, way in short.items() if client not in (*cut_off, *content_with_one)}
    base = base.with_inputs(AffectedClients(hosts=(*cut_off, *short)))
    if cut_off:
        names, failure = _failure(base, cluster_id, cut_off)
        problem = f"{names} would reach no HSM, so applications there would stop"
        if short:
            problem += f"; {list_names(list(short))} would reach only one"
        return replace(failure, what=f"{names} will still reach an HSM", problem=problem)
    if short:
        names, failure = _failure(replace(base, waiver=ONE_HSM_WAIVER), cluster_id, short)
        problem = f"{names} would reach only one HSM, so applications there could not create or use keys"
        return replace(failure, what=f"{names} will still reach two HSMs", problem=problem)
    if unchecked:
        why = f"not checked for {list_names(list(unchecked))} ({next(iter(unchecked.values()))})"
        return replace(base, holds=True, unknown=True, why=why)
    return replace(base, holds=True, why=f"checked for {list_names([path.client for path in paths])}")


def _failure(base: Precondition, cluster_id: str, ways: Mapping[str, PathToHsm]) -> tuple[str, Precondition]:
    """Return the names of the clients with the worst of these paths, and the check with its cause and fix."""
    client = max(ways, key=lambda name: ways[name].verdict.rank)
    way = ways[client]
    names = list_names([name for name, other_way in ways.items() if other_way.verdict is way.verdict])
    explain = Command("net explain", cluster=cluster_id, options={"--client": client})
    probe = Command("net probe", cluster=cluster_id, options={"--client": client})
    fix = "open the path to another HSM first: " + explain + ", then " + probe + ", or " + waive(base.waiver)
    return names, replace(base, unknown=way.verdict is NetVerdict.UNKNOWN, why=way.why, fix=fix)


def _doubt(path: ClientPath, ways_after: Sequence[PathToHsm]) -> str:
    """Return why it is not known that the client keeps what it needs; empty if it is known."""
    unknown_ways = (way for way in (_best(ways_after), _second_best(ways_after)) if way.verdict is NetVerdict.UNKNOWN)
    return path.untested or next((way.why or "its path is unknown" for way in unknown_ways), "")


def _may_lose_hsm(path: ClientPath, leaving: Collection[str]) -> bool:
    return any(not way.is_blocked for hsm_id, way in path.ways.items() if hsm_id in leaving)


def _ways_after(path: ClientPath, remaining: Collection[str], new_zones: Sequence[str]) -> list[PathToHsm]:
    kept_ways = (way for hsm_id, way in path.ways.items() if hsm_id in remaining)
    return [*kept_ways, *(_path_to_new_hsm(path, zone) for zone in new_zones)]


def _best(ways: Iterable[PathToHsm]) -> PathToHsm:
    return min(ways, key=lambda way: way.verdict.rank, default=_NO_HSM)


def _second_best(ways: Iterable[PathToHsm]) -> PathToHsm:
    return _best(sorted(ways, key=lambda way: way.verdict.rank)[1:])


def _path_to_new_hsm(path: ClientPath, zone: str) -> PathToHsm:
    """Return the path to a future HSM in the zone.

    If nothing is known to block it, it counts as open: it is checked again once the HSM exists.
    """
    if zone in path.blocked_zones:
        return path.blocked_zones[zone]
    if path.unchecked:
        return PathToHsm(NetVerdict.UNKNOWN, path.unchecked)
    return PathToHsm(NetVerdict.REACHABLE)
