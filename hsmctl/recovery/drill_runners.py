"""Runs a drill.

Once the temporary cluster exists, an error does not stop the operation: it becomes the result, the steps up to the
comparison are skipped, and the cluster is deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from pathlib import Path

from hsmctl.aws.cluster import Cluster
from hsmctl.aws.ports import Metrics
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.polling import Wait, until
from hsmctl.base.ports import Clock
from hsmctl.change.operations import Playbook, Runner
from hsmctl.change.ports import Journal
from hsmctl.change.rules.operation import Found, OperationFailed
from hsmctl.change.rules.plan import Action, Step
from hsmctl.cluster.clusters import ClusterService
from hsmctl.host.change_preconditions import crypto_user_uses, host_uses
from hsmctl.recovery.drill_client import DrillReader
from hsmctl.recovery.drill_removal import DrillRemoval
from hsmctl.recovery.io.manifest_files import read_manifest
from hsmctl.recovery.ports import RecoveryAccount
from hsmctl.recovery.rules.drill import RECORD, DrillNotPassed, DrillResult, DrillVerdict, drill_results, judged
from hsmctl.recovery.rules.drill_steps import TAG, TEMPORARY
from hsmctl.sync.rules.cluster_evidence import KEY_METRIC

_COUNT_LIMIT = timedelta(minutes=10)
"""How long to wait for the first key count of a new HSM in CloudWatch."""
_UNRESTORABLE = "the backup is damaged, or AWS could create no HSM in this zone: a drill of another backup tells which"


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillRunners:
    """Runs the steps of `drill_steps`."""

    clock: Clock
    journal: Journal
    clusters: ClusterService
    metrics: Metrics
    account: RecoveryAccount
    reader: DrillReader
    removal: DrillRemoval

    def playbook(self) -> Playbook:
        """How drills are run; clusters and HSMs are created as in every other plan."""
        usual = self.clusters.playbook().runners
        runners: Mapping[Action, Runner] = {
            Action.CREATE_CLUSTER: replace(usual[Action.CREATE_CLUSTER], look=self._tagged),
            # Without an answer the cluster may not be listed yet, and would be taken as deleted.
            Action.WAIT_CLUSTER: _going_on(usual[Action.WAIT_CLUSTER], Conflict),
            Action.ADMIT_CLIENT: _going_on(Runner(self._admit)),
            Action.CREATE_HSM: _going_on(usual[Action.CREATE_HSM]),
            Action.WAIT_HSM: _going_on(usual[Action.WAIT_HSM]),
            Action.COMPARE_MANIFEST: Runner(self._compare, self._recorded, uses=crypto_user_uses),
            **self.removal.runners(),
            Action.UNCONFIGURE_CLIENT: Runner(self._unconfigure, uses=host_uses),
            Action.REPORT_DRILL: Runner(self._report),
        }
        return Playbook({action: _on_temporary(runner) for action, runner in runners.items()})

    def result(self, step: Step) -> DrillResult:
        """The recorded result of the drill with this step.

        Raises:
            OperationFailed: the journal has lost it.
        """
        found = drill_results(self.journal.records()).get(step.inputs["drill"])
        if found is None:
            raise OperationFailed("no result of the drill", "its record in the journal is damaged", "hsmctl doctor")
        return found

    def _tagged(self, step: Step, _: Found) -> Found | None:
        """Find the cluster by its tag: one that somebody else restored meanwhile must not be taken and deleted."""
        ours = (each for each in self.clusters.plane.clusters() if each.tags.get(TAG) == step.inputs["drill"])
        return next(({TEMPORARY: each.cluster_id} for each in ours), None)

    def _admit(self, step: Step, found: Found) -> Wait[Found]:
        yield "calling AuthorizeSecurityGroupIngress"
        self.account.admit(self.clusters.show(found["cluster_id"]), step.inputs["peers"].split())
        return {}

    def _compare(self, step: Step, found: Found) -> Wait[Found]:
        result = _begun(step.inputs, found["cluster_id"], self.clock.now())
        try:
            result = _stopped(result, found) if "problem" in found else (yield from self._read(step, result))
        except HsmctlError as error:
            result = replace(result, says=str(error), fix=error.hint)
        self.journal.append(RECORD, {"cluster": result.cluster_id, "what": str(result), "result": result})
        return {"result": str(result)}

    def _recorded(self, step: Step, _: Found) -> Found | None:
        result = drill_results(self.journal.records()).get(step.inputs["drill"])
        return {"result": str(result)} if result else None

    def _read(self, step: Step, base: DrillResult) -> Wait[DrillResult]:
        host, cluster = step.inputs["host"], self.clusters.show(base.temporary_cluster)
        manifest = read_manifest(Path(base.manifest), base.manifest_sha256)
        yield f"running cloudhsm-cli on {host}"
        restored = self.reader.read(host, cluster, base.cluster_id, own_file=bool(step.inputs["own_file"]))
        if manifest.hidden_keys and not restored.unread:
            restored = replace(restored, count=(yield from self._count(cluster)))
        return judged(base, manifest, restored)

    def _count(self, cluster: Cluster) -> Wait[int | None]:
        """CloudWatch's count of the cluster's token keys; None if it does not arrive."""

        def look() -> list[float]:
            ids = [hsm.hsm_id for hsm in cluster.active_hsms]
            samples = self.metrics.samples(cluster.cluster_id, ids, KEY_METRIC, _COUNT_LIMIT)
            return [values[-1].value for values in samples.values() if values]

        says, every = "waiting for CloudWatch to count the keys of other users", self.removal.every
        try:
            counts = yield from until(look, bool, lambda _: says, clock=self.clock, every=every, limit=_COUNT_LIMIT)
        except HsmctlError:
            return None
        return int(max(counts))

    def _unconfigure(self, step: Step, found: Found) -> Wait[Found]:
        yield f"connecting to {step.inputs['host']}"
        self.reader.unconfigure(step.inputs["host"], found["cluster_id"], own_file=bool(step.inputs["own_file"]))
        return {}

    def _report(self, step: Step, _: Found) -> Wait[Found]:
        result = self.result(step)
        yield result.verdict
        if result.verdict is not DrillVerdict.PASSED:
            raise DrillNotPassed(result)
        return {}


def _on_temporary(runner: Runner) -> Runner:
    """The runner with the temporary cluster as `cluster_id`; without a `look` its step is repeated."""

    def known(step: Step, found: Found) -> Found:
        return {**found, "cluster_id": found.get(TEMPORARY) or step.inputs.get(TEMPORARY, "")}

    def run(step: Step, found: Found) -> Wait[Found]:
        news = yield from runner.run(step, known(step, found))
        return {TEMPORARY if name == "cluster_id" else name: value for name, value in news.items()}

    def look(step: Step, found: Found) -> Found | None:
        return runner.look(step, known(step, found)) if runner.look else None

    return Runner(run, look, late=runner.late, uses=runner.uses)


def _going_on(runner: Runner, after: type[HsmctlError] = HsmctlError) -> Runner:
    """The runner whose error becomes the result `problem`, and which is skipped after an earlier problem."""

    def run(step: Step, found: Found) -> Wait[Found]:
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


def _begun(inputs: Mapping[str, str], temporary: str, now: datetime) -> DrillResult:
    """A result without a verdict, with the next step for a bad backup."""
    older = inputs["older"]
    return DrillResult(
        drill_id=inputs["drill"],
        cluster_id=inputs["source"],
        backup_id=inputs["backup"],
        backup_at=datetime.fromisoformat(inputs["backup_at"]),
        region=inputs["region"],
        temporary_cluster=temporary,
        manifest=inputs["manifest"],
        manifest_sha256=inputs["sha256"],
        at=now,
        fix=f"hsmctl backup drill --backup {older}" if older else "repeat the drill after the next backup",
    )


def _stopped(base: DrillResult, found: Found) -> DrillResult:
    """The result of a drill that did not get as far as reading."""
    if "restored" not in found:
        return replace(base, says=found["problem"], fix=found["fix"])
    says = f"AWS could not restore an HSM from it: {found['problem']}"
    return replace(base, verdict=DrillVerdict.FAILED, says=says, notes=(_UNRESTORABLE,))
