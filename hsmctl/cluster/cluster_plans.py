"""Plans to create, restore, delete, modify, migrate and tag clusters."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.aws.ports import ControlPlane
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.change.plan_builder import PlanBuilder
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Action, Effect, Plan, Precondition, Step
from hsmctl.cluster.ports import ClusterPlacement
from hsmctl.cluster.rules.cluster_steps import DESCRIBES, NewCluster, create_cluster_step, wait_cluster_step
from hsmctl.cluster.rules.creation_checks import RETENTION_DAYS, check_options, quota_check, subnet_checks, zones_check
from hsmctl.cluster.rules.safety_checks import MIGRATION_LIMIT, existing_hsms, has_keys
from hsmctl.cluster.safety_checks import SafetyCheckService, Waivers

_PER_HSM = timedelta(minutes=30)
"""How long the migration takes for each HSM (user guide, hsm1-to-hsm2-migration)."""

_RESTORED = (
    "do not initialize this cluster: its first HSM restores users, keys and policies",
    "clients need the customer CA of the original cluster",
    "keys and users deleted since the backup come back, also old passwords and mTLS settings",
)
_LIMITED = (
    "until the cluster is ACTIVE again, keys, users, quorum and the number of HSMs cannot be changed",
    "a rollback is possible for 24 hours; it loses everything created after the cluster became ACTIVE",
    "every client of the last 7 days must have used SDK 5.9 or newer; hsmctl cannot check that",
)


# The state of a restored cluster before its first HSM is UNCONFIRMED, so all three are accepted.
_RESTORE_WAIT = wait_cluster_step("uninitialized", "initialized", "active", says="wait until the cluster is created")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterPlans:
    """Plans changes of whole clusters; the clusters' playbook runs them."""

    plane: ControlPlane
    drafts: PlanBuilder
    safety_checks: SafetyCheckService
    placement: ClusterPlacement

    def plan_create(self, wanted: NewCluster, waivers: Waivers) -> Plan:
        """Create a cluster without HSMs, new or from a backup.

        Raises:
            UsageError: CloudHSM never accepts these options.
            Conflict: the backup does not exist, is not READY or has another mode.
        """
        backup = self._backup(wanted.backup) if wanted.backup else None
        wanted = replace(wanted, mode=wanted.mode or (backup.mode if backup else "") or "FIPS")
        check_options(wanted.hsm_type, wanted.mode, wanted.subnets, wanted.retention_days)
        if backup is not None:
            _check_fits(backup, wanted)
        subnets = self.placement.subnets(wanted.subnets)
        preconditions = (
            *subnet_checks(wanted.subnets, subnets, wanted.network_type),
            zones_check(subnets).waived_by(waivers.get(SafetyCheck.ZONES, "")),
            quota_check(
                sum(each.state is not ClusterState.DELETED for each in self.plane.clusters()), self.placement.quota()
            ),
        )
        what = f"restore {wanted.backup} to a new cluster" if wanted.backup else "create a cluster"
        return self.drafts.plan(
            f"{what} in {self.plane.region}",
            None,
            (create_cluster_step(wanted), _RESTORE_WAIT if backup else wait_cluster_step("uninitialized")),
            preconditions,
            warnings=_RESTORED if backup else (),
        )

    def plan_delete(self, cluster: Cluster, waivers: Waivers) -> Plan:
        """Delete a cluster without HSMs.

        Raises:
            Conflict: the cluster still has HSMs.
        """
        name = cluster.cluster_id
        if existing_hsms(cluster):
            way_out = f"hsmctl cluster scale {name} --to 0 --allow-outage REASON"
            raise Conflict(
                f"{name} has {len(existing_hsms(cluster))} HSMs", "only a cluster without HSMs can be deleted", way_out
            )
        asked = [SafetyCheck.HOLD, SafetyCheck.SETTLED, SafetyCheck.KEY_STORE]
        if has_keys(cluster):
            asked.append(SafetyCheck.RESTORABLE)
        before = self.safety_checks.before_all(cluster, *asked, waivers=waivers)
        delete = Step(
            action=Action.DELETE_CLUSTER,
            says=f"delete {name}",
            effect=Effect.DESTROY,
            permissions=("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup"),
            preconditions=before,
        )
        gone = Step(
            action=Action.WAIT_DELETED,
            says="wait until the cluster is deleted",
            effect=Effect.WAIT,
            permissions=DESCRIBES,
        )
        return self.drafts.plan(f"delete {name}", cluster, (delete, gone))

    def plan_retention(self, cluster: Cluster, days: int) -> Plan:
        """Change the backup retention.

        Raises:
            UsageError: CloudHSM does not allow this number of days.
        """
        if days not in RETENTION_DAYS:
            raise UsageError(f"{days} days", "the backup retention is 7 to 379 days", "--retention 90")
        shorter = cluster.backup_retention_days is not None and days < cluster.backup_retention_days
        step = Step(
            action=Action.MODIFY_CLUSTER,
            says=f"keep backups {days} days",
            # Backups that the shorter retention deletes can be restored for 7 days only.
            effect=Effect.DESTROY if shorter else Effect.CHANGE,
            inputs={"days": str(days)},
            permissions=("cloudhsm:ModifyCluster",),
        )
        warnings = (
            ("older backups will be deleted; to keep some of them, run hsmctl backup retain first",) if shorter else ()
        )
        title = f"keep the backups of {cluster.cluster_id} {days} days"
        return self.drafts.plan(title, cluster, (step,), warnings=warnings)

    def plan_migrate(self, cluster: Cluster, hsm_type: str, waivers: Waivers) -> Plan:
        """Migrate all HSMs to another type, or roll back.

        Raises:
            Conflict: the cluster already has this type, or the time for a rollback is over.
        """
        name = cluster.cluster_id
        if cluster.hsm_type == hsm_type:
            raise Conflict(f"{name} is already {hsm_type}", "there is nothing to do", f"hsmctl cluster show {name}")
        back = hsm_type == "hsm1.medium"
        if back and (cluster.rollback_until is None or cluster.rollback_until <= self.drafts.clock.now()):
            until = (
                f"the rollback ended {cluster.rollback_until}" if cluster.rollback_until else "AWS offers no rollback"
            )
            raise Conflict(f"{name} cannot be rolled back to {hsm_type}", until, "restore a backup into a new cluster")
        asked = (SafetyCheck.HOLD, SafetyCheck.SETTLED, SafetyCheck.COUNTS, SafetyCheck.HEALTHY)
        before = self.safety_checks.before_all(cluster, *asked, waivers=waivers)
        size = Precondition(
            what=f"the cluster has at most {MIGRATION_LIMIT} HSMs",
            problem=f"the cluster has more than {MIGRATION_LIMIT} HSMs",
            holds=len(existing_hsms(cluster)) <= MIGRATION_LIMIT,
            why=f"{len(existing_hsms(cluster))} HSMs",
            way_out=f"hsmctl cluster scale {name} --to {MIGRATION_LIMIT}",
        )
        return self.drafts.plan(
            f"{'roll back' if back else 'migrate'} {name} from {cluster.hsm_type} to {hsm_type}",
            cluster,
            (_migrating(hsm_type, before), _migrated(hsm_type, len(existing_hsms(cluster)))),
            (size,),
            warnings=_LIMITED,
        )

    def plan_tag(self, cluster: Cluster, tags: Mapping[str, str]) -> Plan:
        """Set tags of a cluster."""
        said = " ".join(f"{name}={value}" for name, value in tags.items())
        step = Step(
            action=Action.TAG,
            says=f"set tags {said}",
            inputs={f"tag:{name}": value for name, value in tags.items()},
            permissions=("cloudhsm:TagResource",),
        )
        return self.drafts.plan(f"tag {cluster.cluster_id}", cluster, (step,))

    def plan_untag(self, cluster: Cluster, names: Sequence[str]) -> Plan:
        """Remove tags from a cluster."""
        step = Step(
            action=Action.UNTAG,
            says=f"remove tags {' '.join(names)}",
            inputs=dict.fromkeys((f"tag:{name}" for name in names), ""),
            permissions=("cloudhsm:UntagResource",),
        )
        return self.drafts.plan(f"untag {cluster.cluster_id}", cluster, (step,))

    def _backup(self, name: str) -> Backup:
        """The backup with this id or ARN; the backup of another account is accepted without a check.

        Raises:
            Conflict: this region has no such backup.
        """
        for backup in self.plane.backups():
            if name in (backup.backup_id, backup.arn):
                return backup
        if name.startswith("arn:"):
            return Backup(backup_id=name.rpartition("/")[2], state=BackupState.READY, arn=name)
        raise Conflict(f"{name} not found", f"no such backup in {self.plane.region}", "hsmctl backup list")


