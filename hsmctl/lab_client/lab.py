"""The service behind `hsmctl lab`: starts the lab, and creates its cluster.

`LabRunner.up` runs the steps of `cluster up` against the emulated AWS; most other methods only call the lab's own
program. The steps that would run on a client host are done by the lab's daemon instead, which is much faster than
cloudhsm-cli over SSH. Each round makes a new plan from the state of the cluster, so an interrupted `lab up` continues
where it stopped.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from hashlib import sha256
from typing import assert_never, override

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.base.clock import SystemClock
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import pluralize
from hsmctl.change.action import Action, served_by
from hsmctl.change.rules.event import Event, OperationFinished, OperationStarted, StepDone, StepProgress, StepStarted
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.operation import Operation, StepResults
from hsmctl.change.rules.plan import Plan, Precondition, Step
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.hsm_steps import HsmCreation, new_hsm_name
from hsmctl.cluster.rules.initialization import CaChoice, CaKind
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.user import Role
from hsmctl.initialization.initialization import Initializations
from hsmctl.initialization.remaining_steps import up_steps
from hsmctl.initialization.rules.up_steps import (
    FIRST_ADMIN,
    ClientInputs,
    PlannedUser,
    UpAction,
    UpTarget,
    planned_cluster,
)
from hsmctl.initialization.up_playbook import CreateNamedCluster, CreateUpHsm, InitializeUpCluster, UpSteps
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.scenario import Scenarios
from hsmctl.lab_client.values import CloneUser, LabClone, LabOptions, LabStatus

_CLUSTER_NAME = "lab"
_SLOW_STEP_TIME = timedelta(seconds=5)
"""How long a step may take before it is reported, and before the HSMs and faults are checked."""
_DEAD_STATES = ("dead",)
"""The process states that only a restart ends. `unresponsive` is not one: an HSM may be busy being cloned."""
_NOT_RUNNING_STATES = ("dead", "unresponsive", "building", "stopped")
_BLOCKING_FAULTS = {HsmState.DEGRADED: "hsm-degraded", HsmState.CREATE_IN_PROGRESS: "hsm-stuck"}
"""For each HSM state, the fault that keeps an HSM in it, so that the HSM never becomes ACTIVE."""
_SKIPPED_ACTIONS = {*UpAction, ClusterAction.PROVE_LOGIN} - {UpAction.ADMIT_CLIENT}
"""The steps of `cluster up` that `lab up` does not run. `UpAction` has the steps that provide a password, export the
CSR, set up client hosts, add a user, and check the result. Of those, the lab only admits its client hosts to the
security group. It also skips the admin's test login."""


class _ClockBehind(SystemClock):
    """A clock that is set back like that of a new `--demo` lab, whose cluster is created in the past.

    It makes hsmctl's journal agree with the lab's CloudTrail.
    """

    def __init__(self, behind: timedelta) -> None:
        self._behind = behind

    def now(self) -> datetime:
        return super().now() - self._behind


