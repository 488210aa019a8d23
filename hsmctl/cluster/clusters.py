"""Plans and runs changes of whole clusters: create, restore, delete, modify, migrate and tag.

`results["cluster_id"]` is the plan's cluster, or the one that an earlier step has created.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import override

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, HsmState
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import Conflict, Denied, NotFound, Unreachable, UsageError
from hsmctl.base.evidence import Failed
from hsmctl.base.fanout import fan_out
from hsmctl.base.polling import Wait, poll_until
from hsmctl.base.text_format import instant, pluralize
from hsmctl.change.action import Action, ServedAction, served_by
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
    ClusterCreation,
    ModifyInputs,
    NewCluster,
    TagTarget,
    step_tags,
    with_tags,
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


_TIME_LIMIT = timedelta(hours=1)
_LISTED_WITHIN = 120.0
"""Seconds after which AWS must list a new cluster."""
_DELETION_STATES = (ClusterState.DELETE_IN_PROGRESS, ClusterState.DELETED)
_NEVER_READY = (*_DELETION_STATES, ClusterState.DEGRADED)


class Clusters(Service):
    """Plans changes of whole clusters."""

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
            # Its state before the first HSM is UNCONFIRMED, so all three states are accepted.
            wait = wait_cluster_step("uninitialized", "initialized", "active", says="wait until the cluster is created")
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
        delete = DeleteCluster().step(f"delete {name}", *preconditions)
        deletion = WaitForClusterDeletion(name=cluster.name, security_group=cluster.security_group)
        wait = deletion.step("wait until the cluster is deleted")
        plan = self.connection.plan("cluster", f"delete {name}", cluster, (delete, wait))
        return self.use(SectionChanges).add_deletion(plan, cluster)

    def plan_retention(self, cluster: Cluster, days: int) -> Plan:
        """Plan to change the backup retention.

        Raises UsageError if CloudHSM does not allow this number of days.
        """
        if days not in RETENTION_DAYS:
            raise UsageError(f"{days} days", "the backup retention must be 7 to 379 days", "--retention 90")
        step = ModifyCluster(change=ModifyInputs(days=days)).step(f"set the backup retention to {days} days")
        refusals: list[Precondition] = []
        warnings: tuple[str, ...] = ()
        if cluster.backup_retention_days is not None and days < cluster.backup_retention_days:
            # Backups that the shorter retention deletes can be restored for 7 days only.
            step = replace(step, effect=Effect.DESTROY, undo_days=7)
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
        step = with_tags(SetTags(target=TagTarget()).step(f"set tags {pairs}"), tags)
        plan = self.connection.plan("cluster", f"tag {cluster.cluster_id}", cluster, (step,))
        plan = replace(plan, is_redundant=tags.items() <= cluster.tags.items())
        return self.use(SectionChanges).add_renaming(plan, cluster, {**cluster.tags, **tags})

    def plan_untag(self, cluster: Cluster, names: Sequence[str]) -> Plan:
        """Plan to remove tags from a cluster."""
        removal = RemoveTags(target=TagTarget()).step(f"remove tags {' '.join(names)}")
        step = with_tags(removal, dict.fromkeys(names, ""))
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

    def actions(self) -> Mapping[str, ServedAction]:
        """Return the kinds of step that change whole clusters."""
        return served_by(
            self,
            CreateCluster,
            WaitForCluster,
            DeleteCluster,
            WaitForClusterDeletion,
            ModifyCluster,
            SetTags,
            RemoveTags,
        )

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


@dataclass(frozen=True, kw_only=True)
class CreateCluster(Action[Clusters]):
    """Creates a cluster without HSMs. Its tags are stored beside the fields."""

    action = ClusterAction.CREATE_CLUSTER
    permissions = (
        "cloudhsm:CreateCluster",
        "cloudhsm:TagResource",
        "ec2:CreateSecurityGroup",
        "ec2:AuthorizeSecurityGroupEgress",
        "ec2:AuthorizeSecurityGroupIngress",
        "ec2:RevokeSecurityGroupEgress",
        "ec2:DescribeSecurityGroups",
        "ec2:DescribeSubnets",
        "iam:CreateServiceLinkedRole",
    )
    impact = Impact.NONE

    creation: ClusterCreation

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        wanted = NewCluster(
            subnets=self.creation.subnets,
            hsm_type=self.creation.hsm_type,
            mode=self.creation.mode,
            network_type=self.creation.network_type or "",
            backup=self.creation.source_backup or "",
        )
        return self.service.plan_create(wanted, {SafetyCheck.ZONES: "a subnet cannot change its AZ"}).checks

    @override
    def before(self, results: StepResults) -> StepResults:
        """Record the ids of the existing clusters, so that the new one can be recognized later."""
        self.service.plane.prepare()
        return {"known_clusters": " ".join(cluster.cluster_id for cluster in self.service.plane.clusters())}

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling CreateCluster"
        cluster = self.service.plane.create_cluster(
            hsm_type=self.creation.hsm_type,
            mode=self.creation.mode,
            subnets=list(self.creation.subnets),
            tags=step_tags(self.planned),
            network_type=self.creation.network_type or "",
            source_backup=self.creation.source_backup or "",
            retention_days=self.creation.retention_days,
        )
        return {"cluster_id": cluster.cluster_id}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Find the cluster that CreateCluster made although its answer was lost, by its type, subnets and name.

        Raises:
            Conflict: several new clusters match.
        """
        known_ids = results.get("known_clusters", "").split()
        new_ids = [
            cluster.cluster_id
            for cluster in self.service.plane.clusters()
            if cluster.cluster_id not in known_ids
            and cluster.hsm_type == self.creation.hsm_type
            and set(cluster.subnets.values()) == set(self.creation.subnets)
            and cluster.name in ("", step_tags(self.planned).get("Name", ""))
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

    @property
    @override
    def late(self) -> float:
        return self.service.connection.grace_time


def create_cluster_step(new: NewCluster) -> Step:
    """Return the step that calls CreateCluster."""
    creation = ClusterCreation(
        hsm_type=new.hsm_type,
        mode=new.mode,
        subnets=new.subnets,
        network_type=new.network_type or None,
        retention_days=new.retention_days,
        source_backup=new.backup or None,
    )
    says = f"create a cluster ({new.hsm_type}, {new.mode}) in {pluralize(len(new.subnets), 'subnet')}"
    return with_tags(CreateCluster(creation=creation).step(says), new.tags)


@dataclass(frozen=True, kw_only=True)
class WaitForCluster(Action[Clusters]):
    """Waits until the cluster has one of the states, and the HSM type if one is named."""

    action = ClusterAction.WAIT_CLUSTER
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    usual = timedelta(minutes=4)
    impact = Impact.NONE

    state: tuple[str, ...]
    hsm_type: str | None = None
    limit: float | None = None
    """Seconds to wait, if not the usual limit."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        wanted_states = {ClusterState(state) for state in self.state}
        hsm_type = self.hsm_type or ""
        listed_by = self.service.clock.monotonic() + _LISTED_WITHIN
        cluster_id = results["cluster_id"]

        def read_cluster() -> Cluster | None:
            may_be_unlisted = self.service.clock.monotonic() < listed_by
            if may_be_unlisted and not self.service.plane.clusters([cluster_id]):
                return None
            return self._viable_cluster(cluster_id)

        def is_reached(cluster: Cluster | None) -> bool:
            return cluster is not None and cluster.state in wanted_states and hsm_type in ("", cluster.hsm_type)

        def progress(cluster: Cluster | None) -> str:
            if cluster is None:
                return f"{cluster_id} is not listed yet"
            return f"{cluster_id} is {_state_text(cluster, hsm_type)}"

        limit = _TIME_LIMIT
        if self.limit is not None:
            limit = timedelta(seconds=self.limit)
        yield from poll_until(
            read_cluster,
            is_reached,
            progress,
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=limit,
        )
        return {}

    def _viable_cluster(self, cluster_id: str) -> Cluster:
        """Return the cluster; raises Conflict if it is deleted, or DEGRADED while AWS changes no HSM."""
        cluster = self.service.account.cluster(cluster_id)
        may_recover = cluster.state is ClusterState.DEGRADED and not all(hsm.state.settled for hsm in cluster.hsms)
        if cluster.state in _NEVER_READY and not may_recover:
            why = cluster.message or "AWS gave no reason"
            raise Conflict(f"{cluster_id} is {cluster.state}", why, Command("cluster show", cluster=cluster_id))
        return cluster


def wait_cluster_step(*states: str, says: str = "") -> Step:
    """Return the step that waits for one of these cluster states; `says` replaces its description."""
    return WaitForCluster(state=states).step(says or f"wait until the cluster is {states[0].upper()}")


class DeleteCluster(Action[Clusters]):
    """Deletes a cluster without HSMs."""

    action = ClusterAction.DELETE_CLUSTER
    effect = Effect.DESTROY
    permissions = ("cloudhsm:DeleteCluster", "ec2:DeleteSecurityGroup")
    impact = Impact.FINAL | Impact.DELETES
    fresh_checks = True

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling DeleteCluster"
        self.service.plane.delete_cluster(results["cluster_id"])
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Report the step as done if the cluster is deleted or being deleted."""
        clusters = self.service.plane.clusters([results["cluster_id"]])
        if all(cluster.state in _DELETION_STATES for cluster in clusters):
            return {}
        return None


@dataclass(frozen=True, kw_only=True)
class WaitForClusterDeletion(Action[Clusters]):
    """Waits until the cluster is deleted. Its fields keep what AWS then no longer describes."""

    action = ClusterAction.WAIT_DELETED
    effect = Effect.WAIT
    permissions = DESCRIBE_PERMISSIONS
    impact = Impact.NONE

    name: str = ""
    security_group: str = ""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield from poll_until(
            lambda: self.service.plane.clusters([results["cluster_id"]]),
            _all_deleted,
            lambda clusters: f"{clusters[0].cluster_id} is {clusters[0].state.upper()}",
            clock=self.service.clock,
            every=self.service.connection.poll_interval,
            limit=_TIME_LIMIT,
        )
        return {}


@dataclass(frozen=True, kw_only=True)
class ModifyCluster(Action[Clusters]):
    """Changes the HSM type or the backup retention. The planner says whether that destroys something."""

    action = ClusterAction.MODIFY_CLUSTER
    permissions = ("cloudhsm:ModifyCluster",)

    change: ModifyInputs

    @property
    @override
    def impact(self) -> Impact:
        """A shorter retention lets backups expire, and a migration replaces every HSM."""
        return Impact.FINAL | Impact.DELETES if self.planned.effect is Effect.DESTROY else Impact.NONE

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> tuple[Precondition, ...]:
        """Repeat the checks of a migration, or refuse a retention that has become a shortening without confirmation."""
        cluster = self.service.account.cluster(operation.target)
        change = self.change
        if change.days is None:
            return self.service.plan_migrate(cluster, change.hsm_type or "", {}).checks
        plan = self.service.plan_retention(cluster, change.days)
        if plan.destructive and not operation.destructive:
            why = f"it is now {cluster.backup_retention_days} days, so {change.days} days would delete backups"
            raise Conflict("the backup retention has changed", why, PLAN_AGAIN)
        return plan.checks

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling ModifyCluster"
        edits = self.service.use(AwsClusterEdits)
        if self.change.hsm_type is not None:
            edits.change_type(results["cluster_id"], self.change.hsm_type)
        if self.change.days is not None:
            edits.set_backup_retention(results["cluster_id"], self.change.days)
        return {}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Report the step as done if the cluster already has the new setting or is changing to it."""
        cluster = self.service.account.cluster(results["cluster_id"])
        if self.change.hsm_type is not None:
            is_done = cluster.state.migrating or cluster.hsm_type == self.change.hsm_type
        else:
            is_done = cluster.backup_retention_days == self.change.days
        return {} if is_done else None


@dataclass(frozen=True, kw_only=True)
class _TagAction(Action[Clusters]):
    """A step that changes tags, which are stored beside the fields."""

    impact = Impact.NONE
    is_repeatable = True

    target: TagTarget


class SetTags(_TagAction):
    """Sets tags."""

    action = ClusterAction.TAG
    permissions = ("cloudhsm:TagResource",)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling TagResource"
        self.service.use(AwsClusterEdits).tag(self.target.resource or results["cluster_id"], step_tags(self.planned))
        return {}


class RemoveTags(_TagAction):
    """Removes tags."""

    action = ClusterAction.UNTAG
    permissions = ("cloudhsm:UntagResource",)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "calling UntagResource"
        self.service.use(AwsClusterEdits).untag(
            self.target.resource or results["cluster_id"], list(step_tags(self.planned))
        )
        return {}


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
    migration = ModifyCluster(change=ModifyInputs(hsm_type=hsm_type))
    step = migration.step(f"start the migration to {hsm_type}", *preconditions)
    return replace(step, effect=Effect.DESTROY, states=frozenset({ClusterState.ACTIVE}))


def _wait_migrated_step(hsm_type: str, hsm_count: int) -> Step:
    """Return the step that waits for a migration. It gives up after three times the usual duration."""
    usual = _MIGRATION_TIME_PER_HSM * max(1, hsm_count)
    wait = WaitForCluster(state=("active",), hsm_type=hsm_type, limit=(usual * 3).total_seconds())
    return replace(wait.step(f"wait until the cluster is ACTIVE with {hsm_type} HSMs"), usual=usual)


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
