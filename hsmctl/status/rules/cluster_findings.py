"""Findings from DescribeClusters alone: state, HSMs, zones and type (user guide, life cycle)."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from hsmctl.aws.cluster import Backup, Cluster, ClusterState, Hsm, HsmState
from hsmctl.status.rules.finding import StatusFinding, StatusSeverity, StatusTopic, age

PARKED = "parked"
HSM1 = "hsm1.medium"
HSM1_ENDS = datetime(2026, 3, 31, tzinfo=UTC)
"""End of support of hsm1.medium (user guide, deprecation notifications)."""


RUNNING_STATES = frozenset(
    {
        ClusterState.ACTIVE,
        ClusterState.DEGRADED,
        ClusterState.MODIFY_IN_PROGRESS,
        ClusterState.UPDATE_IN_PROGRESS,
        ClusterState.ROLLBACK_IN_PROGRESS,
    }
)
"""States in which a cluster has users, so that its keys can be read."""
NOT_ACTIVATED_STATES = frozenset(
    {ClusterState.UNINITIALIZED, ClusterState.INITIALIZE_IN_PROGRESS, ClusterState.INITIALIZED}
)
"""States before activation: the first admin has no password yet."""


def of_state(cluster: Cluster) -> Iterator[StatusFinding]:
    """Finding about the cluster's state."""
    why = f": {cluster.message}" if cluster.message else ""
    words = cluster.state.replace("_", " ")
    if cluster.state is ClusterState.INITIALIZED:
        yield StatusFinding(
            topic=StatusTopic.STATE,
            severity=StatusSeverity.CRITICAL,
            brief="not activated",
            says="not activated yet, so anyone who can reach an HSM can take control of it",
            fix=f"hsmctl cluster activate {cluster.cluster_id}",
        )
    elif cluster.state is ClusterState.DEGRADED:
        says = f"the cluster is degraded{why}"
        yield StatusFinding(topic=StatusTopic.STATE, severity=StatusSeverity.CRITICAL, brief="degraded", says=says)
    else:
        severity = StatusSeverity.OK if cluster.state is ClusterState.ACTIVE else StatusSeverity.PENDING
        yield StatusFinding(
            topic=StatusTopic.STATE, severity=severity, brief=words, says=f"the cluster is {words}{why}"
        )


def of_parking(cluster: Cluster, backup: Backup) -> StatusFinding:
    """The finding about a parked cluster, instead of those about its state and its HSMs."""
    says = f"parked without HSMs; its keys are in {backup.backup_id}"
    fix = f"hsmctl cluster scale {cluster.cluster_id} --to 2"
    return StatusFinding(topic=StatusTopic.STATE, severity=StatusSeverity.OK, brief=PARKED, says=says, fix=fix)


def of_hsms(cluster: Cluster) -> Iterator[StatusFinding]:
    """Findings about the states of HSMs, and how many of them work."""
    for hsm in cluster.hsms:
        if hsm.state is not HsmState.ACTIVE:
            yield _of_hsm(hsm)
    if cluster.state not in RUNNING_STATES:
        return
    active = cluster.active_hsms
    if not active:
        text = "no HSM is active, so no key can be used"
        yield StatusFinding(topic=StatusTopic.HSM, severity=StatusSeverity.CRITICAL, brief="no active HSM", says=text)
    elif len(active) == 1:
        text = f"only {active[0].hsm_id} is active; if it fails, the cluster is down"
        yield StatusFinding(topic=StatusTopic.HSM, severity=StatusSeverity.WARNING, brief="single HSM", says=text)
    elif len(active) == len(cluster.hsms):
        yield StatusFinding(
            topic=StatusTopic.HSM, severity=StatusSeverity.OK, brief="active", says=f"{len(active)} HSMs are active"
        )


def _of_hsm(hsm: Hsm) -> StatusFinding:
    why = f": {hsm.message}" if hsm.message else ""
    words = hsm.state.replace("_", " ")
    if hsm.state is HsmState.DEGRADED:
        says, severity, brief = f"{hsm.hsm_id} is degraded{why}", StatusSeverity.CRITICAL, "HSM degraded"
    else:
        says, severity, brief = f"{hsm.hsm_id}: {words}{why}", StatusSeverity.PENDING, words
    return StatusFinding(topic=StatusTopic.HSM, severity=severity, brief=brief, says=says, about=hsm.hsm_id)


def of_zones(cluster: Cluster) -> Iterator[StatusFinding]:
    """Whether the cluster survives the loss of a zone."""
    if cluster.state not in RUNNING_STATES or not cluster.active_hsms:
        return
    zones = sorted({hsm.zone for hsm in cluster.active_hsms})
    if len(zones) > 1:
        says = f"active HSMs in {len(zones)} AZs"
        yield StatusFinding(topic=StatusTopic.ZONES, severity=StatusSeverity.OK, brief=f"{len(zones)} AZs", says=says)
    elif len(cluster.active_hsms) > 1:
        says = f"all active HSMs are in {zones[0]}; if this AZ fails, the cluster is down"
        yield StatusFinding(
            topic=StatusTopic.ZONES,
            severity=StatusSeverity.WARNING,
            brief="single AZ",
            says=says,
            fix=f"hsmctl cluster scale {cluster.cluster_id} --per-az 1",
        )


def of_type(cluster: Cluster, now: datetime) -> Iterator[StatusFinding]:
    """End of support of hsm1, and the rollback deadline of a migration (user guide, hsm1-to-hsm2-migration)."""
    if cluster.hsm_type == HSM1 and cluster.rollback_until is None:
        over = now >= HSM1_ENDS
        yield StatusFinding(
            topic=StatusTopic.TYPE,
            severity=StatusSeverity.CRITICAL if over else StatusSeverity.WARNING,
            brief="hsm1",
            says=f"hsm1.medium is {'out of support since' if over else 'supported until'} {HSM1_ENDS:%Y-%m-%d}",
            fix=f"hsmctl cluster modify {cluster.cluster_id} --type hsm2m.medium",
        )
    if cluster.rollback_until is not None and now < cluster.rollback_until:
        moved = sum(hsm.hsm_type != HSM1 for hsm in cluster.hsms)
        left = age(cluster.rollback_until - now)
        says = (
            f"{moved} of {len(cluster.hsms)} HSMs have migrated; a rollback is possible for another {left} "
            "and loses everything created since"
        )
        yield StatusFinding(
            topic=StatusTopic.TYPE, severity=StatusSeverity.WARNING, brief=f"migrating, {left} left", says=says
        )
