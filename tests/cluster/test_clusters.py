"""Tests planning and running changes of clusters, and that a plan stops if the cluster has changed."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from itertools import count
from pathlib import Path

import pytest
from support import world

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.errors import Conflict, Denied
from hsmctl.change.rules.event import Event, OperationFinished, OperationStarted, StepDone, StepStarted
from hsmctl.change.rules.plan import Plan
from hsmctl.cluster.clusters import Clusters
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.io.cluster_edits import AwsClusterEdits
from hsmctl.cluster.playbook import ClusterSteps
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.cluster.rules.cluster_steps import NewCluster


class OpenLocks:
    """Implements Locks; all are free, and their names are recorded."""

    def __init__(self) -> None:
        self.held: list[str] = []

    @contextmanager
    def hold(self, name: str, account: str = "") -> Iterator[None]:
        self.held.append(name)
        yield

    def confirm(self, name: str) -> None:
        assert name in self.held

    def holder(self, name: str, account: str = "") -> int | None:
        return None


class Region:
    """A region in memory, and hsmctl connected to it."""

    def __init__(self, *clusters: Cluster) -> None:
        self.clock, self.journal, self.locks = world.FakeClock(), world.MemoryJournal(), OpenLocks()
        self.plane = world.FakePlane(*clusters)
        self.refusal: Denied | None = None
        self.aws = world.FakeAws(self.plane)
        ids = (f"OP{number}" for number in count(1))
        connection = world.connected(
            {}, world.aws_context(), clock=self.clock, journal=self.journal, locks=self.locks, aws=self.aws
        )
        connection.outside[AwsClusterEdits] = world.FakeEdits(self.plane)
        connection.operations = replace(connection.operations, new_id=lambda: next(ids), guard=self.guard)
        self.connection, self.account = connection, connection.account

    def plan_create(self, *subnets: str, **tags: str) -> Plan:
        wanted = NewCluster(subnets=subnets, hsm_type="hsm2m.medium", mode="FIPS", tags=tags)
        return self.connection.use(Clusters).plan_create_unchecked(wanted)

    def plan_add(self, number: int) -> Plan:
        return self.connection.use(Hsms).plan_add(self.account.cluster_or_only(None), world.ZONES[:number], {})

    def apply(self, plan: Plan) -> Iterator[Event]:
        return self.connection.operations.apply(
            plan, self.connection.use(ClusterSteps).playbook(), unattended_since=plan.made_at
        )

    def guard(self) -> str | None:
        if self.refusal:
            raise self.refusal
        return None


def done(events: Iterator[Event]) -> list[str]:
    """Run a plan; returns the finished actions in order."""
    seen = list(events)
    assert isinstance(seen[0], OperationStarted)
    assert isinstance(seen[-1], OperationFinished)
    started = {event.number: event.step.action for event in seen if isinstance(event, StepStarted)}
    return [started[event.number] for event in seen if isinstance(event, StepDone)]


def test_a_cluster_is_created_and_waited_for() -> None:
    region = Region()
    plan = region.plan_create("subnet-1", "subnet-2", a="b")

    assert done(region.apply(plan)) == [ClusterAction.CREATE_CLUSTER, ClusterAction.WAIT_CLUSTER]
    (made,) = region.plane.held.values()
    assert made.state is ClusterState.UNINITIALIZED
    assert made.tags == {"a": "b"}
    assert "cloudhsm:CreateCluster" in plan.permissions


def test_hsms_are_created_one_after_the_other(tmp_path: Path) -> None:
    connection = world.World().hsmctl(folder=tmp_path)
    cluster, hsms = connection.account.cluster_or_only(None), connection.use(Hsms)
    one_by_one = hsms.plan_add(cluster, world.ZONES[:2], {})

    assert [step.action for step in one_by_one.steps] == [ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM] * 2
    done(connection.operations.apply(one_by_one, connection.use(ClusterSteps).playbook()))
    assert len(connection.account.cluster_or_only(None).active_hsms) == 5


def test_before_activation_only_one_hsm_can_be_added() -> None:
    region = Region(replace(world.three_hsms(), state=ClusterState.UNINITIALIZED, hsms=()))
    assert region.plan_add(1).steps
    with pytest.raises(Conflict, match="exactly one"):
        region.plan_add(2)


def test_every_step_is_journaled_before_and_after_and_the_cluster_is_locked() -> None:
    region = Region(world.three_hsms())
    plan = region.plan_add(1)
    events = region.apply(plan)

    next(event for event in events if isinstance(event, StepStarted))
    assert [record["kind"] for record in region.journal.records()] == ["operation-started", "step-started"]
    assert region.journal.written[0]["caller"] == "arn:aws:iam::111122223333:user/ops"
    list(events)
    assert [record["kind"] for record in region.journal.records()][2:] == [
        "step-done",
        "step-started",
        "step-done",
        "operation-finished",
    ]
    assert region.locks.held == [world.CLUSTER]


def test_a_step_is_refused_if_the_clusters_state_has_changed() -> None:
    region = Region(world.three_hsms())
    plan = region.plan_add(1)
    region.plane.held[world.CLUSTER] = replace(world.three_hsms(), state=ClusterState.MODIFY_IN_PROGRESS)

    with pytest.raises(Conflict, match="modify_in_progress"):
        list(region.apply(plan))
    assert len(region.plane.held[world.CLUSTER].hsms) == 3


def test_a_plan_that_is_too_old_is_refused() -> None:
    region = Region(world.three_hsms())
    plan = region.plan_add(1)
    region.clock.sleep(timedelta(minutes=16).total_seconds())

    with pytest.raises(Conflict, match="older"):
        list(region.apply(plan))


def test_a_plan_of_another_account_is_refused() -> None:
    region = Region(world.three_hsms())
    plan = replace(region.plan_add(1), account="999999999999")

    with pytest.raises(Denied, match="999999999999"):
        list(region.apply(plan))


def test_a_read_only_context_is_checked_first() -> None:
    region = Region(world.three_hsms())
    plan = region.plan_add(1)
    region.refusal = Denied("context prod", "it is read-only")

    with pytest.raises(Denied, match="read-only"):
        list(region.apply(plan))
    assert list(region.journal.records()) == []


def test_an_hsm_that_disappears_while_waiting_is_a_conflict() -> None:
    region = Region(world.three_hsms())
    plan = region.plan_add(1)
    events = region.apply(plan)

    for event in events:
        if isinstance(event, StepDone):
            break
    region.plane.held[world.CLUSTER] = world.three_hsms()
    with pytest.raises(Conflict, match="no longer exists"):
        list(events)


@pytest.mark.parametrize("state", [ClusterState.DEGRADED, ClusterState.DELETE_IN_PROGRESS])
def test_waiting_stops_if_the_cluster_failed(state: ClusterState) -> None:
    region = Region()
    plan = region.plan_create("subnet-1")
    events = region.apply(plan)
    next(event for event in events if isinstance(event, StepDone))
    (cluster_id,) = region.plane.held
    region.plane.held[cluster_id] = replace(region.plane.held[cluster_id], state=state, message="no capacity")

    with pytest.raises(Conflict, match="no capacity"):
        list(events)


def test_the_cluster_can_be_left_out_only_if_there_is_one() -> None:
    other = replace(world.three_hsms(), cluster_id="cluster-zzzzzzzzzzz")
    assert Region(world.three_hsms()).account.cluster_or_only(None).cluster_id == world.CLUSTER
    with pytest.raises(Conflict, match="2 clusters in"):
        Region(world.three_hsms(), other).account.cluster_or_only(None)
    with pytest.raises(Conflict, match="not found"):
        Region().account.cluster("cluster-zzzzzzzzzzz")


def test_a_context_with_clusters_lists_only_those() -> None:
    other = replace(world.three_hsms(), cluster_id="cluster-zzzzzzzzzzz")
    outside = world.World(plane=world.FakePlane(world.three_hsms(), other))
    account = outside.hsmctl(replace(world.lab_context(), clusters=(other.cluster_id,))).account
    assert [cluster.cluster_id for cluster in account.clusters()] == [other.cluster_id]
    assert account.cluster_or_only(None).cluster_id == other.cluster_id


def test_deleted_clusters_are_not_listed() -> None:
    gone = replace(world.three_hsms(), state=ClusterState.DELETED)
    assert Region(gone).account.clusters() == ()
