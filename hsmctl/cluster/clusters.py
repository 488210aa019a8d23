"""Plans and runs changes of whole clusters: create, restore, delete, modify, migrate and tag.

`results["cluster_id"]` is the plan's cluster, or the one that an earlier step has created.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, HsmState
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, NotFound, Unreachable, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.text_format import instant, pluralize
from hsmctl.change.operations import Runner
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import PLAN_AGAIN, Effect, Plan, Precondition, Step
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.cluster_edits import AwsClusterEdits
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.client_ownership import ownership
from hsmctl.cluster.rules.cluster_steps import (
    DESCRIBE_PERMISSIONS,
    AwaitedCluster,
    ClusterCreation,
    DeletedCluster,
    ModifyInputs,
    NewCluster,
    TagTarget,
    create_cluster_step,
    step_tags,
    tag_inputs,
    wait_cluster_step,
)
from hsmctl.cluster.rules.creation_checks import (
    RETENTION_DAYS,
    ClusterSubnet,
    check_options,
    quota_check,
    subnet_checks,
    zones_check,
)
from hsmctl.cluster.rules.hsm_steps import check_created
from hsmctl.cluster.rules.safety_checks import MIGRATION_LIMIT, existing_hsms, has_keys, supports_type
from hsmctl.cluster.rules.zone_doubts import unlisted_reason
from hsmctl.cluster.safety_checks import SafetyChecks, Waivers
from hsmctl.cluster.section_changes import SectionChanges
from hsmctl.cluster.zones import HsmZones
from hsmctl.connection import Service
from hsmctl.password.history import ReplacedPasswords
from hsmctl.token.rules.hsm_types import type_named

_MIGRATION_TIME_PER_HSM = timedelta(minutes=30)
"""How long the migration takes for each HSM (user guide, hsm1-to-hsm2-migration)."""

AFTER_RESTORE = (
    "do not initialize this cluster: its first HSM restores users, keys and policies",
    "clients need the customer CA of the original cluster",
)
"""The warnings about what is left to do for a restored cluster."""
_RESTORE_WARNINGS = (
    *AFTER_RESTORE,
    "the restore brings back keys and users deleted since the backup, and old passwords and mTLS settings",
)
_MIGRATION_WARNINGS = (
    "until the cluster is ACTIVE again, keys, users, quorum and the number of HSMs cannot be changed",
    "a rollback is possible for 24 hours; it loses everything created after the cluster became ACTIVE",
)
_SDK_WARNING = (
    "every client that connected in the last 7 days needs SDK 5.9 or newer, and 5.13 to verify ECDSA; "
    "hsmctl reads only the hosts of the context, and not the libraries inside applications"
)


# The warning for a cluster that is created with a single subnet.
_ONE_SUBNET_WARNING = (
    "the cluster will have one subnet and none can be added later, so only a restore can reach a second AZ"
)
_RESTORE_WAIT = wait_cluster_step("uninitialized", "initialized", "active", says="wait until the cluster is created")
"""The step that waits for a restored cluster. Its state before the first HSM is UNCONFIRMED, so all three states are
accepted."""


_TIME_LIMIT = timedelta(hours=1)
_LISTED_WITHIN = 120.0
"""Seconds after which AWS must list a new cluster."""
_DELETION_STATES = (ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED)
_NEVER_READY = (*_DELETION_STATES, ClusterState.DEGRADED)


class Clusters(Service):
    """Plans changes of whole clusters, and runs their steps."""

    def plan_create(self, wanted: NewCluster, waivers: Waivers) -> Plan:
        """Plan to create a cluster without HSMs, new or from a backup.

        Raises UsageError if CloudHSM never accepts these options, and Conflict if the backup does not exist, is not
        READY or has another mode.
        """
        backup = None
        if wanted.backup:
            backup = self.backup(wanted.backup)
        backup_mode = backup.mode if backup else ""
        wanted = replace(wanted, mode=wanted.mode or backup_mode or "FIPS")
        check_options(wanted.hsm_type, wanted.mode, wanted.subnets, wanted.retention_days)
        if backup is not None:
            _check_restorable(backup, wanted)
        subnets = self.use(AwsClusterPlacement).subnets(wanted.subnets)
        unlisted_zones = self.use(HsmZones).unlisted_zones(subnet.zone for subnet in subnets)
        preconditions = (
            *subnet_checks(wanted.subnets, subnets, wanted.network_type),
            zones_check(subnets, unlisted_zones).waived_by(waivers.get(SafetyCheck.ZONES, "")),
            quota_check(
                sum(cluster.state is not ClusterState.DELETED for cluster in self.account.describe_clusters()),
                self.use(AwsClusterPlacement).quota(),
            ),
        )
        plan = self.plan_create_unchecked(wanted, preconditions)
        zone_warnings = (f"{unlisted_reason(zone)}, so that AZ can probably get no HSM" for zone in unlisted_zones)
        plan = replace(plan, warnings=(*zone_warnings, *self._public_subnet_warnings(subnets), *plan.warnings))
        if len(subnets) == 1:
            plan = replace(plan, warnings=(*plan.warnings, _ONE_SUBNET_WARNING))
        if backup is None:
            return plan
        password_warnings = self.use(ReplacedPasswords).describe_backup_passwords(backup)
        return replace(plan, warnings=(*self._backup_warnings(backup), *plan.warnings, *password_warnings))

    def _public_subnet_warnings(self, subnets: Sequence[ClusterSubnet]) -> Iterator[str]:
        """Warn of subnets with a route to an internet gateway, if the routes can be read."""
        if not subnets:
            return
        ids = [subnet.subnet_id for subnet in subnets]
        with suppress(Denied, Unreachable):
            if public_ids := self.use(AwsClusterPlacement).public_subnets(subnets[0].vpc_id, ids):
                yield (
                    f"a route leads from {', '.join(public_ids)} to an internet gateway; AWS recommends private "
                    "subnets, a KMS key store needs them, and a cluster's subnets cannot be changed"
                )

    def _backup_warnings(self, backup: Backup) -> Iterator[str]:
        """Yield what speaks against this backup: failed restore tests, revoked access, a newer one, age and expiry."""
        backups = self.use(Backups)
        yield from backups.failed_drill_warnings(backup)
        yield from backups.revocation_warnings(backup)
        sources = backups.sources()
        yield from sources.newer_backup_warnings(backup)
        taken = f" of {instant(backup.created)}" if backup.created else ""
        yield f"keys and users created after the backup{taken} will be absent"
        if not backup.never_expires:
            yield from sources.expiry_warnings(backup, self.clock.now())

    def plan_create_unchecked(self, wanted: NewCluster, preconditions: tuple[Precondition, ...] = ()) -> Plan:
        """Plan to create a cluster without checking options, subnets and quota.

        The lab (the AWS emulator) needs this to create kinds of clusters that AWS no longer offers.
        """
        if wanted.backup:
            what = f"restore {wanted.backup} to a new cluster"
            wait = _RESTORE_WAIT
            warnings: tuple[str, ...] = _RESTORE_WARNINGS
        else:
            what = "create a cluster"
            wait = wait_cluster_step("uninitialized")
            warnings = ()
        steps = (create_cluster_step(wanted), wait)
        title = f"{what} in {self.plane.region}"
        return self.connection.plan("cluster", title, None, steps, preconditions, warnings=warnings)

    def plan_delete(self, cluster: Cluster, waivers: Waivers) -> Plan:
        """Plan to delete a cluster without HSMs.

        A cluster that was activated, and so can have keys, also needs a READY backup.

        Raises Conflict if the cluster still has HSMs.
        """
        name = cluster.cluster_id
        if existing_hsms(cluster):
            fix = Command("cluster scale", cluster=name, options={"--to": "0", "--allow-outage": Blank("REASON")})
            hsms = pluralize(len(existing_hsms(cluster)), "HSM")
            raise Conflict(f"{name} has {hsms}", "only a cluster without HSMs can be deleted", fix)
        checks = [SafetyCheck.SETTLED, SafetyCheck.KEY_STORE]
        if has_keys(cluster):
            checks.append(SafetyCheck.RESTORABLE)
        preconditions = self.use(SafetyChecks).before_all(cluster, *checks, waivers=waivers)
        delete = Step(
            action=ClusterAction.DELETE_CLUSTER,
            says=f"delete {name}",
            effect=Effect.DESTROY,
            permissions=("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup"),
            preconditions=preconditions,
        )
        wait = Step(
            action=ClusterAction.WAIT_DELETED,
            says="wait until the cluster is deleted",
            effect=Effect.WAIT,
            inputs=DeletedCluster(name=cluster.name, security_group=cluster.security_group).stored(),
            permissions=DESCRIBE_PERMISSIONS,
        )
        plan = self.connection.plan("cluster", f"delete {name}", cluster, (delete, wait))
        return self.use(SectionChanges).add_deletion(plan, cluster)

    def plan_retention(self, cluster: Cluster, days: int) -> Plan:
        """Plan to change the backup retention.

        Raises UsageError if CloudHSM does not allow this number of days.
        """
        if days not in RETENTION_DAYS:
            raise UsageError(f"{days} days", "the backup retention must be 7 to 379 days", "--retention 90")
        effect = Effect.CHANGE
        undo_days = 0
        refusals: list[Precondition] = []
        warnings: tuple[str, ...] = ()
        if cluster.backup_retention_days is not None and days < cluster.backup_retention_days:
            # Backups that the shorter retention deletes can be restored for 7 days only.
            effect = Effect.DESTROY
            undo_days = 7
            warnings = (
                "older backups will be deleted; to keep some of them, first run "
                + Command("backup retain", Blank("BACKUP"), cluster=None),
            )
            sources = self.use(Backups).sources()
            for backup in sources.backups:
                if backup.cluster_id == cluster.cluster_id and not backup.never_expires:
                    retain = Command("backup retain", backup.backup_id, cluster=None)
                    failures = sources.expiry_refusals(backup, self.clock.now(), days)
                    refusals += (replace(failure, fix=retain) for failure in failures)
                    warnings += tuple(sources.warnings(backup))
        step = Step(
            action=ClusterAction.MODIFY_CLUSTER,
            says=f"set the backup retention to {days} days",
            effect=effect,
            undo_days=undo_days,
            inputs=ModifyInputs(days=days).stored(),
            permissions=("cloudhsm:ModifyCluster",),
        )
        title = f"keep the backups of {cluster.cluster_id} for {days} days"
        plan = self.connection.plan("cluster", title, cluster, (step,), tuple(refusals), warnings=warnings)
        return replace(plan, is_redundant=days == cluster.backup_retention_days)

    def plan_migrate(self, cluster: Cluster, hsm_type: str, waivers: Waivers) -> Plan:
        """Plan to migrate all HSMs to another type; a change to hsm1.medium is a rollback.

        Raises Conflict if the cluster already has this type, or the time for a rollback is over.
        """
        name = cluster.cluster_id
        if cluster.hsm_type == hsm_type:
            raise Conflict(
                f"{name} is already {hsm_type}", "there is nothing to do", Command("cluster show", cluster=name)
            )
        is_rollback = type_named(hsm_type).is_superseded
        if is_rollback and (cluster.rollback_until is None or cluster.rollback_until <= self.clock.now()):
            why = "AWS offers no rollback"
            if cluster.rollback_until:
                why = f"the rollback period expired on {cluster.rollback_until}"
            raise Conflict(f"{name} cannot be rolled back to {hsm_type}", why, "restore a backup into a new cluster")
        checks = (SafetyCheck.SETTLED, SafetyCheck.COUNTS, SafetyCheck.HEALTHY)
        preconditions = self.use(SafetyChecks).before_all(cluster, *checks, waivers=waivers)
        size_limit = Precondition(
            what=f"the cluster has at most {MIGRATION_LIMIT} HSMs",
            problem=f"the cluster has more than {MIGRATION_LIMIT} HSMs",
            holds=len(existing_hsms(cluster)) <= MIGRATION_LIMIT,
            why=f"{len(existing_hsms(cluster))} HSMs",
            fix=Command("cluster scale", cluster=name, options={"--to": str(MIGRATION_LIMIT)}),
        )
        verb = "roll back"
        migrate = _migrate_step(hsm_type, preconditions)
        plan_checks = [size_limit]
        warnings = list(_MIGRATION_WARNINGS)
        if not is_rollback:
            verb = "migrate"
            migrate = replace(migrate, undo_days=1)
            reason = waivers.get(SafetyCheck.CLIENT_VERSIONS, "")
            plan_checks += (check.waived_by(reason) for check in self._check_client_versions(cluster, hsm_type))
            warnings.append(_SDK_WARNING)
        return self.connection.plan(
            "cluster",
            f"{verb} {name} from {cluster.hsm_type} to {hsm_type}",
            cluster,
            (migrate, _wait_migrated_step(hsm_type, len(existing_hsms(cluster)))),
            tuple(plan_checks),
            warnings=tuple(warnings),
        )

    def _check_client_versions(self, cluster: Cluster, hsm_type: str) -> Iterator[Precondition]:
        """Check that each client host of the cluster can connect to HSMs of this type.

        A host is skipped if its configuration names other clusters, and not this one. A host that could not be
        inspected may be a client, so it gets a precondition too.
        """
        clients = self.connection.clients
        hosts = self.connection.host_names(cluster, clients.names())
        states = dict(fan_out(hosts, clients.inspect, clock=self.clock))
        owners = ownership(self.account.describe_clusters(), self.journal.summary().addresses)
        for host in hosts:
            state = states[host]
            if isinstance(state, Failed) or not owners.serves_only_others(state.value, cluster.cluster_id):
                yield supports_type(host, state, hsm_type)

    def plan_tag(self, cluster: Cluster, tags: Mapping[str, str]) -> Plan:
        """Plan to set tags of a cluster. A new Name tag also renames its section in the settings."""
        pairs = " ".join(f"{name}={value}" for name, value in tags.items())
        step = Step(
            action=ClusterAction.TAG,
            says=f"set tags {pairs}",
            inputs=tag_inputs(tags),
            permissions=("cloudhsm:TagResource",),
        )
        plan = self.connection.plan("cluster", f"tag {cluster.cluster_id}", cluster, (step,))
        plan = replace(plan, is_redundant=tags.items() <= cluster.tags.items())
        return self.use(SectionChanges).add_renaming(plan, cluster, {**cluster.tags, **tags})

    def plan_untag(self, cluster: Cluster, names: Sequence[str]) -> Plan:
        """Plan to remove tags from a cluster."""
        step = Step(
            action=ClusterAction.UNTAG,
            says=f"remove tags {' '.join(names)}",
            inputs=tag_inputs(dict.fromkeys(names, "")),
            permissions=("cloudhsm:UntagResource",),
        )
        plan = self.connection.plan("cluster", f"untag {cluster.cluster_id}", cluster, (step,))
        plan = replace(plan, is_redundant=cluster.tags.keys().isdisjoint(names))
        kept_tags = {name: value for name, value in cluster.tags.items() if name not in names}
        return self.use(SectionChanges).add_renaming(plan, cluster, kept_tags)

    def wait(self, cluster_id: str, done: Callable[[Cluster], bool], seconds: float) -> Wait[Cluster]:
        """Check a cluster until `done` is true, for at most this many seconds.

        Raises:
            Unreachable: the time is over.
            Conflict: the cluster does not exist any more, or AWS could not create one of its HSMs.
        """
        self.account.forget_answers()

        def read_cluster() -> Cluster:
            cluster = self.account.cluster(cluster_id)
            if not done(cluster):
                check_created(cluster)
            return cluster

        return poll_until(
            read_cluster,
            done,
            _progress_text,
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=timedelta(seconds=seconds),
        )

    def runners(self) -> Mapping[str, Runner]:
        """Return the runner of each step."""
        return {
            ClusterAction.CREATE_CLUSTER: Runner(
                self._create_cluster,
                self._find_created_cluster,
                self._record_existing_clusters,
                late=self.connection.grace_time,
                impact=Impact.NONE,
                checks=self.check_creation_again,
            ),
            ClusterAction.WAIT_CLUSTER: Runner(self._wait_cluster, impact=Impact.NONE),
            ClusterAction.DELETE_CLUSTER: Runner(
                self._delete, self._find_deletion, fresh_checks=True, impact=Impact.FINAL | Impact.DELETES
            ),
            ClusterAction.WAIT_DELETED: Runner(self._wait_deleted, impact=Impact.NONE),
            ClusterAction.MODIFY_CLUSTER: Runner(
                self._modify,
                self._find_modification,
                impact=_modification_impact,
                checks=self._check_modification_again,
            ),
            # Setting and removing tags can be repeated without checking whether it has happened.
            ClusterAction.TAG: Runner(self._tag, lambda *_: None, impact=Impact.NONE),
            ClusterAction.UNTAG: Runner(self._untag, lambda *_: None, impact=Impact.NONE),
        }

    def backup(self, name: str) -> Backup:
        """Return the backup with this id or ARN; the backup of another account is accepted without a check.

        Raises:
            Conflict: this region has no such backup.
        """
        for backup in self.plane.backups():
            if name in (backup.backup_id, backup.arn):
                return backup
        if name.startswith("arn:"):
            return Backup(backup_id=name.rpartition("/")[2], state=BackupState.READY, arn=name)
        raise NotFound(
            f"{name} not found", f"no such backup in {self.plane.region}", Command("backup list", cluster=SAME_CLUSTER)
        )

    def check_creation_again(self, steps: Sequence[Step], _: Operation) -> tuple[Precondition, ...]:
        """Repeat the checks of `plan_create` for a step that creates a cluster."""
        creation = ClusterCreation.of(steps[0].inputs)
        wanted = NewCluster(
            subnets=creation.subnets,
            hsm_type=creation.hsm_type,
            mode=creation.mode,
            network_type=creation.network_type or "",
            backup=creation.source_backup or "",
        )
        return self.plan_create(wanted, {SafetyCheck.ZONES: "a subnet cannot change its AZ"}).checks

    def _check_modification_again(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Repeat the checks of a migration, or refuse a retention that has become a shortening without confirmation."""
        cluster = self.account.cluster(operation.target)
        change = ModifyInputs.of(steps[0].inputs)
        if change.days is None:
            return self.plan_migrate(cluster, change.hsm_type or "", {}).checks
        plan = self.plan_retention(cluster, change.days)
        if plan.destructive and not operation.destructive:
            why = f"it is now {cluster.backup_retention_days} days, so {change.days} days would delete backups"
            raise Conflict("the backup retention has changed", why, PLAN_AGAIN)
        return plan.checks

    def _create_cluster(self, step: Step, _: StepResults) -> Wait[StepResults]:
        yield "calling CreateCluster"
        creation = ClusterCreation.of(step.inputs)
        cluster = self.plane.create_cluster(
            hsm_type=creation.hsm_type,
            mode=creation.mode,
            subnets=list(creation.subnets),
            tags=step_tags(step),
            network_type=creation.network_type or "",
            source_backup=creation.source_backup or "",
            retention_days=creation.retention_days,
        )
        return {"cluster_id": cluster.cluster_id}

    def _record_existing_clusters(self, _: Step, __: StepResults) -> StepResults:
        """Record the ids of the existing clusters, so that the new one can be recognized later."""
        self.plane.prepare()
        return {"known_clusters": " ".join(cluster.cluster_id for cluster in self.plane.clusters())}

    def _find_created_cluster(self, step: Step, results: StepResults) -> StepResults | None:
        """Find the cluster that CreateCluster made although its answer was lost, by its type, subnets and name.

        Raises:
            Conflict: several new clusters match.
        """
        known_ids = results.get("known_clusters", "").split()
        creation = ClusterCreation.of(step.inputs)
        new_ids = [
            cluster.cluster_id
            for cluster in self.plane.clusters()
            if cluster.cluster_id not in known_ids
            and cluster.hsm_type == creation.hsm_type
            and set(cluster.subnets.values()) == set(creation.subnets)
            and cluster.name in ("", step_tags(step).get("Name", ""))
        ]
        if len(new_ids) > 1:
            raise Conflict(
                "several new clusters match this operation",
                ", ".join(new_ids),
                Command("operation abandon", Blank("ID"), cluster=None, options={"--reason": Blank("TEXT")}),
            )
        if new_ids:
            return {"cluster_id": new_ids[0]}
        return None

    def _wait_cluster(self, step: Step, results: StepResults) -> Wait[StepResults]:
        """Wait until the cluster has one of the step's states, and the step's HSM type if it names one."""
        awaited = AwaitedCluster.of(step.inputs)
        wanted_states = {ClusterState(state) for state in awaited.state}
        hsm_type = awaited.hsm_type or ""
        listed_by = self.clock.monotonic() + _LISTED_WITHIN
        cluster_id = results["cluster_id"]

        def read_cluster() -> Cluster | None:
            may_be_unlisted = self.clock.monotonic() < listed_by
            if may_be_unlisted and not self.plane.clusters([cluster_id]):
                return None
            return self._viable_cluster(cluster_id)

        def is_reached(cluster: Cluster | None) -> bool:
            return cluster is not None and cluster.state in wanted_states and hsm_type in ("", cluster.hsm_type)

        def progress(cluster: Cluster | None) -> str:
            if cluster is None:
                return f"{cluster_id} is not listed yet"
            return f"{cluster_id} is {_state_text(cluster, hsm_type)}"

        limit = _TIME_LIMIT
        if awaited.limit is not None:
            limit = timedelta(seconds=awaited.limit)
        yield from poll_until(
            read_cluster, is_reached, progress, clock=self.clock, every=self.connection.poll_interval, limit=limit
        )
        return {}

    def _wait_deleted(self, _: Step, results: StepResults) -> Wait[StepResults]:
        yield from poll_until(
            lambda: self.plane.clusters([results["cluster_id"]]),
            _all_deleted,
            lambda clusters: f"{clusters[0].cluster_id} is {clusters[0].state.upper()}",
            clock=self.clock,
            every=self.connection.poll_interval,
            limit=_TIME_LIMIT,
        )
        return {}

    def _delete(self, _: Step, results: StepResults) -> Wait[StepResults]:
        yield "calling DeleteCluster"
        self.plane.delete_cluster(results["cluster_id"])
        return {}

    def _find_deletion(self, _: Step, results: StepResults) -> StepResults | None:
        """Report the step as done if the cluster is deleted or being deleted."""
        clusters = self.plane.clusters([results["cluster_id"]])
        if all(cluster.state in _DELETION_STATES for cluster in clusters):
            return {}
        return None

    def _modify(self, step: Step, results: StepResults) -> Wait[StepResults]:
        yield "calling ModifyCluster"
        change = ModifyInputs.of(step.inputs)
        edits = self.use(AwsClusterEdits)
        if change.hsm_type is not None:
            edits.change_type(results["cluster_id"], change.hsm_type)
        if change.days is not None:
            edits.set_backup_retention(results["cluster_id"], change.days)
        return {}

    def _find_modification(self, step: Step, results: StepResults) -> StepResults | None:
        """Report the step as done if the cluster already has the new setting or is changing to it."""
        cluster = self.account.cluster(results["cluster_id"])
        change = ModifyInputs.of(step.inputs)
        if change.hsm_type is not None:
            is_done = cluster.state.migrating or cluster.hsm_type == change.hsm_type
        else:
            is_done = cluster.backup_retention_days == change.days
        return {} if is_done else None

    def _tag(self, step: Step, results: StepResults) -> Wait[StepResults]:
        yield "calling TagResource"
        self.use(AwsClusterEdits).tag(TagTarget.of(step.inputs).resource or results["cluster_id"], step_tags(step))
        return {}

    def _untag(self, step: Step, results: StepResults) -> Wait[StepResults]:
        yield "calling UntagResource"
        self.use(AwsClusterEdits).untag(
            TagTarget.of(step.inputs).resource or results["cluster_id"], list(step_tags(step))
        )
        return {}

    def _viable_cluster(self, cluster_id: str) -> Cluster:
        """Return the cluster; raises Conflict if it is deleted, or DEGRADED while AWS changes no HSM."""
        cluster = self.account.cluster(cluster_id)
        may_recover = cluster.state is ClusterState.DEGRADED and not all(hsm.state.settled for hsm in cluster.hsms)
        if cluster.state in _NEVER_READY and not may_recover:
            why = cluster.message or "AWS gave no reason"
            raise Conflict(f"{cluster_id} is {cluster.state}", why, Command("cluster show", cluster=cluster_id))
        return cluster


