"""Plans and runs restore tests (drills), for `backup drill` and `recovery clean`.

Once the temporary cluster exists, an error does not stop the operation. The error becomes the test's result, the steps
up to the comparison are skipped, and the cluster is deleted.

Steps pass strings on to later steps in `StepResults`. `TEMPORARY` is the temporary cluster's id. `problem` is the
message of a failed step; it comes with `restored` set to `no` if AWS could not restore the backup, and otherwise with
the advice in `fix`. `result` is the sentence with the verdict.
"""

import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path
from typing import override

from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.aws.cluster import Backup, Cluster, ClusterState
from hsmctl.aws.errors import IamDenial
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError, UsageError
from hsmctl.base.polling import Wait, outlast_outage, poll_until
from hsmctl.base.settings.hints import SET_PRICE
from hsmctl.base.text_format import elapsed_text, instant, pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.action import Action, served_by
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.event import SUMMARY
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.change.rules.uses import Uses
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.clusters import Clusters, CreateCluster, WaitForCluster
from hsmctl.cluster.hsm_actions import CreateHsm, WaitForHsm, add_steps
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.creation_checks import HSM_TYPE, RETENTION_DAYS, ClusterSubnet
from hsmctl.cluster.rules.past_drills import (
    DRILL_RECORD_KIND,
    DrillFaults,
    PastDrill,
    rechecked_failures,
    unresolved_failure,
)
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service
from hsmctl.connection.logins import Logins
from hsmctl.password.places import PasswordPlaces
from hsmctl.recovery.drill_client import DrillReader
from hsmctl.recovery.drill_removal import (
    DeleteTemporaryBackups,
    DeleteTemporaryCluster,
    DeleteTemporaryHsms,
    removal_steps,
)
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.io.manifest_files import read_manifest
from hsmctl.recovery.manifests import Manifests, VerifiedManifest
from hsmctl.recovery.rules.drill import (
    DrillResult,
    DrillVerdict,
    RestoredContents,
    drill_results,
    judge_drill,
    origin,
    ready_backups,
)
from hsmctl.recovery.rules.drill_coverage import drill_coverage, drill_faults
from hsmctl.recovery.rules.drill_failure import DrillNotPassed
from hsmctl.recovery.rules.drill_steps import (
    TAKEN_SHA256,
    ComparisonInputs,
    DrillAction,
    DrillClient,
    DrillHostInputs,
    DrillInputs,
)
from hsmctl.recovery.rules.finding import MORE_QUOTA
from hsmctl.recovery.rules.interim import InterimEvidence
from hsmctl.recovery.rules.manifest import Manifest
from hsmctl.state.rules.observation import NEVER
from hsmctl.status.rules.drill_leftovers import NOUN, SOURCE_TAG, TAG, TEMPORARY, DrillLeftover, find_leftovers
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_KEY_COUNT_TIMEOUT = timedelta(minutes=10)
"""How long to wait for the first key count of a new HSM in CloudWatch."""
_OWN_MANIFEST_NOTE = (
    "with no manifest, the backup is compared with the cluster as it is now; "
    "newer or already lost keys and users are not tested"
)
_UNRESTORABLE_NOTE = (
    "the backup is damaged, or AWS could not create an HSM in this AZ; test another backup to find out which"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillOptions:
    """The options of `backup drill`; None stands for the default."""

    manifest: Path | None = None
    signer: Path | None = None
    """The file with the public key that must have signed the manifest."""
    client: str | None = None
    subnet: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    """Further tags of the temporary cluster. It gets none of the source's, which other programs may act on."""
    reads_passwords: bool = False
    """Whether the stored passwords are read during planning, so that none turns out to be missing after an HSM was
    bought."""

    def __post_init__(self) -> None:
        for name in self.tags:
            if name == "Name" or name.startswith("hsmctl:"):
                raise UsageError(f"tag {name}", "hsmctl sets it, to recognize the temporary cluster", "leave it out")


class Drills(Service):
    """Plans drills in one region, and reads their results."""

    def newest(self, cluster_id: str) -> Backup:
        """Return the newest READY backup of a cluster, or the newest copy of one in this region."""
        plane = self.plane
        for backup in ready_backups(plane.backups(), cluster_id):
            return backup
        raise Conflict(
            f"no backup of {cluster_id}",
            f"none is READY in {plane.region}",
            Command("backup list", cluster=SAME_CLUSTER),
        )

    def plan_drill(self, backup: Backup, options: DrillOptions) -> Plan:
        """Plan to restore a backup into a temporary cluster, compare it with a manifest, and delete the cluster.

        The plan is that of `cluster create --from-backup`, followed by the drill's own steps. The "source" is the
        cluster whose keys the backup holds; it need not exist any more. Its security group can be used to admit the
        client host only if the temporary cluster is in the same VPC.

        `client.own_file` says whether the host's cloudhsm-cli takes a separate configuration file for the temporary
        cluster. One HSM is then enough (`client.hsms`), because that file can turn off the key availability check.
        Otherwise the cluster needs two HSMs, and is added to the host's normal configuration.

        If this machine has no manifest of the source, the first step takes one.

        Raises Conflict if there is no suitable manifest, subnet or client host, or if the backup is not READY.
        """
        source_id = origin(backup)
        drill_id = secrets.token_hex(8)
        clusters = self.plane.clusters()
        source_cluster = next((candidate for candidate in clusters if candidate.cluster_id == source_id), None)
        signed_manifest = self._load_manifest(backup, source_cluster, options)
        subnet = self._choose_subnet(options.subnet, source_cluster)
        restore_plan = self._plan_restore(backup, subnet, drill_id, options.tags)
        source_security_group = (
            source_cluster.security_group if source_cluster and source_cluster.vpc_id == subnet.vpc_id else ""
        )
        client = self.use(DrillReader).choose(source_id, options.client, source_security_group)
        inputs = DrillInputs(drill=drill_id, source=source_id, backup=backup.backup_id, region=restore_plan.region)
        comparison = self._comparison_inputs(backup, signed_manifest, drill_id)
        steps = (
            *(() if signed_manifest else (self._manifest_step(inputs, comparison, client),)),
            *inputs.add_to_steps(restore_plan.steps),
            *_drill_steps(inputs, client, subnet.zone, comparison),
        )
        # The restore plan waives the check for several zones, which a temporary cluster does not need.
        checks = (precondition for precondition in restore_plan.preconditions if not precondition.waived)
        mtls_checks = self.use(MtlsGuard).check_restore(backup, [self.connection.clients.inspect(client.name)])
        return replace(
            restore_plan,
            title=f"restore test of {backup.backup_id} of {source_id} in a temporary cluster",
            noun=NOUN,
            subject=f"drill-{source_id}",
            steps=steps,
            preconditions=(
                *(self._manifest_checks(signed_manifest) if signed_manifest else ()),
                *checks,
                *mtls_checks,
                self.check_hsm_quota(clusters, client.hsms),
            ),
            warnings=(
                *_warnings(client, signed_manifest, self._backup_time(backup)),
                *self.use(Backups).revocation_warnings(backup),
            ),
            cost=self._describe_cost(client.hsms, steps),
        )

    def plan_clean(self, cluster_id: str | None) -> Plan:
        """Plan to delete a temporary cluster that a drill has left, and its backups; None selects the only one.

        Raises Conflict if the drill's operation is still open, because resuming it (the command in `leftover.resume`)
        cleans up too. If the journal has that operation, its step that removes the client host's configuration is
        repeated.
        """
        leftover = self._find_leftover(cluster_id)
        if leftover.resume:
            raise Conflict(leftover.cluster_id, "its restore test is still open", leftover.resume)
        original_steps = leftover.operation.plan.steps if leftover.operation else ()
        inputs = DrillInputs(
            drill=leftover.drill,
            source=leftover.source,
            backup=leftover.backup,
            region=self.plane.region,
            temporary_cluster=leftover.cluster_id,
        )
        host_steps = (step for step in original_steps if step.action == DrillAction.UNCONFIGURE_CLIENT)
        steps = (*removal_steps(inputs), *inputs.add_to_steps(host_steps))
        warnings = (
            ()
            if original_steps
            else ("its restore test is not in the journal; another machine may still be running it",)
        )
        title = f"delete {leftover.cluster_id}, the temporary cluster of a restore test"
        return self.connection.plan(NOUN, title, None, steps, subject=leftover.cluster_id, warnings=warnings)

    def _find_leftover(self, cluster_id: str | None) -> DrillLeftover:
        """Return the temporary cluster with this id that a drill has left, or whose backups remain.

        Raises Conflict unless exactly one matches; None matches all.
        """
        plane = self.plane
        all_leftovers = find_leftovers(
            self.account.describe_clusters(), plane.backups(), self.connection.operations.all()
        )
        matches = [leftover for leftover in all_leftovers if cluster_id in (None, leftover.cluster_id)]
        if not all_leftovers:
            raise Conflict(
                "nothing to delete",
                f"no leftovers of a restore test in {plane.region}",
                Command("cluster list", cluster=None),
            )
        if len(matches) != 1:
            names = ", ".join(leftover.cluster_id for leftover in all_leftovers)
            raise Conflict(cluster_id or "recovery clean", f"the temporary clusters are {names}", "give one of them")
        return matches[0]

    def _backup_time(self, backup: Backup) -> datetime:
        return backup.created or self.clock.now()

    def _load_manifest(self, backup: Backup, source: Cluster | None, options: DrillOptions) -> VerifiedManifest | None:
        """Verify the chosen or nearest manifest. Return None if there is none, and the source can still be listed."""
        manifests = self.use(Manifests)
        is_demanded = options.manifest or options.signer
        if source and source.active_hsms and not is_demanded and not manifests.stored_files(source.cluster_id):
            return None
        file = options.manifest or manifests.nearest(origin(backup), self._backup_time(backup))
        signed = manifests.read_verified(file, options.signer)
        manifest = signed.manifest
        if manifest.cluster_id != origin(backup):
            why = f"it describes {manifest.cluster_id}, but the backup is of {origin(backup)}"
            raise Conflict(str(file), why, "give another --manifest or --backup")
        logins = self.connection.logins
        for user in manifest.listed_by if options.reads_passwords else ():
            if logins.has_password(manifest.cluster_id, user):
                logins.get(manifest.cluster_id, user)
        return signed

    def _manifest_checks(self, signed: VerifiedManifest) -> Iterator[Precondition]:
        """Yield the check of the signature, and a failed one if crypto users of the manifest have no password.

        It is enough that the context names a user, whose password is then asked for.
        """
        yield _signature_precondition(signed)
        cluster_id = signed.manifest.cluster_id
        with asking(Asking.CHECK):
            can_get_password = partial(self.connection.logins.can_get_password, cluster_id)
            users = [user for user in signed.manifest.listed_by if not can_get_password(user)]
        if users:
            yield Precondition(
                what="the keys of the manifest can be listed",
                problem="a password is missing",
                holds=False,
                why=f"the manifest lists the keys of {', '.join(users)}, whose password the context does not have",
                fix="say where it is stored: " + self.use(PasswordPlaces).missing_place_command(cluster_id, *users),
            )

    def _manifest_step(self, drill: DrillInputs, comparison: ComparisonInputs, client: DrillClient) -> Step:
        host = client.name if client.name in self.connection.host_names(drill.source) else ""
        taking = TakeManifest(host=host, manifest=comparison.manifest, drill=drill)
        return taking.step("list the cluster's keys and users as the manifest")

    def _choose_subnet(self, wanted: str | None, cluster: Cluster | None) -> ClusterSubnet:
        """Return the requested subnet, or else one of the source cluster, or else one from the context."""
        cluster_subnets = (
            (*(hsm.subnet_id for hsm in cluster.active_hsms), *cluster.subnets.values()) if cluster else ()
        )
        subnet_ids = [wanted] if wanted else list(filter(None, cluster_subnets or self.context.subnets.values()))
        subnet_id = next(iter(subnet_ids), "")
        if subnets := self.use(AwsClusterPlacement).subnets(list(dict.fromkeys(subnet_ids))) if subnet_ids else ():
            return min(subnets, key=lambda subnet: (subnet.free == 0, subnet_ids.index(subnet.subnet_id)))
        why = f"{subnet_id or 'the cluster of the backup'} is not in {self.plane.region}"
        raise Conflict("no subnet for the temporary cluster", why, "--subnet ID")

    def _plan_restore(self, backup: Backup, subnet: ClusterSubnet, drill_id: str, tags: Mapping[str, str]) -> Plan:
        """Plan `cluster create --from-backup`. With one subnet, no KMS key store can ever use the cluster."""
        new = NewCluster(
            subnets=(subnet.subnet_id,),
            hsm_type=HSM_TYPE,
            mode="",
            retention_days=min(RETENTION_DAYS),
            tags={**tags, "Name": "hsmctl-drill", TAG: drill_id, SOURCE_TAG: origin(backup)},
            backup=backup.backup_id,
        )
        return self.use(Clusters).plan_create(new, {SafetyCheck.ZONES: "temporary"})

    def _comparison_inputs(self, backup: Backup, signed: VerifiedManifest | None, drill_id: str) -> ComparisonInputs:
        backup_time = self._backup_time(backup)
        ready = ready_backups(self.use(Backups).usable_backups(), origin(backup))
        previous_backup_id = next(
            (candidate.backup_id for candidate in ready if self._backup_time(candidate) < backup_time), ""
        )
        return ComparisonInputs(
            manifest=str(signed.file if signed else self.use(Manifests).drill_file(origin(backup), drill_id)),
            sha256=signed.digest if signed else "",
            backup_at=backup_time.isoformat(),
            older=previous_backup_id,
            listed_by=signed.manifest.listed_by if signed else (),
        )

    def check_hsm_quota(self, clusters: Sequence[Cluster], new_hsms: int) -> Precondition:
        """Return the precondition that the account's quota has room for the temporary cluster's HSMs.

        If only AWS's default is known (`quota.documented`), the precondition is marked unknown but does not stop the
        plan.
        """
        quota = self.use(AwsRecoveryAccount).quotas(self.plane.region).hsms
        used = sum(len(existing_hsms(cluster)) for cluster in clusters)
        quota_source = "documented default; Service Quotas could not be read" if quota.documented else "Service Quotas"
        return Precondition(
            what=f"the account's quota allows {pluralize(new_hsms, 'more HSM')}",
            problem="the account's HSM quota is reached",
            holds=quota.documented or used + new_hsms <= quota.value,
            unknown=quota.documented,
            why=f"{used} of {quota.value} HSMs ({quota_source})",
            fix=MORE_QUOTA,
        )

    def _describe_cost(self, hsms: int, steps: Sequence[Step]) -> str:
        usage = (
            f"{pluralize(hsms, 'HSM')} for about "
            f"{elapsed_text(sum((step.usual for step in steps if step.usual), timedelta()))}"
        )
        price = self.context.price_per_hour
        if price is None:
            return f"{usage}, at AWS's price per hour; " + SET_PRICE
        return f"{usage}, at {hsms * price:.2f} USD per hour"

    def playbook(self) -> Playbook:
        """Return the steps of a drill; clusters and HSMs are created as in every other plan."""
        actions = {
            **served_by(self.use(Clusters), CreateTemporaryCluster, WaitForTemporaryCluster),
            **served_by(self, TakeManifest),
            **served_by(self, CreateTemporaryHsm, WaitForTemporaryHsm),
            **served_by(self, AdmitDrillClient, CompareWithManifest, UnconfigureDrillClient, ReportDrill),
            **served_by(self, DeleteTemporaryHsms, DeleteTemporaryCluster, DeleteTemporaryBackups),
        }
        return Playbook(actions=actions)

    def result(self, step: Step) -> DrillResult:
        """Return the result that the journal has for the drill to which this step belongs."""
        result = self.read_result(step)
        if result is None:
            raise OperationFailed(
                "the restore test has no result",
                "its record in the journal is damaged",
                Command("doctor", cluster=None),
            )
        return result

    def remaining_failure(self, result: DrillResult) -> PastDrill | None:
        """Return the cluster's failed drill that is still unresolved although this one has passed, or None."""
        if result.verdict is not DrillVerdict.PASSED:
            return None
        return unresolved_failure(result.cluster_id, self.use(Backups).drills())

    def read_result(self, step: Step) -> DrillResult | None:
        """Return the result of the drill to which this step belongs; None if the journal has none."""
        return drill_results(self.journal.summary().records_of(DRILL_RECORD_KIND)).get(
            DrillInputs.of(step.inputs).drill
        )


@dataclass(frozen=True, kw_only=True)
class TakeManifest(Action[Drills]):
    """Takes a manifest of the source cluster. It refuses a cluster that is not healthy, before anything is bought."""

    action = DrillAction.TAKE_MANIFEST
    effect = Effect.WAIT
    permissions = ("cloudwatch:GetMetricData",)
    impact = Impact.NONE

    host: str
    """The client host; empty for one that serves the source."""
    manifest: str
    """The path of the file to write."""
    drill: DrillInputs

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return _password_secrets(self.service.connection.logins, self.drill.source)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "listing keys and users"
        cluster = self.service.account.cluster(self.drill.source)
        manifests = self.service.use(Manifests)
        digest = yield from manifests.take_for_drill(cluster, self.host or None, Path(self.manifest), seconds_left())
        return {TAKEN_SHA256: digest}


class CreateTemporaryCluster(CreateCluster):
    """Restores the backup. The new cluster's id is stored as the result `TEMPORARY`."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check the backup, the subnet and the quotas again, before anything is bought."""
        yield from super().checks(steps, operation)
        new_hsms = sum(step.action == ClusterAction.CREATE_HSM for step in operation.plan.steps)
        yield self.service.use(Drills).check_hsm_quota(self.service.plane.clusters(), new_hsms)

    @override
    def before(self, results: StepResults) -> StepResults:
        return {}

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        try:
            created = yield from super().run(results)
        except IamDenial as error:
            error.hint += "; if a policy demands a tag, abandon the operation and run it again with --tag NAME=VALUE"
            raise
        return {TEMPORARY: created["cluster_id"]}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        """Find the cluster that an interrupted step has created.

        Only the drill's tag counts, so that a cluster that somebody else has restored meanwhile is not adopted and
        deleted.
        """
        drill_id = DrillInputs.of(self.planned.inputs).drill
        tagged_clusters = (cluster for cluster in self.service.plane.clusters() if cluster.tags.get(TAG) == drill_id)
        return next(({TEMPORARY: cluster.cluster_id} for cluster in tagged_clusters), None)


class WaitForTemporaryCluster(WaitForCluster):
    """Goes on only after a Conflict: without a response, an unlisted cluster would count as deleted."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        return _continue_on_error(super().run(_with_temporary_id(self.planned, results)), results, Conflict)


class CreateTemporaryHsm(CreateHsm):
    """Creates an HSM of the temporary cluster."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        """A refusal would keep the temporary cluster from being deleted."""
        return ()

    @override
    def before(self, results: StepResults) -> StepResults:
        return {}

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        return _continue_on_error(super().run(_with_temporary_id(self.planned, results)), results)

    @override
    def look(self, results: StepResults) -> StepResults | None:
        return super().look(_with_temporary_id(self.planned, results))


class WaitForTemporaryHsm(WaitForHsm):
    """Waits for an HSM of the temporary cluster."""

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        return _continue_on_error(super().run(_with_temporary_id(self.planned, results)), results)


@dataclass(frozen=True, kw_only=True)
class AdmitDrillClient(Action[Drills]):
    """Opens the temporary cluster's security group to the client host."""

    action = DrillAction.ADMIT_CLIENT
    permissions = ("ec2:AuthorizeSecurityGroupIngress",)
    impact = Impact.NONE
    is_repeatable = True

    peers: tuple[str, ...]
    """The CIDR blocks or security groups to allow."""
    drill: DrillInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        return _continue_on_error(self._admit(results), results)

    def _admit(self, results: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        cluster = self.service.account.cluster(self.drill.temporary_id(results))
        self.service.use(AwsClusterGroups).admit(cluster, self.peers)
        return {}


@dataclass(frozen=True, kw_only=True)
class CompareWithManifest(Action[Drills]):
    """Compares the temporary cluster with the manifest, and records the result, even an error, in the journal."""

    action = DrillAction.COMPARE_MANIFEST
    permissions = ("cloudwatch:GetMetricData",)
    impact = Impact.NONE

    client: DrillHostInputs
    comparison: ComparisonInputs
    drill: DrillInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses(clients=(self.client.host,), settings=("user",))

    @override
    def secrets(self, operation: Operation) -> Iterator[StepSecret]:
        return _password_secrets(self.service.connection.logins, self.drill.source, self.comparison.listed_by)

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        comparison = replace(self.comparison, sha256=self.comparison.sha256 or results[TAKEN_SHA256])
        result = _initial_result(self.drill, comparison, self.drill.temporary_id(results), self.service.clock.now())
        try:
            record = (
                _early_end_record(result, results)
                if "problem" in results
                else (yield from self._read_and_judge(result))
            )
        except HsmctlError as error:
            record = _record(replace(result, says=str(error), fix=error.hint))
        self.service.journal.append(DRILL_RECORD_KIND, record)
        return {"result": str(record["result"])}

    @override
    def look(self, results: StepResults) -> StepResults | None:
        result = self.service.read_result(self.planned)
        if result:
            return {"result": str(result)}
        return None

    def _read_and_judge(self, base: DrillResult) -> Wait[dict[str, object]]:
        """Read the temporary cluster, compare it with the manifest, and return the record with the verdict.

        The manifest and the backup were taken at different times, so a difference may be a real change in the source
        cluster and no fault of the backup. If there are differences, the source's audit logs and current contents are
        therefore read (`InterimEvidence`), and the comparison is judged again with them.

        `manifest.hidden_keys` is the number of keys that nobody listed for the manifest. They can only be compared by
        count, so CloudWatch's count is awaited. That is skipped if the keys of some user of the manifest could not be
        read (`restored.unread`).

        Args:
            base: The result so far, with the drill's ids and times but no verdict.
        """
        cluster = yield from outlast_outage(
            partial(self.service.account.cluster, base.temporary_cluster), self.service.clock
        )
        manifest = read_manifest(Path(base.manifest), base.manifest_sha256)
        yield f"running cloudhsm-cli on {self.client.host}"
        restored = self.service.use(DrillReader).read(
            self.client.host, cluster, manifest, own_file=bool(self.client.own_file)
        )
        if manifest.hidden_keys and not restored.unread:
            restored = replace(restored, count=(yield from self._wait_for_key_count(cluster)))
        result = judge_drill(base, manifest, restored, InterimEvidence())
        if result.differences:
            yield "looking for changes between the manifest and the backup"
            references = [difference.reference for difference in result.differences]
            evidence = self.service.use(DrillReader).read_interim(
                self.client.host, manifest, base.backup_at, restored.unread.keys(), references
            )
            result = judge_drill(base, manifest, restored, evidence)
        return self._comparison_record(result, manifest, restored)

    def _comparison_record(
        self, result: DrillResult, manifest: Manifest, restored: RestoredContents
    ) -> dict[str, object]:
        """Return the record of a comparison, with what has failed, or with the failures that it has checked again.

        A manifest that the drill took lacks what the cluster has lost, so it counts as older than any failure's.
        """
        is_own_manifest = not self.comparison.sha256
        if is_own_manifest:
            result = replace(result, notes=(_OWN_MANIFEST_NOTE, *result.notes))
        if result.verdict is DrillVerdict.FAILED:
            return _record(result, faults=drill_faults(result, manifest))
        if result.verdict is DrillVerdict.UNKNOWN:
            return _record(result)
        coverage = drill_coverage(result, manifest, restored)
        if is_own_manifest:
            coverage = replace(coverage, manifest_at=NEVER)
        return _record(
            result, rechecked=rechecked_failures(result.cluster_id, coverage, self.service.use(Backups).drills())
        )

    def _wait_for_key_count(self, cluster: Cluster) -> Wait[int | None]:
        """Return CloudWatch's count of the cluster's token keys; None if it does not arrive."""

        def read_counts() -> list[float]:
            ids = [hsm.hsm_id for hsm in cluster.active_hsms]
            samples = self.service.use(AwsMetrics).samples(cluster.cluster_id, ids, KEY_METRIC, _KEY_COUNT_TIMEOUT)
            return [values[-1].value for values in samples.values() if values]

        message = "waiting for CloudWatch to count the keys of other users"
        poll_interval = self.service.connection.poll_interval
        try:
            counts = yield from poll_until(
                read_counts,
                bool,
                lambda _: message,
                clock=self.service.clock,
                every=poll_interval,
                limit=_KEY_COUNT_TIMEOUT,
            )
        except HsmctlError:
            return None
        return int(max(counts))


@dataclass(frozen=True, kw_only=True)
class UnconfigureDrillClient(Action[Drills]):
    """Removes the temporary cluster's configuration from the client host."""

    action = DrillAction.UNCONFIGURE_CLIENT
    impact = Impact.NONE
    is_repeatable = True

    client: DrillHostInputs
    drill: DrillInputs

    @override
    def uses(self, results: StepResults) -> Uses:
        return Uses(clients=(self.client.host,))

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield f"connecting to {self.client.host}"
        self.service.use(DrillReader).unconfigure(
            self.client.host, self.drill.temporary_id(results), own_file=bool(self.client.own_file)
        )
        return {}


@dataclass(frozen=True, kw_only=True)
class ReportDrill(Action[Drills]):
    """Ends the operation, with DrillNotPassed unless the test passed. The cluster is deleted by then."""

    action = DrillAction.REPORT_DRILL
    effect = Effect.WAIT
    impact = Impact.NONE

    drill: DrillInputs

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        result = self.service.result(self.planned)
        yield result.verdict
        if result.verdict is not DrillVerdict.PASSED:
            raise DrillNotPassed(result)
        return {SUMMARY: "; ".join((result.says, *result.notes))}


def _drill_steps(drill: DrillInputs, client: DrillClient, zone: str, comparison: ComparisonInputs) -> tuple[Step, ...]:
    """Return the steps after the cluster's creation: admit the client, add HSMs, compare, clean up and report."""
    host = DrillHostInputs(host=client.name, own_file="yes" if client.own_file else "")
    add_hsms = add_steps(Cluster(cluster_id="", state=ClusterState.ACTIVE, region=""), [zone] * client.hsms)
    return (
        AdmitDrillClient(peers=client.peers, drill=drill).step(
            f"allow {client.name} ({', '.join(client.peers)}) in the temporary cluster's security group"
        ),
        *drill.add_to_steps(add_hsms),
        CompareWithManifest(client=host, comparison=comparison, drill=drill).step(
            f"read users and keys through {client.name}, compare them with the manifest, record the result",
            short="compare its users and keys with the manifest",
        ),
        *removal_steps(drill),
        UnconfigureDrillClient(client=host, drill=drill).step(f"remove its configuration from {client.name}"),
        ReportDrill(drill=drill).step("report the result"),
    )


def _password_secrets(logins: Logins, source: str, users: Sequence[str] = ()) -> Iterator[StepSecret]:
    """Yield the passwords that must be typed of these crypto users, or else of those that the settings name."""
    named_users = logins.named_users(source)
    for user in users or named_users:
        if user in named_users and not logins.has_password(source, user):
            yield StepSecret(read=partial(logins.get, source, user))


def _signature_precondition(signed: VerifiedManifest) -> Precondition:
    """Return a precondition that shows the verified manifest in the plan. It always holds."""
    manifest = signed.manifest
    contents = f"{pluralize(len(manifest.users), 'user')} and {manifest.scope.keys}"
    why = f"{contents} at {instant(manifest.taken_at)}, signed by SHA-256 {signed.signer[:16]}…"
    return Precondition(what="the manifest's signature is valid", holds=True, why=why)


def _warnings(client: DrillClient, signed: VerifiedManifest | None, backup_at: datetime) -> Iterator[str]:
    if signed is None:
        yield _OWN_MANIFEST_NOTE
    elif signed.manifest.taken_at > backup_at:
        yield f"the backup of {instant(backup_at)} is older than the manifest: newer keys and users are not tested"
    yield "if the restore test is interrupted, the temporary cluster is billed until you resume the operation"
    if not client.own_file:
        yield f"while the keys are read, other users of cloudhsm-cli on {client.name} must give --cluster-id"


def _with_temporary_id(step: Step, results: StepResults) -> StepResults:
    """Return the earlier results with the temporary cluster's id as `cluster_id`, for a step of any cluster."""
    return {**results, "cluster_id": DrillInputs.of(step.inputs).temporary_id(results)}


def _continue_on_error(
    run: Wait[StepResults], earlier_results: StepResults, error_type: type[HsmctlError] = HsmctlError
) -> Wait[StepResults]:
    """Run a step so that its error becomes the result `problem`, and the operation goes on to clean up.

    The step is skipped if an earlier one had a problem. OperationFailed means that AWS could not restore the backup.

    Args:
        run: The step's work, which has not begun.
        error_type: The other errors that are caught.
    """
    if "problem" in earlier_results:
        yield "skipped"
        return {}
    try:
        return (yield from run)
    except OperationFailed as error:
        step_results = {"problem": str(error), "restored": "no"}
    except error_type as error:
        step_results = {"problem": str(error), "fix": error.hint}
    yield f"failed: {step_results['problem']}"
    return step_results


def _initial_result(
    inputs: DrillInputs, comparison: ComparisonInputs, temporary_cluster: str, now: datetime
) -> DrillResult:
    """Return a result that has no verdict yet. Its fix is the advice for the case that the backup is bad."""
    previous_backup_id = comparison.older
    return DrillResult(
        drill_id=inputs.drill,
        cluster_id=inputs.source,
        backup_id=inputs.backup,
        backup_at=datetime.fromisoformat(comparison.backup_at),
        region=inputs.region,
        temporary_cluster=temporary_cluster,
        manifest=comparison.manifest,
        manifest_sha256=comparison.sha256,
        at=now,
        fix=Command("backup drill", cluster=None, options={"--backup": previous_backup_id})
        if previous_backup_id
        else "repeat the restore test after the next backup",
    )


def _record(result: DrillResult, **beside_result: object) -> dict[str, object]:
    """Return the fields of a drill's record in the journal."""
    return {"cluster": result.cluster_id, "what": str(result), "result": result, **beside_result}


def _early_end_record(base: DrillResult, earlier_results: StepResults) -> dict[str, object]:
    """Return the record of a drill in which a step failed before the temporary cluster could be read."""
    if "restored" not in earlier_results:
        return _record(replace(base, says=earlier_results["problem"], fix=earlier_results["fix"]))
    says = f"AWS could not restore an HSM from it: {earlier_results['problem']}"
    failed = replace(base, verdict=DrillVerdict.FAILED, says=says, notes=(_UNRESTORABLE_NOTE,))
    return _record(failed, faults=DrillFaults())
