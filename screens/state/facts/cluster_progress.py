"""Works out how far a new cluster has come, for the ten stages that the Initialization screen lists.

`hsmctl cluster up` creates, initializes and activates a cluster with a plan of many steps; a `Stage` groups some of
them.

`read_progress` reads AWS, the journal and the stored files of the initialization. Nothing is kept in memory alone, so
another process continues at the same stage.

A completed stage has a `Mark`. PROVED means that hsmctl verified the result, REPORTED that AWS or the journal says so,
UNPROVEN that it was not checked, and ATTENTION that the operator skipped the verification.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import IntEnum
from functools import cached_property

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.command import Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.marks import Mark
from hsmctl.change.rules.operation import Operation, OperationState, StepRecord, StepState
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.io.certificate_rules import CertificateChecker, CertificateSummary
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.cluster_steps import RestoredBackup
from hsmctl.cluster.rules.initialization import InitializationStatus, InitializationStep
from hsmctl.cluster.rules.offline_ca import continuation_command
from hsmctl.connection import Connection
from hsmctl.initialization.initialization import SIGNED, Initializations
from hsmctl.initialization.rules.up_steps import NOUN, UpStage, group_steps_by_stage, needs_activation, needs_signature
from hsmctl.state.rules.initialization import ANCHOR, Initialization
from hsmctl.status.unfinished import UnfinishedWorkFinder


class Stage(IntEnum):
    """A stage that the user sees; each stands for some steps of the plan."""

    PREPARE = 1
    CLUSTER = 2
    FIRST_HSM = 3
    VERIFY = 4
    SIGN = 5
    CLIENT = 6
    INITIALIZE = 7
    ACTIVATE = 8
    USERS = 9
    MORE_HSMS = 10

    @property
    def title(self) -> str:
        """The name of the stage in the screen's list."""
        return _TITLES[self]


_TITLES = {
    Stage.PREPARE: "Prepare",
    Stage.CLUSTER: "Cluster",
    Stage.FIRST_HSM: "First HSM",
    Stage.VERIFY: "Verify hardware",
    Stage.SIGN: "Sign certificate",
    Stage.CLIENT: "Client host",
    Stage.INITIALIZE: "Initialize",
    Stage.ACTIVATE: "Activate",
    Stage.USERS: "Crypto user",
    Stage.MORE_HSMS: "More AZs",
}
_STAGE_BY_PLAN_GROUP = {
    UpStage.PASSWORDS: Stage.PREPARE,
    UpStage.CLUSTER: Stage.CLUSTER,
    UpStage.FIRST_HSM: Stage.FIRST_HSM,
    UpStage.VERIFY: Stage.VERIFY,
    UpStage.SIGN: Stage.SIGN,
    UpStage.CLIENT: Stage.CLIENT,
    UpStage.INITIALIZE: Stage.INITIALIZE,
    UpStage.ACTIVATE: Stage.ACTIVATE,
    UpStage.USERS: Stage.USERS,
    UpStage.MORE_HSMS: Stage.MORE_HSMS,
    UpStage.SYNC_CHECK: Stage.MORE_HSMS,
}


def stage_by_step(plan: Plan) -> dict[int, Stage]:
    """Return the stage of each step of a `cluster up`, by its number."""
    return {
        number: _STAGE_BY_PLAN_GROUP[name]
        for name, numbers in group_steps_by_stage(plan.steps).items()
        for number in numbers
    }


