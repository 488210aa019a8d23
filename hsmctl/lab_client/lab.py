"""`lab up`: create the lab's cluster with the steps of `cluster up`.

The lab's supervisor does the work of the client host, which is much faster than cloudhsm-cli over SSH. Each round plans
from the state of the cluster, so an interrupted `lab up` continues where it stopped.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from typing import assert_never

from hsmctl.aws.cluster import Cluster, ClusterState, HsmState
from hsmctl.base.clock import SystemClock
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Unreachable
from hsmctl.base.polling import Wait
from hsmctl.base.text_format import counted
from hsmctl.change.operations import Runner
from hsmctl.change.rules.event import Event, OperationFinished, OperationStarted, StepDone, StepProgress, StepStarted
from hsmctl.change.rules.operation import StepResults
from hsmctl.change.rules.plan import Plan, Step
from hsmctl.cluster.io.security_groups import AwsClusterGroups
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster
from hsmctl.cluster.rules.hsm_steps import HsmCreation
from hsmctl.connection import Connection, Service
from hsmctl.host.rules.user import Role
from hsmctl.initialization.rules.activation_steps import FIRST_ADMIN
from hsmctl.initialization.rules.up_steps import (
    ClientInputs,
    PlannedUser,
    UpAction,
    UpTarget,
    planned_cluster,
    up_steps,
)
from hsmctl.initialization.up_playbook import UpSteps
from hsmctl.lab_client.io.lab_program import LabProgram
from hsmctl.lab_client.scenario import Scenarios
from hsmctl.lab_client.values import CloneUser, LabClone, LabOptions, LabStatus

_CLUSTER_NAME = "lab"
_PATIENCE = timedelta(seconds=5)
"""How long a step may take before it is reported, and before the HSMs and faults are checked."""
_ENDED = ("dead",)
"""States that only a restart of the HSM ends; an HSM that does not answer may be busy while it is cloned."""
_NOT_UP = ("dead", "unresponsive", "building", "stopped")
_KEPT_BY = {HsmState.DEGRADED: "hsm-degraded", HsmState.CREATE_IN_PROGRESS: "hsm-stuck"}
"""The fault that keeps an HSM in a state, so that it never becomes ACTIVE."""
_LEFT_OUT = {*UpAction, ClusterAction.PROVE_LOGIN} - {UpAction.ADMIT_CLIENT}
"""The steps of `cluster up` that `lab up` does not run."""


class _ClockBehind(SystemClock):
    """The time of a lab that begins with a history, so that the journal agrees with its CloudTrail."""

    def __init__(self, behind: timedelta) -> None:
        self._behind = behind

    def now(self) -> datetime:
        return super().now() - self._behind


class LabRunner(Service):
    """The lab of this machine, or of HSMCTL_LAB_HOME."""

    def up(self, options: LabOptions, *, empty: bool = False) -> Iterator[str]:
        """Start the lab and create an ACTIVE cluster with `options.hsms` HSMs; yields a line for each step.

        An empty lab has subnets and a client host, but no cluster. A lab that has only clusters of other names is
        started, and they stay as they are.

        Raises:
            Conflict: a lab with other options exists, its cluster is in a final state, or a fault keeps an HSM from
                becoming ACTIVE.
            Unreachable: the process of an HSM is not running.
        """
        status = self._program.start(options)
        yield f"AWS endpoint of the lab: {status.endpoint_url}"
        for node in status.nodes:
            if node.quarantined:
                yield f"{node.hsm_id} has {counted(node.quarantined, 'unfinished object')} in quarantine"
        if empty:
            return
        connection = self.connection.lab_connection()
        if status.seconds_behind:
            connection.clock = _ClockBehind(timedelta(seconds=status.seconds_behind))
        if self._cluster(connection) is None and connection.account.clusters():
            self._check_nodes(_ENDED)
            return
        while (cluster := self._cluster(connection)) is None or not self._complete(cluster, options):
            yield from self._next(connection, cluster, status, options)
        if len(cluster.hsms) == 1:
            yield from self._seed(cluster, options.seed_keys)
        self._check_nodes(_NOT_UP)
        self._program.equip(cluster.cluster_id)

    def harden(self) -> None:
        """Give the lab's cluster admins with MFA, quorums of 2 of 3, enforced mutual TLS and trusted wrapping keys.

        Raises:
            Conflict: the lab has only other clusters than its own, or cannot log in as the admin.
        """
        cluster = self._cluster(self.connection.lab_connection())
        if cluster is None:
            why = f"it has no cluster named {_CLUSTER_NAME}"
            raise Conflict("cannot harden the lab", why, Command("lab reset", cluster=None, options={"--yes": True}))
        self._program.harden(cluster.cluster_id)

    def slow_down(self, factor: float) -> None:
        """Give the running lab the delays of a slow account, multiplied by a factor; 0 removes them."""
        self._program.slow_down(factor)

    def status(self) -> LabStatus:
        """The current state of the lab; changes nothing."""
        return self._program.status()

    def down(self) -> None:
        """Stop every process of the lab and keep its state."""
        self._program.stop()

    def reset(self) -> None:
        """Stop the lab and delete its folder."""
        self._program.reset()

    def logs(self) -> Iterator[str]:
        """The lab's log, line by line."""
        return self._program.logs()

    def clone_for(self, name: str, folder: str | None, user: CloneUser | None = None) -> LabClone:
        """A copy of the lab's keys for another program.

        Raises:
            Conflict: the lab is not running, or the folder is not empty.
        """
        return self._program.clone_for(name, folder, user)

    def scenarios(self) -> Scenarios:
        """The service that runs scenarios on this lab.

        Raises:
            Conflict: the lab does not exist.
        """
        return self.connection.lab_connection().use(Scenarios)

    @property
    def _program(self) -> LabProgram:
        return self.use(LabProgram)

    def _cluster(self, connection: Connection) -> Cluster | None:
        return next((cluster for cluster in connection.account.clusters() if cluster.name == _CLUSTER_NAME), None)

    def _complete(self, cluster: Cluster, options: LabOptions) -> bool:
        return cluster.state is ClusterState.ACTIVE and len(cluster.active_hsms) >= options.hsms

    def _next(
        self, connection: Connection, cluster: Cluster | None, status: LabStatus, options: LabOptions
    ) -> Iterator[str]:
        """Do the missing steps, or wait for a state that has any."""
        if cluster and cluster.state in (ClusterState.DEGRADED, ClusterState.DELETE_IN_PROGRESS):
            raise Conflict(f"{cluster.cluster_id} is {cluster.state}", cluster.message, "hsmctl lab reset --yes")
        if cluster:
            self._check_faults(cluster)
        if cluster and cluster.state.migrating:
            self._pause(cluster)
        elif (plan := _plan(connection, cluster, status, options)).steps:
            yield from self._apply(connection, plan, options)
        elif cluster:
            self._pause(cluster)

    def _pause(self, cluster: Cluster) -> None:
        """Wait a moment, then check that no ended process and no fault makes further waiting useless."""
        self.clock.sleep(0.1)
        self._check_nodes(_ENDED)
        self._check_faults(cluster)

    def _check_nodes(self, states: Collection[str]) -> None:
        """Check that no HSM process is in one of these states, whatever state AWS's interface shows.

        Raises:
            Unreachable: at least one is.
        """
        broken = [node for node in self._program.status().nodes if node.state in states]
        if broken:
            why = ", ".join(f"{node.hsm_id} is {' '.join((node.state, *node.faults))}" for node in broken)
            faulty = any(node.faults for node in broken)
            hint = "hsmctl lab fault list" if faulty else "hsmctl lab logs"
            raise Unreachable("not every HSM of the lab is running", why, hint)

    def _check_faults(self, cluster: Cluster) -> None:
        """Check that no HSM is kept from becoming ACTIVE; faults that clear automatically are ignored.

        Raises:
            Conflict: a fault does, or AWS could not create the HSM.
        """
        for hsm in cluster.hsms:
            if hsm.creation_failed:
                command = f"hsmctl --lab hsm remove {hsm.hsm_id}"
                raise Conflict(f"{hsm.hsm_id} did not become ACTIVE", hsm.message.rstrip("."), command)
        lasting = [fault for fault in self._program.faults() if fault.heals is None]
        for hsm in cluster.hsms:
            for fault in lasting:
                if fault.name == _KEPT_BY.get(hsm.state) and fault.hsm in (None, hsm.hsm_id):
                    raise Conflict(
                        f"{hsm.hsm_id} did not become ACTIVE",
                        f"the fault {fault.name} keeps it {hsm.state}",
                        f"hsmctl lab fault clear {fault.fault_id}",
                    )

    def _seed(self, cluster: Cluster, count: int) -> Iterator[str]:
        """Create the missing seed keys."""
        if count and (made := self._program.seed(cluster.hsms[0].hsm_id, count)):
            yield f"created {made} sample keys"

    def _apply(self, connection: Connection, plan: Plan, options: LabOptions) -> Iterator[str]:
        # Each round makes a new plan from the current state, so interrupted operations are not resumed.
        for operation in connection.operations.open_on(plan):
            connection.operations.abandon(operation.operation_id, "lab up continues with a new plan")
        said = ""
        patience = _PATIENCE
        usual = connection.use(UpSteps).playbook()
        playbook = replace(usual, runners={**usual.runners, ClusterAction.ACTIVATE: Runner(self._activate)})
        for event in connection.operations.apply(plan, playbook):
            if isinstance(event, StepStarted) and _adds_second_hsm(event.step) and (alone := self._cluster(connection)):
                yield from self._seed(alone, options.seed_keys)
            if isinstance(event, StepProgress) and event.elapsed > patience:
                self._check_nodes(_ENDED)
                if cluster := self._cluster(connection):
                    self._check_faults(cluster)
                patience = event.elapsed + _PATIENCE
            for words in _words(event):
                told = words.lstrip(" 0123456789")
                if told != said:
                    yield words
                said = told

    def _activate(self, _: Step, found: StepResults) -> Wait[StepResults]:
        yield "activating"
        self._program.activate(found["cluster_id"])
        return {}


