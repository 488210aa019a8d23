"""Compares the keys of two sides for `sync diff`. A side is one HSM or token, or a whole cluster.

The readings of each side are merged into one with all their keys, and the two merged readings are compared as in a sync
check. If a side's own replicas disagree, that is reported separately.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from hsmctl.base.evidence import Failed, Grade, Ok
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report, compare
from hsmctl.token.rules.key import Identity, Key, MaterialKind, ProofKind
from hsmctl.token.rules.replica import Reading, Replica, inventories_of


@dataclass(frozen=True, slots=True, kw_only=True)
class Difference:
    """The differences between two sides."""

    report: Report
    """The comparison of the two sides."""
    torn: tuple[str, ...]
    """The sides whose own replicas disagree."""

    @property
    def only_first(self) -> tuple[ComparedKey, ...]:
        """Keys that the second side lacks."""
        return tuple(row for row in self.report.rows if row.cells[1] is Cell.MISSING)

    @property
    def only_second(self) -> tuple[ComparedKey, ...]:
        """Keys that the first side lacks."""
        return tuple(row for row in self.report.rows if row.cells[0] is Cell.MISSING)

    @property
    def unlike(self) -> tuple[ComparedKey, ...]:
        """Keys on both sides with a different key value or different attributes."""
        return tuple(row for row in self.report.differences if Cell.MISSING not in row.cells)

    @property
    def same(self) -> tuple[ComparedKey, ...]:
        """Keys whose values were compared and are equal."""
        return tuple(row for row in self.report.rows if set(row.cells) <= {Cell.REPORTED, Cell.PROVED})

    @property
    def uncompared(self) -> tuple[ComparedKey, ...]:
        """Keys on both sides of which only name, type and attributes could be compared."""
        readable_rows = (row for row in self.report.rows if Cell.UNREADABLE not in row.cells)
        return tuple(row for row in readable_rows if row.worst is Cell.UNPROVEN)


def compare_sides(names: tuple[str, str], sides: tuple[Sequence[Reading], Sequence[Reading]]) -> Difference:
    """Compare two sides, each given by its name and the readings of its replicas."""
    merged = [_merge_readings(name, readings) for name, readings in zip(names, sides, strict=True)]
    torn = tuple(name for name, readings in zip(names, sides, strict=True) if compare(readings).differences)
    return Difference(report=compare(merged), torn=torn)


def grade_of_difference(row: ComparedKey) -> Grade:
    """Return how a difference is known: PROVED or REPORTED.

    Only a different key value can be proved. That needs a fingerprint (`material`) of a public value on one of the
    keys, or that every key was used on a challenge and gave a digest of its output (`proof`).
    """
    keys = [key for holding in row.holdings for key in holding]
    has_public_bytes = any(key.material and key.material.kind is MaterialKind.PUBLIC for key in keys)
    all_used = all(key.proof and key.proof.kind is ProofKind.DIGEST for key in keys)
    if row.worst is Cell.DIFFERENT and (has_public_bytes or all_used):
        return Grade.PROVED
    return Grade.REPORTED


def _merge_readings(name: str, readings: Sequence[Reading]) -> Reading:
    """Merge a side's readings into one, with each key as the first replica that holds it lists it.

    Keys are matched by their `identity`: class, id and label. A replica can have several keys with one identity; all of
    those of the first replica that has any are kept.

    `unreadable` has an error for each object that a replica refused to read. The merged reading takes it from the
    replica with the fewest such errors. The result is a failure only if no replica was read.
    """
    inventories = inventories_of(readings)
    cluster_id = readings[0].replica.cluster_id if readings else ""
    side = Replica(name=name, cluster_id=cluster_id)
    if not inventories:
        return Reading(side, next(reading.outcome for reading in readings if isinstance(reading.outcome, Failed)))
    holdings: dict[Identity, tuple[Key, ...]] = {}
    for inventory in inventories:
        replica_holdings: dict[Identity, tuple[Key, ...]] = {}
        for key in inventory.keys:
            replica_holdings[key.identity] = (*replica_holdings.get(key.identity, ()), key)
        holdings = {**replica_holdings, **holdings}
    keys = tuple(key for holding in holdings.values() for key in holding)
    unreadable = min((inventory.unreadable for inventory in inventories), key=len)
    return Reading(side, Ok(replace(inventories[0], keys=keys, unreadable=unreadable)))
