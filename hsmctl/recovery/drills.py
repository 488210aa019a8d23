"""Restores a backup into a temporary cluster and compares it with a manifest: the plans and their steps.

Once the temporary cluster exists, an error does not stop the operation: it becomes the result, the steps up to the
comparison are skipped, and the cluster is deleted.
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
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.polling import Wait, until
from hsmctl.base.settings.hints import SET_PRICE
from hsmctl.base.text_format import counted, instant, lasting
from hsmctl.change.operations import Playbook, Runner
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
from hsmctl.cluster.rules.past_drills import RECORD
from hsmctl.cluster.rules.safety_checks import existing_hsms
from hsmctl.connection import Service, is_stored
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
    drill_results,
    judge_drill,
    origin,
    ready_backups,
)
from hsmctl.recovery.rules.drill_steps import (
    REMOVAL,
    AdmissionInputs,
    ComparisonInputs,
    DrillAction,
    DrillClient,
    DrillHostInputs,
    DrillInputs,
    drill_steps,
)
from hsmctl.recovery.rules.finding import MORE_QUOTA
from hsmctl.recovery.rules.interim import InterimEvidence
from hsmctl.status.rules.drill_leftovers import NOUN, SOURCE_TAG, TAG, TEMPORARY, DrillLeftover, leftovers
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC

_COUNT_LIMIT = timedelta(minutes=10)
"""How long to wait for the first key count of a new HSM in CloudWatch."""
_UNRESTORABLE = (
    "the backup is damaged, or AWS could not create an HSM in this AZ; test another backup to find out which"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillOptions:
    """What the operator chose for a drill; None for the default."""

    manifest: Path | None = None
    signer: Path | None = None
    client: str | None = None
    subnet: str | None = None
    asks_passwords: bool = False
    """Whether those that are not stored are asked for with the plan: no prompt may wait while an HSM costs money."""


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
        """Restore a backup into a temporary cluster, compare it with a manifest, and delete the cluster.

        Raises:
            Conflict: there is no fitting manifest, subnet or client host, or the backup is not READY.
        """
        source = origin(backup)
        drill = secrets.token_hex(8)
        clusters = self.plane.clusters()
        signed = self._manifest(backup, options)
        cluster = next((each for each in clusters if each.cluster_id == source), None)
        subnet = self._subnet(options.subnet, cluster)
        restore = self._restore(backup, subnet, drill)
        group = cluster.security_group if cluster and cluster.vpc_id == subnet.vpc_id else ""
        client = self.use(DrillReader).choose(source, options.client, group)
        steps = (*restore.steps, *drill_steps(client, subnet.zone, self._comparison_inputs(backup, signed)))
        inputs = DrillInputs(drill=drill, source=source, backup=backup.backup_id, region=restore.region)
        checks = (each for each in restore.preconditions if not each.waived)
        mtls_checks = self.use(MtlsGuard).check_restore(backup, [self.connection.clients.look(client.name)])
        return replace(
            restore,
            title=f"restore test of {backup.backup_id} of {source} in a temporary cluster",
            noun=NOUN,
            subject=f"drill-{source}",
            steps=inputs.added_to(steps),
            preconditions=(_is_signed(signed), *checks, *mtls_checks, self._hsm_quota(clusters, client.hsms)),
            warnings=tuple(_warnings(client, signed.manifest.taken_at, self._backup_time(backup))),
            cost=self._cost(client.hsms, steps),
        )

    def plan_clean(self, cluster_id: str | None) -> Plan:
        """Delete this temporary cluster, or the only one, and its backups."""
        left = self._leftover(cluster_id)
        if left.resume:
            raise Conflict(left.cluster_id, "its restore test is still open", left.resume)
        known = left.operation.plan.steps if left.operation else ()
        steps = (*REMOVAL, *(step for step in known if step.action == DrillAction.UNCONFIGURE_CLIENT))
        inputs = DrillInputs(drill=left.drill, source=left.source, backup=left.backup, region=self.plane.region)
        steps = replace(inputs, temporary_cluster=left.cluster_id).added_to(steps)
        warnings = () if known else ("its restore test is not in the journal; another machine may still be running it",)
        title = f"delete {left.cluster_id}, the temporary cluster of a restore test"
        return self.connection.plan(NOUN, title, None, steps, subject=left.cluster_id, warnings=warnings)

    def _leftover(self, cluster_id: str | None) -> DrillLeftover:
        plane = self.plane
        every = leftovers(self.account.described(), plane.backups(), self.connection.operations.all())
        chosen = [each for each in every if cluster_id in (None, each.cluster_id)]
        if not every:
            raise Conflict(
                "nothing to delete",
                f"no leftovers of a restore test in {plane.region}",
                Command("cluster list", cluster=None),
            )
        if len(chosen) != 1:
            names = ", ".join(each.cluster_id for each in every)
            raise Conflict(cluster_id or "recovery clean", f"the temporary clusters are {names}", "give one of them")
        return chosen[0]

    def _backup_time(self, backup: Backup) -> datetime:
        return backup.created or self.clock.now()

    def _manifest(self, backup: Backup, options: DrillOptions) -> VerifiedManifest:
        file = options.manifest or self.use(Manifests).nearest(origin(backup), self._backup_time(backup))
        signed = self.use(Manifests).verified(file, options.signer)
        manifest = signed.manifest
        if manifest.cluster_id != origin(backup):
            why = f"it describes {manifest.cluster_id}, but the backup is of {origin(backup)}"
            raise Conflict(str(file), why, "give another --manifest or --backup")
        for user in manifest.listed_by:
            self._check_password(manifest.cluster_id, user, file, asks=options.asks_passwords)
        return signed

    def _check_password(self, cluster_id: str, user: str, manifest: Path, *, asks: bool) -> None:
        """Read the password of a crypto user of the manifest; without it, the drill could not pass."""
        has_stored_password = is_stored(self.connection.checking_source(cluster_id, user))
        if not has_stored_password and user not in self.connection.named_crypto_users(cluster_id):
            why = f"it lists the keys of {user}, whose password the context does not have"
            fix = "say where it is stored: " + self.use(PasswordPlaces).missing_place_command(cluster_id, user)
            raise Conflict(str(manifest), why, fix)
        if asks:
            self.connection.user_login(cluster_id, user)

    def _subnet(self, wanted: str | None, cluster: Cluster | None) -> ClusterSubnet:
        """Return this subnet, else one in which the source cluster works, else one of the context."""
        own = (*(hsm.subnet_id for hsm in cluster.active_hsms), *cluster.subnets.values()) if cluster else ()
        name = next(filter(None, (wanted, *own, *self.context.subnets.values())), "")
        for subnet in self.use(AwsClusterPlacement).subnets([name]) if name else ():
            return subnet
        why = f"{name or 'the cluster of the backup'} is not in {self.plane.region}"
        raise Conflict("no subnet for the temporary cluster", why, "--subnet ID")

    def _restore(self, backup: Backup, subnet: ClusterSubnet, drill: str) -> Plan:
        """Plan `cluster create --from-backup`. With one subnet, no KMS key store can ever use the cluster."""
        new = NewCluster(
            subnets=(subnet.subnet_id,),
            hsm_type=HSM_TYPE,
            mode="",
            retention_days=min(RETENTION_DAYS),
            tags={"Name": "hsmctl-drill", TAG: drill, SOURCE_TAG: origin(backup)},
            backup=backup.backup_id,
        )
        return self.use(Clusters).plan_create(new, {SafetyCheck.ZONES: "temporary"})

    def _comparison_inputs(self, backup: Backup, signed: VerifiedManifest) -> ComparisonInputs:
        taken = self._backup_time(backup)
        ready = ready_backups(self.use(Backups).usable(), origin(backup))
        older = next((each.backup_id for each in ready if self._backup_time(each) < taken), "")
        return ComparisonInputs(
            manifest=str(signed.file), sha256=signed.digest, backup_at=taken.isoformat(), older=older
        )

    def _hsm_quota(self, clusters: Sequence[Cluster], more: int) -> Precondition:
        quota = self.use(AwsRecoveryAccount).quotas(self.plane.region).hsms
        used = sum(len(existing_hsms(cluster)) for cluster in clusters)
        whose = "documented default; Service Quotas could not be read" if quota.documented else "Service Quotas"
        return Precondition(
            what=f"the account's quota allows {counted(more, 'more HSM')}",
            problem="the account's HSM quota is reached",
            holds=quota.documented or used + more <= quota.value,
            unknown=quota.documented,
            why=f"{used} of {quota.value} HSMs ({whose})",
            fix=MORE_QUOTA,
        )

    def _cost(self, hsms: int, steps: Sequence[Step]) -> str:
        time = f"{counted(hsms, 'HSM')} for about {lasting(sum((s.usual for s in steps if s.usual), timedelta()))}"
        price = self.context.price_per_hour
        if price is None:
            return f"{time}, at AWS's price per hour; " + SET_PRICE
        return f"{time}, at {hsms * price:.2f} USD per hour"

    def playbook(self) -> Playbook:
        """Return how drills are run; clusters and HSMs are created as in every other plan."""
        usual = self.use(ClusterSteps).playbook().runners
        runners: Mapping[str, Runner] = {
            ClusterAction.CREATE_CLUSTER: replace(usual[ClusterAction.CREATE_CLUSTER], look=self._find_by_tag),
            # Without an answer the cluster may not be listed yet, and would be taken as deleted.
            ClusterAction.WAIT_CLUSTER: _going_on(usual[ClusterAction.WAIT_CLUSTER], Conflict),
            DrillAction.ADMIT_CLIENT: _going_on(Runner(self._admit)),
            ClusterAction.CREATE_HSM: _going_on(usual[ClusterAction.CREATE_HSM]),
            ClusterAction.WAIT_HSM: _going_on(usual[ClusterAction.WAIT_HSM]),
            DrillAction.COMPARE_MANIFEST: Runner(
                self._compare, self._find_recorded_result, uses=crypto_user_uses, secrets=self._secrets
            ),
            **self.use(DrillRemoval).runners(),
            DrillAction.UNCONFIGURE_CLIENT: Runner(self._unconfigure, uses=host_uses),
            DrillAction.REPORT_DRILL: Runner(self._report),
        }
        return Playbook({action: _on_temporary(runner) for action, runner in runners.items()})

    def result(self, step: Step) -> DrillResult:
        """Return the recorded result of the drill with this step."""
        found = self._result_of(step)
        if found is None:
            raise OperationFailed(
                "the restore test has no result",
                "its record in the journal is damaged",
                Command("doctor", cluster=None),
            )
        return found

    def _result_of(self, step: Step) -> DrillResult | None:
        return drill_results(self.journal.summary().records_of(RECORD)).get(DrillInputs.of(step.inputs).drill)

    def _find_by_tag(self, step: Step, _: StepResults) -> StepResults | None:
        """Find the cluster by its tag: one that somebody else restored meanwhile must not be taken and deleted."""
        drill = DrillInputs.of(step.inputs).drill
        ours = (each for each in self.plane.clusters() if each.tags.get(TAG) == drill)
        return next(({TEMPORARY: each.cluster_id} for each in ours), None)

    def _admit(self, step: Step, found: StepResults) -> Wait[StepResults]:
        yield "calling AuthorizeSecurityGroupIngress"
        cluster = self.account.cluster(found["cluster_id"])
        self.use(AwsClusterGroups).admit(cluster, AdmissionInputs.of(step.inputs).peers)
        return {}

    def _compare(self, step: Step, found: StepResults) -> Wait[StepResults]:
        result = _begun(step, found["cluster_id"], self.clock.now())
        try:
            result = _early_end_result(result, found) if "problem" in found else (yield from self._read(step, result))
        except HsmctlError as error:
            result = replace(result, says=str(error), fix=error.hint)
        self.journal.append(RECORD, {"cluster": result.cluster_id, "what": str(result), "result": result})
        return {"result": str(result)}

    def _secrets(self, step: Step, _: Operation) -> Iterator[StepSecret]:
        source = DrillInputs.of(step.inputs).source
        for user in self.connection.named_crypto_users(source):
            if not is_stored(self.connection.checking_source(source, user)):
                yield StepSecret(read=partial(self.connection.user_login, source, user))

    def _find_recorded_result(self, step: Step, _: StepResults) -> StepResults | None:
        result = self._result_of(step)
        if result:
            return {"result": str(result)}
        return None

    def _read(self, step: Step, base: DrillResult) -> Wait[DrillResult]:
        client = DrillHostInputs.of(step.inputs)
        cluster = self.account.cluster(base.temporary_cluster)
        manifest = read_manifest(Path(base.manifest), base.manifest_sha256)
        yield f"running cloudhsm-cli on {client.host}"
        restored = self.use(DrillReader).read(client.host, cluster, manifest, own_file=bool(client.own_file))
        if manifest.hidden_keys and not restored.unread:
            restored = replace(restored, count=(yield from self._count(cluster)))
        result = judge_drill(base, manifest, restored, InterimEvidence())
        if not result.differences:
            return result
        yield "looking for changes between the manifest and the backup"
        references = [difference.reference for difference in result.differences]
        evidence = self.use(DrillReader).read_interim(
            client.host, manifest, base.backup_at, restored.unread.keys(), references
        )
        return judge_drill(base, manifest, restored, evidence)

    def _count(self, cluster: Cluster) -> Wait[int | None]:
        """Return CloudWatch's count of the cluster's token keys; None if it does not arrive."""

        def look() -> list[float]:
            ids = [hsm.hsm_id for hsm in cluster.active_hsms]
            samples = self.use(AwsMetrics).samples(cluster.cluster_id, ids, KEY_METRIC, _COUNT_LIMIT)
            return [values[-1].value for values in samples.values() if values]

        says = "waiting for CloudWatch to count the keys of other users"
        every = self.connection.poll_interval
        try:
            counts = yield from until(look, bool, lambda _: says, clock=self.clock, every=every, limit=_COUNT_LIMIT)
        except HsmctlError:
            return None
        return int(max(counts))

    def _unconfigure(self, step: Step, found: StepResults) -> Wait[StepResults]:
        client = DrillHostInputs.of(step.inputs)
        yield f"connecting to {client.host}"
        self.use(DrillReader).unconfigure(client.host, found["cluster_id"], own_file=bool(client.own_file))
        return {}

    def _report(self, step: Step, _: StepResults) -> Wait[StepResults]:
        result = self.result(step)
        yield result.verdict
        if result.verdict is not DrillVerdict.PASSED:
            raise DrillNotPassed(result)
        return {}


def _is_signed(signed: VerifiedManifest) -> Precondition:
    manifest = signed.manifest
    holds = f"{counted(len(manifest.users), 'user')} and {manifest.scope.keys}"
    why = f"{holds} at {instant(manifest.taken_at)}, signed by SHA-256 {signed.signer[:16]}…"
    return Precondition(what="the manifest's signature is valid", holds=True, why=why)


def _warnings(client: DrillClient, manifest_at: datetime, backup_at: datetime) -> Iterator[str]:
    yield "if the restore test is interrupted, the temporary cluster is billed until you resume the operation"
    if manifest_at > backup_at:
        yield f"the backup of {instant(backup_at)} is older than the manifest: newer keys and users are not tested"
    if not client.own_file:
        yield f"while the keys are read, other users of cloudhsm-cli on {client.name} must give --cluster-id"


def _on_temporary(runner: Runner) -> Runner:
    """Return the runner with the temporary cluster as `cluster_id`; without a `look` its step is repeated."""

    def known(step: Step, found: StepResults) -> StepResults:
        return {**found, "cluster_id": found.get(TEMPORARY) or DrillInputs.of(step.inputs).temporary_cluster or ""}

    def run(step: Step, found: StepResults) -> Wait[StepResults]:
        news = yield from runner.run(step, known(step, found))
        return {TEMPORARY if name == "cluster_id" else name: value for name, value in news.items()}

    def look(step: Step, found: StepResults) -> StepResults | None:
        if runner.look:
            return runner.look(step, known(step, found))
        return None

    return Runner(run, look, late=runner.late, uses=runner.uses, secrets=runner.secrets)


def _going_on(runner: Runner, after: type[HsmctlError] = HsmctlError) -> Runner:
    """Return the runner whose error becomes the result `problem`, and which is skipped after an earlier problem."""

    def run(step: Step, found: StepResults) -> Wait[StepResults]:
        if "problem" in found:
            yield "skipped"
            return {}
        try:
            return (yield from runner.run(step, found))
        except OperationFailed as error:
            news = {"problem": str(error), "restored": "no"}
        except after as error:
            news = {"problem": str(error), "fix": error.hint}
        yield f"failed: {news['problem']}"
        return news

    return replace(runner, run=run)


def _begun(step: Step, temporary: str, now: datetime) -> DrillResult:
    """Return a result without a verdict, with the next step for a bad backup."""
    inputs = DrillInputs.of(step.inputs)
    compared = ComparisonInputs.of(step.inputs)
    older = compared.older
    return DrillResult(
        drill_id=inputs.drill,
        cluster_id=inputs.source,
        backup_id=inputs.backup,
        backup_at=datetime.fromisoformat(compared.backup_at),
        region=inputs.region,
        temporary_cluster=temporary,
        manifest=compared.manifest,
        manifest_sha256=compared.sha256,
        at=now,
        fix=Command("backup drill", cluster=None, options={"--backup": older})
        if older
        else "repeat the restore test after the next backup",
    )


def _early_end_result(base: DrillResult, found: StepResults) -> DrillResult:
    """Return the result of a drill that did not get as far as reading."""
    if "restored" not in found:
        return replace(base, says=found["problem"], fix=found["fix"])
    says = f"AWS could not restore an HSM from it: {found['problem']}"
    return replace(base, verdict=DrillVerdict.FAILED, says=says, notes=(_UNRESTORABLE,))