class LabRunner(Service):
    """Starts, inspects and stops the lab in the default folder, or in HSMCTL_LAB_HOME."""

    def up(self, options: LabOptions, *, empty: bool = False) -> Iterator[str]:
        """Start the lab and create an ACTIVE cluster with `options.hsms` HSMs; yields a line for each step.

        An empty lab has subnets and a client host, but no cluster. A lab that has only clusters of other names is
        started, and they stay as they are.

        Raises Conflict if a lab with other options exists, its cluster is in a final state, or a fault keeps an HSM
        from becoming ACTIVE. Raises Unreachable if the process of an HSM is not running.
        """
        status = self._program.start(options)
        yield f"AWS endpoint of the lab: {status.endpoint_url}"
        for node in status.nodes:
            # Objects that a killed HSM process left unfinished are set aside when it starts again.
            if node.quarantined:
                yield f"{node.hsm_id} has {pluralize(node.quarantined, 'unfinished object')} in quarantine"
        if empty:
            return
        connection = self.connection.lab_connection()
        if status.seconds_behind:
            connection.clock = _ClockBehind(timedelta(seconds=status.seconds_behind))
        if self._find_lab_cluster(connection) is None and connection.account.clusters():
            self._check_nodes(_DEAD_STATES)
            return
        while (cluster := self._find_lab_cluster(connection)) is None or not self._is_complete(cluster, options):
            yield from self._run_round(connection, cluster, status, options)
        if len(cluster.hsms) == 1:
            yield from self._seed(cluster, options.seed_keys)
        self._check_nodes(_NOT_RUNNING_STATES)
        self._program.equip(cluster.cluster_id)

    def harden(self) -> None:
        """Give the lab's cluster admins with MFA, quorums of 2 of 3, enforced mutual TLS and trusted wrapping keys.

        Raises:
            Conflict: the lab has only other clusters than its own, or cannot log in as the admin.
        """
        cluster = self._find_lab_cluster(self.connection.lab_connection())
        if cluster is None:
            why = f"it has no cluster named {_CLUSTER_NAME}"
            raise Conflict("cannot harden the lab", why, Command("lab reset", cluster=None, options={"--yes": True}))
        self._program.harden(cluster.cluster_id)

    def slow_down(self, factor: float) -> None:
        """Give the running lab the delays of a slow account, multiplied by a factor; 0 removes them."""
        self._program.slow_down(factor)

    def status(self) -> LabStatus:
        """Return the current state of the lab; changes nothing."""
        return self._program.status()

    def down(self) -> None:
        """Stop every process of the lab and keep its state."""
        self._program.stop()

    def reset(self) -> None:
        """Stop the lab and delete its folder."""
        self._program.reset()

    def logs(self) -> Iterator[str]:
        """Return the lines of the lab's log."""
        return self._program.logs()

    def clone_for(self, name: str, folder: str | None, user: CloneUser | None = None) -> LabClone:
        """Copy the lab's keys into a token for another program, in `folder` or else in the lab's folder.

        Raises Conflict if the lab is not running, or the folder is not empty.
        """
        return self._program.clone_for(name, folder, user)

    def scenarios(self) -> Scenarios:
        """Return the service that plays scripted incidents on this lab.

        Raises Conflict if the lab does not exist.
        """
        return self.connection.lab_connection().use(Scenarios)

    @property
    def _program(self) -> LabProgram:
        return self.use(LabProgram)

    def _find_lab_cluster(self, connection: Connection) -> Cluster | None:
        return next((cluster for cluster in connection.account.clusters() if cluster.name == _CLUSTER_NAME), None)

    def _is_complete(self, cluster: Cluster, options: LabOptions) -> bool:
        return cluster.state is ClusterState.ACTIVE and len(cluster.active_hsms) >= options.hsms

    def _run_round(
        self, connection: Connection, cluster: Cluster | None, status: LabStatus, options: LabOptions
    ) -> Iterator[str]:
        """Run the steps that the cluster still needs or, if none is possible now, wait a moment.

        Args:
            cluster: The lab's cluster; None if it does not exist yet.
        """
        if cluster and cluster.state in (ClusterState.DEGRADED, ClusterState.DELETE_IN_PROGRESS):
            raise Conflict(f"{cluster.cluster_id} is {cluster.state}", cluster.message, "hsmctl lab reset --yes")
        if cluster:
            self._check_faults(cluster)
        if cluster and cluster.state.migrating:
            self._pause(cluster)
        elif (plan := _plan_lab_cluster(connection, cluster, status, options)).steps:
            yield from self._apply_plan(connection, plan, options)
        elif cluster:
            self._pause(cluster)

    def _pause(self, cluster: Cluster) -> None:
        """Wait a moment, then raise an error if a dead process or a fault makes further waiting useless."""
        self.clock.sleep(0.1)
        self._check_nodes(_DEAD_STATES)
        self._check_faults(cluster)

    def _check_nodes(self, states: Collection[str]) -> None:
        """Raise Unreachable if an HSM's process is in one of these states, whatever the AWS API reports."""
        broken = [node for node in self._program.status().nodes if node.state in states]
        if broken:
            why = ", ".join(f"{node.hsm_id} is {' '.join((node.state, *node.faults))}" for node in broken)
            has_faults = any(node.faults for node in broken)
            hint = "hsmctl lab fault list" if has_faults else "hsmctl lab logs"
            raise Unreachable("not every HSM of the lab is running", why, hint)

    def _check_faults(self, cluster: Cluster) -> None:
        """Raise Conflict if an HSM could not be created, or a fault keeps it from becoming ACTIVE.

        Faults that clear automatically are ignored.
        """
        for hsm in cluster.hsms:
            if hsm.creation_failed:
                command = f"hsmctl --lab hsm remove {hsm.hsm_id}"
                raise Conflict(f"{hsm.hsm_id} did not become ACTIVE", hsm.message.rstrip("."), command)
        lasting_faults = [fault for fault in self._program.faults() if fault.heals is None]
        for hsm in cluster.hsms:
            for fault in lasting_faults:
                if fault.name == _BLOCKING_FAULTS.get(hsm.state) and fault.hsm in (None, hsm.hsm_id):
                    raise Conflict(
                        f"{hsm.hsm_id} did not become ACTIVE",
                        f"the fault {fault.name} keeps it {hsm.state}",
                        f"hsmctl lab fault clear {fault.fault_id}",
                    )

    def _seed(self, cluster: Cluster, count: int) -> Iterator[str]:
        """Create the missing seed keys."""
        if count and (created_count := self._program.seed(cluster.hsms[0].hsm_id, count)):
            yield f"created {created_count} sample keys (a key pair counts as two)"

    def _apply_plan(self, connection: Connection, plan: Plan, options: LabOptions) -> Iterator[str]:
        """Run a plan and yield its progress lines, without repeating one. The lab's daemon does the activation.

        While a step is slow, the processes and faults are checked, so that a hopeless wait ends with an error.
        """
        # Each round makes a new plan from the current state, so interrupted operations are not resumed.
        for operation in connection.operations.open_on(plan):
            connection.operations.abandon(operation.operation_id, "lab up continues with a new plan")
        previous_text = ""
        next_check = _SLOW_STEP_TIME
        standard_playbook = connection.use(UpSteps).playbook()
        actions = {
            **standard_playbook.actions,
            **served_by(connection.use(Clusters), _CreateLabCluster),
            **served_by(connection.use(UpSteps), _CreateLabHsm),
            **served_by(connection.use(Initializations), _InitializeLabCluster),
            **served_by(self._program, _ActivateLabCluster),
        }
        for event in connection.operations.apply(plan, replace(standard_playbook, actions=actions)):
            if (
                isinstance(event, StepStarted)
                and _adds_second_hsm(event.step)
                and (single_hsm_cluster := self._find_lab_cluster(connection))
            ):
                yield from self._seed(single_hsm_cluster, options.seed_keys)
            if isinstance(event, StepProgress) and event.elapsed > next_check:
                self._check_nodes(_DEAD_STATES)
                if cluster := self._find_lab_cluster(connection):
                    self._check_faults(cluster)
                next_check = event.elapsed + _SLOW_STEP_TIME
            for margin, text in _progress_lines(event):
                if text != previous_text:
                    yield margin + text
                previous_text = text