@dataclass(frozen=True, kw_only=True)
class ClusterProgress:
    """What is known about a cluster that is being brought up."""

    at: datetime | None = None
    """When this was read; None before the first read."""
    cluster: Cluster | None = None
    operation: Operation | None = None
    """The cluster's last `cluster up` that is open or finished."""
    interrupted: tuple[Operation, ...] = ()
    """The cluster's open operations that no process is running."""
    status: InitializationStatus | None = None
    """The step that the initialization has reached; its stage is CHANGED if the cluster's CSR is no longer the one that
    was verified or signed."""
    initialization: Initialization = field(default_factory=lambda: Initialization(cluster_id=""))
    """What hsmctl has stored about the initialization. Its hashes of the verified CSR and of the signed certificate are
    empty until those steps are done."""
    certificates: Mapping[str, CertificateSummary] = field(default_factory=dict)
    """The trust anchor and the signed certificate, by the names of their files."""
    transcript: tuple[str, ...] = ()
    """The lines of the initialization's readable log."""
    sources: tuple[str, ...] | HsmctlError | None = None
    """The sources that the cluster's security group allows, or the error from reading them. None once the cluster is
    activated, and for a restore."""

    @property
    def open_operation(self) -> Operation | None:
        """Return the `cluster up` that is running or was interrupted."""
        operation = self.operation
        # `left` has the steps that are not finished.
        if operation and operation.state is OperationState.OPEN and operation.left:
            return operation
        return None

    @property
    def after_pause(self) -> Command | None:
        """The command that continues the operation, if that has stopped to wait for an offline CA."""
        if self.cluster and self.operation:
            return continuation_command(self.cluster, (self.operation,))
        return None

    @cached_property
    def records(self) -> Mapping[Stage, tuple[StepRecord, ...]]:
        """The journal's records of the operation's steps, by stage."""
        records_by_stage: dict[Stage, tuple[StepRecord, ...]] = {}
        if operation := self.operation:
            for number, stage in stage_by_step(operation.plan).items():
                records_by_stage[stage] = (*records_by_stage.get(stage, ()), operation.steps[number - 1])
        return records_by_stage

    @property
    def is_restore(self) -> bool:
        """Return whether the operation creates the cluster from a backup."""
        steps = self.operation.plan.steps if self.operation else ()
        return any(RestoredBackup.of(step.inputs).source_backup for step in steps)

    @cached_property
    def stages(self) -> tuple[Stage, ...]:
        """Return the stages to list: those of the plan of a restore or an unfinished operation, and else all ten."""
        if self.is_restore or self.open_operation:
            return tuple(self.records)
        return tuple(Stage)

    def number_of(self, stage: Stage) -> int:
        """Return the number of a stage in the list; 0 if it is not listed."""
        if stage in self.stages:
            return self.stages.index(stage) + 1
        return 0

    @cached_property
    def passed(self) -> Mapping[Stage, Mark]:
        """The completed stages, each with a mark for how its result is known, such as proved or reported.

        The preparation, the client host and the users cannot be seen at AWS, so they count as reported once the journal
        has all their steps as done.
        """
        marks = self._stages_evident_from_cluster()
        for stage, records in self.records.items():
            if any(record.state is not StepState.DONE for record in records):
                marks.pop(stage, None)
            elif stage in (Stage.PREPARE, Stage.CLIENT, Stage.USERS):
                marks[stage] = Mark.REPORTED
        return {stage: mark for stage, mark in marks.items() if stage in self.stages}

    @cached_property
    def current(self) -> Stage | None:
        """Return the stage that is running or comes next; None after the last."""
        if operation := self.open_operation:
            return next(stage for stage, records in self.records.items() if operation.left[0] in records)
        return next((stage for stage in self.stages if stage not in self.passed), None)

    @property
    def usually_left(self) -> timedelta:
        """Return how long the rest of the operation usually takes on AWS."""
        if self.open_operation is None:
            return timedelta()
        return sum((record.step.usual for record in self.open_operation.left if record.step.usual), timedelta())

    def _stages_evident_from_cluster(self) -> dict[Stage, Mark]:
        """Return the stages that the cluster's state and stored files show to be complete, with their marks.

        Once AWS has the signed certificate, verifying and signing are over. Until then the stored hashes show them, but
        only while the cluster still has the CSR that they were made for.

        These sources say nothing about client hosts and users. Those stages count as complete once the cluster has its
        certificate, or is activated, but are marked as unproven.
        """
        cluster = self.cluster
        stored = self.initialization
        if cluster is None:
            return {}
        certificate_sent = not needs_signature(cluster)
        is_activated = not needs_activation(cluster)
        csr_unchanged = self.status is None or self.status.stage is not InitializationStep.CHANGED
        reached = {
            Stage.PREPARE: True,
            Stage.CLUSTER: cluster.state is not ClusterState.CREATE_IN_PROGRESS,
            Stage.FIRST_HSM: bool(cluster.active_hsms) and (certificate_sent or bool(cluster.certificates.csr)),
            Stage.VERIFY: certificate_sent or (csr_unchanged and bool(stored.verified_sha256)),
            Stage.SIGN: certificate_sent or (csr_unchanged and bool(stored.signed_sha256)),
            Stage.CLIENT: certificate_sent,
            Stage.INITIALIZE: certificate_sent and cluster.state is not ClusterState.INITIALIZE_IN_PROGRESS,
            Stage.ACTIVATE: is_activated,
            Stage.USERS: is_activated,
            Stage.MORE_HSMS: is_activated and len(cluster.active_zones) > 1,
        }
        # `unverified` is the reason why the hardware was not verified; `statements` say what was.
        if stored.unverified:
            verification_mark = Mark.ATTENTION
        elif stored.statements:
            verification_mark = Mark.PROVED
        else:
            verification_mark = Mark.UNPROVEN
        marks = {Stage.CLIENT: Mark.UNPROVEN}
        if not cluster.source_backup_id:  # a backup takes the place of these steps
            marks |= {Stage.VERIFY: verification_mark, Stage.USERS: Mark.UNPROVEN}
        return {stage: marks.get(stage, Mark.REPORTED) for stage, is_reached in reached.items() if is_reached}