def _modification_impact(step: Step) -> Impact:
    """Return the impact: a shorter retention lets backups expire, and a migration replaces every HSM."""
    if step.effect is Effect.DESTROY:
        return Impact.FINAL | Impact.DELETES
    return Impact.NONE


def _check_restorable(backup: Backup, wanted: NewCluster) -> None:
    """Refuse a restore that CloudHSM would refuse (user guide, cluster-hsm-types)."""
    if backup.state is not BackupState.READY:
        raise Conflict(
            f"{backup.backup_id} is {backup.state}",
            "only a READY backup can be restored",
            Command("backup list", cluster=SAME_CLUSTER),
        )
    if backup.mode and backup.mode != wanted.mode:
        raise Conflict(
            f"{backup.backup_id} is {backup.mode}",
            f"it cannot be restored to a {wanted.mode} cluster",
            f"--mode {backup.mode}",
        )


def _migrate_step(hsm_type: str, preconditions: tuple[Precondition, ...]) -> Step:
    return Step(
        action=ClusterAction.MODIFY_CLUSTER,
        says=f"start the migration to {hsm_type}",
        effect=Effect.DESTROY,
        inputs=ModifyInputs(hsm_type=hsm_type).stored(),
        states=frozenset({ClusterState.ACTIVE}),
        permissions=("cloudhsm:ModifyCluster",),
        preconditions=preconditions,
    )


