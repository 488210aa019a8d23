"""Plans and runs restore tests (drills), for `backup drill` and `recovery clean`.

Once the temporary cluster exists, an error does not stop the operation. The error becomes the test's result, the steps
up to the comparison are skipped, and the cluster is deleted.

Steps pass strings on to later steps in `StepResults`. `cluster_id` is the temporary cluster's id. `problem` is the
message of a failed step; it comes with `restored` set to `no` if AWS could not restore the backup, and otherwise with
the advice in `fix`. `result` is the sentence with the verdict.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

from hsmctl.access.mtls_guard import MtlsGuard
from hsmctl.aws.cluster import Backup, Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.polling import Wait, outlast_outage, poll_until
from hsmctl.base.settings.hints import SET_PRICE
from hsmctl.base.text_format import elapsed_text, instant, pluralize
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, OperationFailed, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.change_preconditions import crypto_user_uses, host_uses
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.playbook import ClusterSteps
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
from hsmctl.password.places import PasswordPlaces
from hsmctl.recovery.drill_client import DrillReader
from hsmctl.recovery.drill_removal import DrillRemoval
from hsmctl.recovery.io.account import AwsRecoveryAccount
from hsmctl.recovery.io.manifest_files import read_manifest
from hsmctl.recovery.manifests import Manifests, VerifiedManifest
from hsmctl.recovery.rules.drill import (
    DrillNotPassed,
    DrillResult,
    DrillVerdict,
    RestoredContents,
    drill_results,
    judge_drill,
    origin,
    ready_backups,
)
from hsmctl.recovery.rules.drill_coverage import drill_coverage, drill_faults
from hsmctl.recovery.rules.drill_steps import (
    REMOVAL,
    ComparisonInputs,
    DrillAction,
    DrillAdmissionInputs,
    DrillClient,
    DrillHostInputs,
    DrillInputs,
    drill_steps,
)
from hsmctl.recovery.rules.finding import MORE_QUOTA
from hsmctl.recovery.rules.interim import InterimEvidence
from hsmctl.recovery.rules.manifest import Manifest
from hsmctl.status.rules.drill_leftovers import NOUN, SOURCE_TAG, TAG, TEMPORARY, DrillLeftover, find_leftovers
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_KEY_COUNT_TIMEOUT = timedelta(minutes=10)
"""How long to wait for the first key count of a new HSM in CloudWatch."""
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
    asks_passwords: bool = False
    """Whether passwords that are not stored are asked for during planning. No prompt may wait later, while an HSM is
    being billed."""


class Drills(Service):
    """Plans drills in one region, and runs their steps."""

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

        Raises Conflict if there is no suitable manifest, subnet or client host, or if the backup is not READY.
        """
        source_id = origin(backup)
        drill_id = secrets.token_hex(8)
        clusters = self.plane.clusters()
        signed_manifest = self._load_manifest(backup, options)
        source_cluster = next((candidate for candidate in clusters if candidate.cluster_id == source_id), None)
        subnet = self._choose_subnet(options.subnet, source_cluster)
        restore_plan = self._plan_restore(backup, subnet, drill_id)
        source_security_group = (
            source_cluster.security_group if source_cluster and source_cluster.vpc_id == subnet.vpc_id else ""
        )
        client = self.use(DrillReader).choose(source_id, options.client, source_security_group)
        steps = (
            *restore_plan.steps,
            *drill_steps(client, subnet.zone, self._comparison_inputs(backup, signed_manifest)),
        )
        inputs = DrillInputs(drill=drill_id, source=source_id, backup=backup.backup_id, region=restore_plan.region)
        # The restore plan waives the check for several zones, which a temporary cluster does not need.
        checks = (precondition for precondition in restore_plan.preconditions if not precondition.waived)
        mtls_checks = self.use(MtlsGuard).check_restore(backup, [self.connection.clients.inspect(client.name)])
        return replace(
            restore_plan,
            title=f"restore test of {backup.backup_id} of {source_id} in a temporary cluster",
            noun=NOUN,
            subject=f"drill-{source_id}",
            steps=inputs.add_to_steps(steps),
            preconditions=(
                _signature_precondition(signed_manifest),
                *checks,
                *mtls_checks,
                self._check_hsm_quota(clusters, client.hsms),
            ),
            warnings=(
                *_warnings(client, signed_manifest.manifest.taken_at, self._backup_time(backup)),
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
        steps = (*REMOVAL, *(step for step in original_steps if step.action == DrillAction.UNCONFIGURE_CLIENT))
        inputs = DrillInputs(
            drill=leftover.drill, source=leftover.source, backup=leftover.backup, region=self.plane.region
        )
        steps = replace(inputs, temporary_cluster=leftover.cluster_id).add_to_steps(steps)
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

    def _load_manifest(self, backup: Backup, options: DrillOptions) -> VerifiedManifest:
        """Verify the chosen or nearest manifest, and check that its crypto users' passwords are available."""
        file = options.manifest or self.use(Manifests).nearest(origin(backup), self._backup_time(backup))
        signed = self.use(Manifests).read_verified(file, options.signer)
        manifest = signed.manifest
        if manifest.cluster_id != origin(backup):
            why = f"it describes {manifest.cluster_id}, but the backup is of {origin(backup)}"
            raise Conflict(str(file), why, "give another --manifest or --backup")
        for user in manifest.listed_by:
            self._check_password(manifest.cluster_id, user, file, asks=options.asks_passwords)
        return signed

    def _check_password(self, cluster_id: str, user: str, manifest: Path, *, asks: bool) -> None:
        """Raise Conflict if the context has no password for a crypto user of the manifest.

        Without it the drill could not pass. It is enough that the password is at hand, or that the context names the
        user, who is then prompted for it. With `asks`, the password is read or prompted for now.
        """
        with asking(Asking.CHECK):
            can_get_password = self.connection.logins.can_get_password(cluster_id, user)
        if not can_get_password:
            why = f"it lists the keys of {user}, whose password the context does not have"
            fix = "say where it is stored: " + self.use(PasswordPlaces).missing_place_command(cluster_id, user)
            raise Conflict(str(manifest), why, fix)
        if asks:
            self.connection.logins.get(cluster_id, user)

    def _choose_subnet(self, wanted: str | None, cluster: Cluster | None) -> ClusterSubnet:
        """Return the requested subnet, or else one of the source cluster, or else one from the context."""
        cluster_subnets = (
            (*(hsm.subnet_id for hsm in cluster.active_hsms), *cluster.subnets.values()) if cluster else ()
        )
        subnet_id = next(filter(None, (wanted, *cluster_subnets, *self.context.subnets.values())), "")
        for subnet in self.use(AwsClusterPlacement).subnets([subnet_id]) if subnet_id else ():
            return subnet
        why = f"{subnet_id or 'the cluster of the backup'} is not in {self.plane.region}"
        raise Conflict("no subnet for the temporary cluster", why, "--subnet ID")

    def _plan_restore(self, backup: Backup, subnet: ClusterSubnet, drill_id: str) -> Plan:
        """Plan `cluster create --from-backup`. With one subnet, no KMS key store can ever use the cluster."""
        new = NewCluster(
            subnets=(subnet.subnet_id,),
            hsm_type=HSM_TYPE,
            mode="",
            retention_days=min(RETENTION_DAYS),
            tags={"Name": "hsmctl-drill", TAG: drill_id, SOURCE_TAG: origin(backup)},
            backup=backup.backup_id,
        )
        return self.use(Clusters).plan_create(new, {SafetyCheck.ZONES: "temporary"})

    def _comparison_inputs(self, backup: Backup, signed: VerifiedManifest) -> ComparisonInputs:
        backup_time = self._backup_time(backup)
        ready = ready_backups(self.use(Backups).usable_backups(), origin(backup))
        previous_backup_id = next(
            (candidate.backup_id for candidate in ready if self._backup_time(candidate) < backup_time), ""
        )
        return ComparisonInputs(
            manifest=str(signed.file), sha256=signed.digest, backup_at=backup_time.isoformat(), older=previous_backup_id
        )

    def _check_hsm_quota(self, clusters: Sequence[Cluster], new_hsms: int) -> Precondition:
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
        """Return the runner of each step of a drill; clusters and HSMs are created as in every other plan."""
        cluster_runners = self.use(ClusterSteps).playbook().runners
        runners: Mapping[str, Runner] = {
            ClusterAction.CREATE_CLUSTER: replace(
                cluster_runners[ClusterAction.CREATE_CLUSTER], look=self._find_by_tag, checks=self._check_again
            ),
            # Continue only after a Conflict: without a response, an unlisted cluster would count as deleted.
            ClusterAction.WAIT_CLUSTER: _continue_on_error(cluster_runners[ClusterAction.WAIT_CLUSTER], Conflict),
            DrillAction.ADMIT_CLIENT: _continue_on_error(Runner(self._admit_client, impact=Impact.NONE)),
            ClusterAction.CREATE_HSM: _continue_on_error(cluster_runners[ClusterAction.CREATE_HSM]),
            ClusterAction.WAIT_HSM: _continue_on_error(cluster_runners[ClusterAction.WAIT_HSM]),
            DrillAction.COMPARE_MANIFEST: Runner(
                self._compare,
                self._find_recorded_result,
                uses=crypto_user_uses,
                secrets=self._passwords_to_ask,
                impact=Impact.NONE,
            ),
            **self.use(DrillRemoval).runners(),
            DrillAction.UNCONFIGURE_CLIENT: Runner(self._unconfigure, uses=host_uses, impact=Impact.NONE),
            DrillAction.REPORT_DRILL: Runner(self._report, impact=Impact.NONE),
        }
        return Playbook({action: _target_temporary_cluster(runner) for action, runner in runners.items()})

    def _check_again(self, steps: Sequence[Step], operation: Operation) -> Iterator[Precondition]:
        """Check the backup, the subnet and the quotas again, before anything is bought."""
        yield from self.use(Clusters).check_creation_again(steps, operation)
        new_hsms = sum(step.action == ClusterAction.CREATE_HSM for step in operation.plan.steps)
        yield self._check_hsm_quota(self.plane.clusters(), new_hsms)

    def result(self, step: Step) -> DrillResult:
        """Return the result that the journal has for the drill to which this step belongs."""
        result = self._read_result(step)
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

    def _read_result(self, step: Step) -> DrillResult | None:
        return drill_results(self.journal.summary().records_of(DRILL_RECORD_KIND)).get(
            DrillInputs.of(step.inputs).drill
        )

    def _find_by_tag(self, step: Step, _: StepResults) -> StepResults | None:
        """Find the cluster that an interrupted step has created.

        Only the drill's tag counts, so that a cluster that somebody else has restored meanwhile is not adopted and
        deleted.
        """
        drill_id = DrillInputs.of(step.inputs).drill
        tagged_clusters = (cluster for cluster in self.plane.clusters() if cluster.tags.get(TAG) == drill_id)
        return next(({TEMPORARY: cluster.cluster_id} for cluster in tagged_clusters), None)

    def _admit_client(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        cluster = self.account.cluster(earlier_results["cluster_id"])
        self.use(AwsClusterGroups).admit(cluster, DrillAdmissionInputs.of(step.inputs).peers)
        return {}

    def _compare(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        """Compare the temporary cluster with the manifest, and record the result, even an error, in the journal."""
        result = _initial_result(step, earlier_results["cluster_id"], self.clock.now())
        try:
            record = (
                _early_end_record(result, earlier_results)
                if "problem" in earlier_results
                else (yield from self._read_and_judge(step, result))
            )
        except HsmctlError as error:
            record = _record(replace(result, says=str(error), fix=error.hint))
        self.journal.append(DRILL_RECORD_KIND, record)
        return {"result": str(record["result"])}

    def _passwords_to_ask(self, step: Step, _: Operation) -> Iterator[StepSecret]:
        """Yield the passwords of the source cluster's crypto users that must be prompted for."""
        source = DrillInputs.of(step.inputs).source
        for user in self.connection.logins.named_users(source):
            if not self.connection.logins.has_password(source, user):
                yield StepSecret(read=partial(self.connection.logins.get, source, user))

    def _find_recorded_result(self, step: Step, _: StepResults) -> StepResults | None:
        result = self._read_result(step)
        if result:
            return {"result": str(result)}
        return None

    def _read_and_judge(self, step: Step, base: DrillResult) -> Wait[dict[str, object]]:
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
        client = DrillHostInputs.of(step.inputs)
        cluster = yield from outlast_outage(partial(self.account.cluster, base.temporary_cluster), self.clock)
        manifest = read_manifest(Path(base.manifest), base.manifest_sha256)
        yield f"running cloudhsm-cli on {client.host}"
        restored = self.use(DrillReader).read(client.host, cluster, manifest, own_file=bool(client.own_file))
        if manifest.hidden_keys and not restored.unread:
            restored = replace(restored, count=(yield from self._wait_for_key_count(cluster)))
        result = judge_drill(base, manifest, restored, InterimEvidence())
        if result.differences:
            yield "looking for changes between the manifest and the backup"
            references = [difference.reference for difference in result.differences]
            evidence = self.use(DrillReader).read_interim(
                client.host, manifest, base.backup_at, restored.unread.keys(), references
            )
            result = judge_drill(base, manifest, restored, evidence)
        return self._comparison_record(result, manifest, restored)

    def _comparison_record(
        self, result: DrillResult, manifest: Manifest, restored: RestoredContents
    ) -> dict[str, object]:
        """Return the record of a comparison, with what has failed, or with the failures that it has checked again."""
        if result.verdict is DrillVerdict.FAILED:
            return _record(result, faults=drill_faults(result, manifest))
        if result.verdict is DrillVerdict.UNKNOWN:
            return _record(result)
        coverage = drill_coverage(result, manifest, restored)
        return _record(result, rechecked=rechecked_failures(result.cluster_id, coverage, self.use(Backups).drills()))

    def _wait_for_key_count(self, cluster: Cluster) -> Wait[int | None]:
        """Return CloudWatch's count of the cluster's token keys; None if it does not arrive."""

        def read_counts() -> list[float]:
            ids = [hsm.hsm_id for hsm in cluster.active_hsms]
            samples = self.use(AwsMetrics).samples(cluster.cluster_id, ids, KEY_METRIC, _KEY_COUNT_TIMEOUT)
            return [values[-1].value for values in samples.values() if values]

        message = "waiting for CloudWatch to count the keys of other users"
        poll_interval = self.connection.poll_interval
        try:
            counts = yield from poll_until(
                read_counts, bool, lambda _: message, clock=self.clock, every=poll_interval, limit=_KEY_COUNT_TIMEOUT
            )
        except HsmctlError:
            return None
        return int(max(counts))

    def _unconfigure(self, step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        client = DrillHostInputs.of(step.inputs)
        yield f"connecting to {client.host}"
        self.use(DrillReader).unconfigure(client.host, earlier_results["cluster_id"], own_file=bool(client.own_file))
        return {}

    def _report(self, step: Step, _: StepResults) -> Wait[StepResults]:
        """End the operation, with DrillNotPassed unless the test passed. The cluster is deleted by then."""
        result = self.result(step)
        yield result.verdict
        if result.verdict is not DrillVerdict.PASSED:
            raise DrillNotPassed(result)
        return {}


def _signature_precondition(signed: VerifiedManifest) -> Precondition:
    """Return a precondition that shows the verified manifest in the plan. It always holds."""
    manifest = signed.manifest
    contents = f"{pluralize(len(manifest.users), 'user')} and {manifest.scope.keys}"
    why = f"{contents} at {instant(manifest.taken_at)}, signed by SHA-256 {signed.signer[:16]}…"
    return Precondition(what="the manifest's signature is valid", holds=True, why=why)


def _warnings(client: DrillClient, manifest_at: datetime, backup_at: datetime) -> Iterator[str]:
    yield "if the restore test is interrupted, the temporary cluster is billed until you resume the operation"
    if manifest_at > backup_at:
        yield f"the backup of {instant(backup_at)} is older than the manifest: newer keys and users are not tested"
    if not client.own_file:
        yield f"while the keys are read, other users of cloudhsm-cli on {client.name} must give --cluster-id"


def _target_temporary_cluster(runner: Runner) -> Runner:
    """Wrap a runner so that it gets the temporary cluster's id as the earlier result `cluster_id`.

    A `cluster_id` that it returns is stored under `TEMPORARY`. If the runner has no `look`, an interrupted step is run
    again.
    """

    def add_cluster_id(step: Step, earlier_results: StepResults) -> StepResults:
        return {
            **earlier_results,
            "cluster_id": earlier_results.get(TEMPORARY) or DrillInputs.of(step.inputs).temporary_cluster or "",
        }

    def run(step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        step_results = yield from runner.run(step, add_cluster_id(step, earlier_results))
        return {TEMPORARY if name == "cluster_id" else name: value for name, value in step_results.items()}

    def look(step: Step, earlier_results: StepResults) -> StepResults | None:
        if runner.look:
            return runner.look(step, add_cluster_id(step, earlier_results))
        return None

    return Runner(
        run,
        look,
        late=runner.late,
        uses=runner.uses,
        secrets=runner.secrets,
        impact=runner.impact,
        checks=runner.checks,
    )


def _continue_on_error(runner: Runner, error_type: type[HsmctlError] = HsmctlError) -> Runner:
    """Wrap a runner so that its error becomes the result `problem`, and the operation goes on to clean up.

    The step is skipped if an earlier one had a problem. OperationFailed means that AWS could not restore the backup.

    Args:
        error_type: The other errors that are caught.
    """

    def run(step: Step, earlier_results: StepResults) -> Wait[StepResults]:
        if "problem" in earlier_results:
            yield "skipped"
            return {}
        try:
            return (yield from runner.run(step, earlier_results))
        except OperationFailed as error:
            step_results = {"problem": str(error), "restored": "no"}
        except error_type as error:
            step_results = {"problem": str(error), "fix": error.hint}
        yield f"failed: {step_results['problem']}"
        return step_results

    return replace(runner, run=run, checks=None)  # a refusal would keep the temporary cluster from being deleted


def _initial_result(step: Step, temporary_cluster: str, now: datetime) -> DrillResult:
    """Return a result that has no verdict yet. Its fix is the advice for the case that the backup is bad."""
    inputs = DrillInputs.of(step.inputs)
    comparison = ComparisonInputs.of(step.inputs)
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