def read_progress(connection: Connection, cluster_id: str, started_here: Collection[str]) -> ClusterProgress:
    """Read the progress of a cluster.

    Args:
        cluster_id: The cluster; empty for the newest `cluster up` that is unfinished or in `started_here`.
        started_here: The ids of the operations that this UI has started.
    """
    operation = _last_up_operation(connection, cluster_id, started_here)
    name = cluster_id
    target = cluster_id
    if operation and not cluster_id:
        # `found` has the results of the finished steps, so the id is there once the cluster was created.
        name = operation.found.get("cluster_id", "")
        target = name or operation.target
    interrupted = connection.use(UnfinishedWorkFinder).examine().interrupted
    stopped = tuple(candidate for candidate in interrupted if candidate.target == target)
    progress = ClusterProgress(at=connection.clock.now(), operation=operation, interrupted=stopped)
    cluster = None
    if name:
        cluster = next(iter(connection.account.clusters([name])), None)
    if cluster is None:
        return progress
    store = connection.initializations
    checker = connection.use(CertificateChecker)
    progress = replace(
        progress,
        cluster=cluster,
        status=connection.use(Initializations).get_status(cluster),
        initialization=store.load(name),
        certificates={file: checker.describe(pem) for file in (ANCHOR, SIGNED) if (pem := store.document(name, file))},
        transcript=store.transcript(name),
    )
    if needs_activation(cluster) and not progress.is_restore:
        return replace(progress, sources=_allowed_sources(connection, cluster))
    return progress


def _last_up_operation(connection: Connection, cluster_id: str, started_here: Collection[str]) -> Operation | None:
    """Return the cluster's last `cluster up` operation.

    Without a cluster id, return the last one in this account and region that is open or was started by this UI.
    """
    states = (OperationState.OPEN, OperationState.FINISHED)
    ups = [up for up in reversed(connection.operations.current()) if up.plan.noun == NOUN and up.state in states]
    if cluster_id:
        return next((up for up in ups if up.target == cluster_id), None)
    ups = [up for up in ups if up.state is OperationState.OPEN or up.operation_id in started_here]
    if not ups:
        return None  # without asking AWS for the account
    region_and_account = connection.account.region, connection.account.caller().account
    return next((up for up in ups if (up.plan.region, up.plan.account) == region_and_account), None)


def _allowed_sources(connection: Connection, cluster: Cluster) -> tuple[str, ...] | HsmctlError:
    """Return the sources that the cluster's security group allows, with client names, or else the error."""
    names = {entry.source: f"{entry.name} ({entry.source})" for entry in connection.context.clients}
    try:
        return tuple(names.get(source, source) for source in connection.use(AwsClusterGroups).sources(cluster))
    except HsmctlError as error:
        return error