class _CreateLabCluster(CreateNamedCluster):
    """The lab also makes clusters that the checks refuse, such as those of a type that AWS no longer offers."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return ()


class _CreateLabHsm(CreateUpHsm):
    """The lab's plan has no client host to check."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return ()


class _InitializeLabCluster(InitializeUpCluster):
    """The lab's plan has no client host to check."""

    @override
    def checks(self, steps: Sequence[Step], operation: Operation) -> Iterable[Precondition]:
        return ()


class _ActivateLabCluster(Action[LabProgram]):
    """The lab's daemon sets the first admin's password."""

    action = ClusterAction.ACTIVATE
    impact = Impact.FINAL

    @override
    def run(self, results: StepResults) -> Wait[StepResults]:
        yield "activating"
        self.service.activate(results["cluster_id"])
        return {}


def _plan_lab_cluster(connection: Connection, cluster: Cluster | None, status: LabStatus, options: LabOptions) -> Plan:
    """Return the plan of `cluster up`, without its preconditions and its steps on the client host."""
    subnets = dict(sorted((status.subnets or {}).items())[: options.zones])
    admin_password_sink = f"file:{connection.settings.lab_home / 'secrets' / FIRST_ADMIN}"
    target = UpTarget(
        hsms=options.hsms,
        new=NewCluster(
            subnets=tuple(subnets.values()), hsm_type=options.hsm_type, mode=options.mode, tags={"Name": _CLUSTER_NAME}
        ),
        authority=CaChoice(ca=CaKind.CONTEXT),
        authority_words="the lab's CA",
        admin=PlannedUser(name=FIRST_ADMIN, role=Role.ADMIN, sink=admin_password_sink),
        client=ClientInputs(host=""),
        peers=_client_prefixes(connection, status) if options.closed_groups else (),
    )
    all_steps = up_steps(cluster or planned_cluster(connection.account.region, subnets), target)
    steps = tuple(step for step in all_steps if step.action not in _SKIPPED_ACTIONS)
    title = f"bring up lab with {pluralize(options.hsms, 'HSM')}"
    # All labs have one account, region and journal. Until there is a cluster, only the folder tells them apart.
    folder_digest = sha256(bytes(connection.settings.lab_home.resolve())).hexdigest()
    return connection.plan("cluster", title, cluster, steps, subject=f"lab-{folder_digest[:8]}")


def _client_prefixes(connection: Connection, status: LabStatus) -> tuple[str, ...]:
    """Return the CIDR blocks of the client hosts, which the cluster's security group must admit."""
    groups = connection.use(AwsClusterGroups)
    region = connection.account.region
    return tuple(prefix for host in status.client_hosts for prefix in groups.prefixes(host.source, region))


def _adds_second_hsm(step: Step) -> bool:
    """Return whether a step creates the second HSM. Seed keys are made just before, so that clones get them."""
    return step.action == ClusterAction.CREATE_HSM and HsmCreation.of(step.inputs).name == new_hsm_name(index=1)


def _progress_lines(event: Event) -> Iterator[tuple[str, str]]:
    """Yield the margin, with any step number, and the text of an event's progress line, if it has one.

    Waiting is reported only after `_SLOW_STEP_TIME`.
    """
    match event:
        case OperationStarted(_, plan):
            yield "", plan.title
        case StepStarted(number, step):
            yield f"  {number} ", step.says
        case StepProgress(_, text, elapsed) if elapsed > _SLOW_STEP_TIME:
            yield "    ", text
        case StepProgress() | StepDone() | OperationFinished():
            return
        case _:
            assert_never(event)
