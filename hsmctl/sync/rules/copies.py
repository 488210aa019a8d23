"""On how many HSMs or tokens each key is, for `--min-copies`. A cluster's token stands for several HSMs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import LIBRARY_FILE, Replica


class ScarceKey(NamedTuple):
    """A key with too few copies."""

    identity: Identity
    copies: int


def tokens_to_count(replicas: Sequence[Replica], least: int) -> list[Replica]:
    """The tokens whose HSMs must be counted, because the replicas by themselves are fewer than `least`."""
    if least <= len(set(map(_holder, replicas))):
        return []
    return [replica for replica in replicas if _hides_hsms(replica)]


def scarce(report: Report, least: int, clusters: Sequence[CoverageReport] = ()) -> tuple[ScarceKey, ...]:
    """The keys with fewer than `least` copies; the token of one of these clusters counts as the HSMs with the key."""
    if not least:
        return ()
    lacking_hsms = {cluster.evidence.cluster_id: _lacking_hsms(cluster) for cluster in clusters}
    members = {cluster.evidence.cluster_id: cluster.evidence.members for cluster in clusters}
    replicas = [reading.replica for reading in report.readings]
    scarce_keys = []
    for row in report.rows:
        holders = [_holder(replica) for index, replica in enumerate(replicas) if _has_copy(row, index)]
        name = (row.identity.object_class, row.identity.label)
        copies = 0
        for holder in set(holders):
            if holder in members:
                copies += max(1, members[holder] - lacking_hsms[holder].get(name, 0))
            else:
                copies += 1
        if copies < least:
            scarce_keys.append(ScarceKey(row.identity, copies))
    return tuple(scarce_keys)


def _has_copy(row: ComparedKey, index: int) -> bool:
    """Whether a replica holds the key with its usual value. Only rows with a difference have holdings."""
    if row.cells[index] in (Cell.DIFFERENT, Cell.UNREADABLE):
        return False
    return not row.holdings or bool(row.holdings[index])


def _hides_hsms(replica: Replica) -> bool:
    return not replica.is_single_hsm and bool(replica.cluster_id or LIBRARY_FILE in replica.address)


def _holder(replica: Replica) -> str:
    """Two tokens of one cluster show the same copies."""
    if _hides_hsms(replica) and replica.cluster_id:
        return replica.cluster_id
    return replica.name


def _lacking_hsms(cluster: CoverageReport) -> Mapping[tuple[str, bytes], int]:
    """By class and label, how many HSMs at least lack each key that is not on all of them."""
    named_hsms = {reference: len(finding.hsms) for finding in cluster.findings for reference in finding.references}
    return {
        (key.object_class, key.label.encode(errors="surrogateescape")): named_hsms.get(key.reference) or 1
        for key in cluster.evidence.missing_keys
    }