def _check_fits(backup: Backup, wanted: NewCluster) -> None:
    """Refuse a restore that CloudHSM would refuse (user guide, cluster-hsm-types)."""
    if backup.state is not BackupState.READY:
        raise Conflict(
            f"{backup.backup_id} is {backup.state}", "only a READY backup can be restored", "hsmctl backup list"
        )
    if backup.mode and backup.mode != wanted.mode:
        raise Conflict(
            f"{backup.backup_id} is {backup.mode}",
            f"it cannot be restored to a {wanted.mode} cluster",
            f"--mode {backup.mode}",
        )


def _migrating(hsm_type: str, before: tuple[Precondition, ...]) -> Step:
    return Step(
        action=Action.MODIFY_CLUSTER,
        says=f"start the migration to {hsm_type}",
        effect=Effect.DESTROY,
        inputs={"hsm_type": hsm_type},
        states=frozenset({ClusterState.ACTIVE}),
        permissions=("cloudhsm:ModifyCluster",),
        preconditions=before,
    )


def _migrated(hsm_type: str, hsms: int) -> Step:
    limit = _PER_HSM * max(1, hsms) * 3
    return Step(
        action=Action.WAIT_CLUSTER,
        says=f"wait until the cluster is ACTIVE with {hsm_type} HSMs",
        effect=Effect.WAIT,
        inputs={"state": "active", "hsm_type": hsm_type, "limit": str(limit.total_seconds())},
        permissions=DESCRIBES,
        usual=_PER_HSM * max(1, hsms),
    )