def _wait_migrated_step(hsm_type: str, hsm_count: int) -> Step:
    """Return the step that waits for a migration. It gives up after three times the usual duration."""
    limit = _MIGRATION_TIME_PER_HSM * max(1, hsm_count) * 3
    return Step(
        action=ClusterAction.WAIT_CLUSTER,
        says=f"wait until the cluster is ACTIVE with {hsm_type} HSMs",
        effect=Effect.WAIT,
        inputs=AwaitedCluster(state=("active",), hsm_type=hsm_type, limit=limit.total_seconds()).stored(),
        permissions=DESCRIBE_PERMISSIONS,
        usual=_MIGRATION_TIME_PER_HSM * max(1, hsm_count),
    )


def _all_deleted(clusters: Sequence[Cluster]) -> bool:
    return all(cluster.state is ClusterState.DELETED for cluster in clusters)


def _state_text(cluster: Cluster, hsm_type: str) -> str:
    """Return the cluster's state, and how many HSMs already have the new type, if there is one."""
    if not hsm_type:
        return cluster.state
    migrated = sum(1 for hsm in cluster.hsms if hsm.hsm_type == hsm_type)
    return f"{cluster.state}, {migrated} of {len(cluster.hsms)} HSMs are {hsm_type}"


def _progress_text(cluster: Cluster) -> str:
    """Return the state of a cluster and of its HSMs that are not ACTIVE."""
    inactive_hsms = [f"{hsm.hsm_id} is {hsm.state.upper()}" for hsm in cluster.hsms if hsm.state is not HsmState.ACTIVE]
    return ", ".join((f"{cluster.cluster_id} is {cluster.state.upper()}", *inactive_hsms))
