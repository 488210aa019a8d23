"""Remembers which HSMs a cluster has had, and so recognizes those that AWS has put in the place of others.

AWS replaces failed and healthy HSMs unasked. The *successor* has a new id, and the interface and address of the old
HSM. DescribeClusters tells neither that nor an HSM's age, so every reading of a cluster is added to its *roster*. A
sync check also stores the roster as a note, which brings it to the other machines of a team.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from hsmctl.aws.cluster import Cluster, Hsm, HsmState
from hsmctl.state.rules.observation import NEVER

RETENTION = timedelta(days=90)
"""How long an HSM is remembered after it was last listed."""
LONGEST_REPLACEMENT = timedelta(hours=1)
FIRST_METRICS = timedelta(minutes=30)
"""The time that a new HSM gets for its first values in CloudWatch."""
_YOUNGER_LAST = (
    HsmState.DELETED,
    HsmState.DELETE_IN_PROGRESS,
    HsmState.DEGRADED,
    HsmState.ACTIVE,
    HsmState.CREATE_IN_PROGRESS,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenHsm:
    """One HSM that a cluster has or had."""

    hsm_id: str
    eni_id: str
    first_seen: datetime
    last_seen: datetime
    joined_after: datetime | None = None
    """The last reading in which it did not work yet; None if it has worked in all."""
    degraded_at: datetime | None = None
    """The last reading in which AWS reported it as DEGRADED."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOutline:
    """What a restore needs to know about a cluster that AWS no longer lists."""

    name: str = ""
    subnets: Mapping[str, str] = field(default_factory=dict)
    retention_days: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    """The HSMs of one cluster, in the order in which they were first seen."""

    hsms: tuple[SeenHsm, ...] = ()
    read_at: datetime | None = None
    empty_at: datetime | None = None
    """The last reading in which no HSM could have been backed up."""
    outline: ClusterOutline | None = None
    deleted_in: str = ""
    """The account in which the cluster was reported as deleted; a region's rosters are those of all accounts."""

    def after(self, cluster: Cluster, now: datetime) -> Roster:
        """Return the roster with a further reading of the cluster."""
        known_ids = {seen.hsm_id for seen in self.hsms}
        sightings = []
        for hsm in cluster.hsms:
            joined_after = None if hsm.hsm_id in known_ids else self.read_at
            is_new_successor = hsm.hsm_id not in known_ids and _is_beside_predecessor(hsm, cluster)
            if hsm.state is HsmState.CREATE_IN_PROGRESS or is_new_successor:
                joined_after = now
            sightings.append(
                SeenHsm(
                    hsm_id=hsm.hsm_id,
                    eni_id=hsm.eni_id,
                    first_seen=now,
                    last_seen=now,
                    joined_after=joined_after,
                    degraded_at=now if hsm.is_degraded_member else None,
                )
            )
        empty_at = None if cluster.member_count else now
        outline = self.outline
        if not (outline and cluster.state.is_deleted):  # a deleted cluster may have lost its tags
            retention_days = cluster.backup_retention_days
            outline = ClusterOutline(name=cluster.name, subnets=cluster.subnets, retention_days=retention_days)
        reading = Roster(hsms=tuple(sightings), read_at=now, empty_at=empty_at, outline=outline)
        return self.merged(reading).without_old(now)

    def without_old(self, now: datetime) -> Roster:
        """Return the roster without the HSMs that were last listed too long ago."""
        return replace(self, hsms=tuple(seen for seen in self.hsms if now - seen.last_seen <= RETENTION))

    def merged(self, other: Roster) -> Roster:
        """Return what both rosters know."""
        by_id = {seen.hsm_id: seen for seen in self.hsms}
        for seen in other.hsms:
            known = by_id.get(seen.hsm_id, seen)
            by_id[seen.hsm_id] = SeenHsm(
                hsm_id=seen.hsm_id,
                eni_id=seen.eni_id or known.eni_id,
                first_seen=min(seen.first_seen, known.first_seen),
                last_seen=max(seen.last_seen, known.last_seen),
                joined_after=_latest(seen.joined_after, known.joined_after),
                degraded_at=_latest(seen.degraded_at, known.degraded_at),
            )
        return Roster(
            hsms=tuple(sorted(by_id.values(), key=lambda seen: (seen.first_seen, seen.joined_after or NEVER))),
            read_at=_latest(self.read_at, other.read_at),
            empty_at=_latest(self.empty_at, other.empty_at),
            outline=other.outline or self.outline,
            deleted_in=other.deleted_in or self.deleted_in,
        )

    def find(self, hsm_id: str) -> SeenHsm | None:
        """Return what was seen of an HSM."""
        return next((seen for seen in self.hsms if seen.hsm_id == hsm_id), None)

    def joined_since(self, moment: datetime) -> set[str]:
        """Return the HSMs that are known to have begun to work after that time."""
        return {seen.hsm_id for seen in self.hsms if seen.joined_after and seen.joined_after >= moment}

    def replacements(self) -> Iterator[tuple[SeenHsm, SeenHsm]]:
        """Yield each HSM that AWS has replaced, with its successor."""
        holders: dict[str, SeenHsm] = {}
        for seen in self.hsms:
            holder = holders.get(seen.eni_id)
            if holder and seen.eni_id and (seen.first_seen > holder.first_seen or seen.joined_after):
                yield holder, seen
            holders[seen.eni_id] = seen

    def line_of(self, hsm_id: str) -> list[str]:
        """Return the id of an HSM, followed by those whose place it has taken."""
        predecessors = {new.hsm_id: old.hsm_id for old, new in self.replacements()}
        line = [hsm_id]
        while line[-1] in predecessors:
            line.append(predecessors[line[-1]])
        return line

    def successor_of(self, hsm_id: str, cluster: Cluster, place: str | None = None) -> Hsm | None:
        """Return the HSM that AWS has put in the place of that one, or is creating for it.

        Args:
            place: The old HSM's interface or address, if a plan has stored it; this machine may never have seen it.
        """
        line = self.line_of(hsm_id)
        for hsm in reversed(cluster.hsms):
            is_in_place = bool(place) and place in (hsm.eni_id, hsm.address) and hsm.hsm_id not in line
            is_present = hsm.state not in (HsmState.DELETE_IN_PROGRESS, HsmState.DELETED) and not hsm.creation_failed
            if is_present and (is_in_place or hsm_id in self.line_of(hsm.hsm_id)[1:]):
                return hsm
        return None

    def coming_successors(self, cluster: Cluster) -> list[Hsm]:
        """Return the HSMs that AWS is creating in the place of others."""
        creating = (hsm for hsm in cluster.hsms if hsm.state is HsmState.CREATE_IN_PROGRESS)
        return [hsm for hsm in creating if len(self.line_of(hsm.hsm_id)) > 1]

    def awaited_successors(self, cluster: Cluster, now: datetime) -> list[Hsm]:
        """Return the coming successors whose old HSM serves no more, unless AWS has taken too long over them."""
        recent_ids = {seen.hsm_id for seen in self.hsms if now - seen.first_seen <= LONGEST_REPLACEMENT}
        coming = (hsm for hsm in self.coming_successors(cluster) if hsm not in cluster.doubles)
        return [hsm for hsm in coming if hsm.hsm_id in recent_ids]


def _is_beside_predecessor(hsm: Hsm, cluster: Cluster) -> bool:
    sharing = [other for other in cluster.hsms if hsm.eni_id and other.eni_id == hsm.eni_id]
    if any(other.state not in _YOUNGER_LAST for other in sharing):
        return False
    return any(_YOUNGER_LAST.index(other.state) < _YOUNGER_LAST.index(hsm.state) for other in sharing)


def _latest(*times: datetime | None) -> datetime | None:
    return max(filter(None, times), default=None)