def _plan(connection: Connection, cluster: Cluster | None, status: LabStatus, options: LabOptions) -> Plan:
    """The plan of `cluster up` without its checks and its steps on the client host."""
    subnets = dict(sorted((status.subnets or {}).items())[: options.zones])
    admin = f"file:{connection.settings.lab_home / 'secrets' / FIRST_ADMIN}"
    target = UpTarget(
        hsms=options.hsms,
        new=NewCluster(
            subnets=tuple(subnets.values()), hsm_type=options.hsm_type, mode=options.mode, tags={"Name": _CLUSTER_NAME}
        ),
        authority={"ca": "context"},
        authority_words="the lab's CA",
        admin=PlannedUser(name=FIRST_ADMIN, role=Role.ADMIN, sink=admin),
        client=ClientInputs(host=""),
        peers=_client_prefixes(connection, status) if options.closed_groups else (),
    )
    every = up_steps(cluster or planned_cluster(connection.account.region, subnets), target)
    steps = tuple(step for step in every if step.action not in _LEFT_OUT)
    return connection.plan("cluster", f"bring up lab with {counted(options.hsms, 'HSM')}", cluster, steps)


def _client_prefixes(connection: Connection, status: LabStatus) -> tuple[str, ...]:
    groups = connection.use(AwsClusterGroups)
    region = connection.account.region
    return tuple(prefix for host in status.client_hosts for prefix in groups.prefixes(host.source, region))


def _adds_second_hsm(step: Step) -> bool:
    """The seed keys are made before it, so that every other HSM starts with them."""
    return step.action == ClusterAction.CREATE_HSM and HsmCreation.of(step.inputs).name == "hsm_1"


def _words(event: Event) -> Iterator[str]:
    """The progress line of an event; waiting is reported only after `_PATIENCE`."""
    match event:
        case OperationStarted(_, plan):
            yield plan.title
        case StepStarted(number, step):
            yield f"  {number} {step.says}"
        case StepProgress(_, text, elapsed) if elapsed > _PATIENCE:
            yield f"    {text}"
        case StepProgress() | StepDone() | OperationFinished():
            return
        case _:
            assert_never(event)
