"""Counts on how many HSMs or tokens each key is, for `sync check --min-copies`.

A comparison (`Report`) has a row for each key and a column for each replica. Usually a replica is one copy. But a
cluster's token stands for all its HSMs, so for it the cluster's `CoverageReport` is needed, which says how many HSMs
lack a key. For example, a key on a SoftHSM token and in a cluster of three HSMs, one of which lacks it, has three
copies.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.replicas.compared_key import UNSETTLED, ComparedKey
from hsmctl.sync.rules.replicas.comparison import Report
from hsmctl.token.rules.key import Identity
from hsmctl.token.rules.replica import LIBRARY_FILE, Replica


class ScarceKey(NamedTuple):
    """A key with too few copies."""

    identity: Identity
    copies: int


def tokens_to_count(replicas: Sequence[Replica], min_copies: int) -> list[Replica]:
    """Return the tokens whose clusters must be checked, because the replicas alone are fewer than `min_copies`."""
    if min_copies <= len(set(map(_holder_name, replicas))):
        return []
    return [replica for replica in replicas if _is_cluster_token(replica)]


def find_scarce_keys(
    report: Report, min_copies: int, clusters: Sequence[CoverageReport] = (), *, awaits_copies: bool = False
) -> tuple[ScarceKey, ...]:
    """Return the keys with fewer than `min_copies` copies; none if that is 0.

    Args:
        clusters: The results of checking the clusters behind the `tokens_to_count`.
        awaits_copies: Whether a key that is being copied counts with the copies that it is about to get.
    """
    if not min_copies:
        return ()
    lacking_hsms = {
        cluster.evidence.cluster_id: _lacking_hsms(cluster, awaits_copies=awaits_copies) for cluster in clusters
    }
    hsm_counts = {cluster.evidence.cluster_id: cluster.evidence.members for cluster in clusters}
    replicas = [reading.replica for reading in report.readings]
    scarce_keys = []
    for row in report.rows:
        holders = [
            _holder_name(replica)
            for index, replica in enumerate(replicas)
            if _has_copy(row, index) or (awaits_copies and row.cells[index] in UNSETTLED)
        ]
        class_and_label = (row.identity.object_class, row.identity.label)
        copies = 0
        for holder in set(holders):
            if holder in hsm_counts:
                copies += max(1, hsm_counts[holder] - lacking_hsms[holder].get(class_and_label, 0))
            else:
                copies += 1
        if copies < min_copies:
            scarce_keys.append(ScarceKey(row.identity, copies))
    return tuple(scarce_keys)


def _has_copy(row: ComparedKey, index: int) -> bool:
    """Return whether the replica at `index` has the key with the majority's value.

    `cells` has the key's state on each replica, and `holdings` the keys that each replica has under this name. A row
    without a difference keeps no `holdings`, and every readable replica has its key.
    """
    if row.cells[index] in (Cell.DIFFERENT, Cell.UNREADABLE):
        return False
    return not row.holdings or bool(row.holdings[index])


def _is_cluster_token(replica: Replica) -> bool:
    """Return whether the replica is a token that stands for a whole cluster.

    That is a token that names a cluster or is opened with CloudHSM's PKCS#11 library (`LIBRARY_FILE`), unless it reads
    only one HSM.
    """
    return not replica.is_single_hsm and bool(replica.cluster_id or LIBRARY_FILE in replica.address)


def _holder_name(replica: Replica) -> str:
    """Return the name under which a replica's copies count. Two tokens of one cluster show the same copies."""
    if _is_cluster_token(replica) and replica.cluster_id:
        return replica.cluster_id
    return replica.name


def _lacking_hsms(cluster: CoverageReport, *, awaits_copies: bool) -> Mapping[tuple[str, bytes], int]:
    """Return, by class and label, how many HSMs at least lack each key that is not on all of them.

    cloudhsm-cli says only that a key is incomplete (`missing_keys`). The report's finding about the key, which is
    matched by key reference, has in `hsms` the HSMs that were inferred to lack it. If it names none, one is assumed.
    """
    lacking_count_by_reference = {
        reference: len(finding.hsms) for finding in cluster.findings for reference in finding.references
    }
    keys = cluster.evidence.overdue_keys if awaits_copies else cluster.evidence.missing_keys
    return {
        (key.object_class, key.label.encode(errors="surrogateescape")): lacking_count_by_reference.get(key.reference)
        or 1
        for key in keys
    }
