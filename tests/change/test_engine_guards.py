"""Each condition under which an operation starts, goes on or is resumed, alone and at its limit."""

from contextlib import suppress
from dataclasses import replace

import pytest
from support.changes.meanwhile import connect, interrupt
from support.changes.scenes import END
from support.changes.stand_in_steps import altered, stand_in
from support.world import ACCOUNT, CLUSTER, NOW, REGION, World

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import ClusterState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Conflict, Denied, Partial, Unreachable, UsageError
from hsmctl.change.operations import Playbook, lock_account
from hsmctl.change.rules.impact import Impact
from hsmctl.change.rules.plan import CONFIRMATION_LIFE, Effect, Plan, Precondition, Step

pytest_plugins = ["support.changes.fixtures"]
WAIT = Step(action="wait", says="wait", effect=Effect.WAIT)
WAIT_FOR_AWS = replace(WAIT, action="wait-copy")
CHANGE = Step(action="change", says="change")
DESTROY = Step(action="destroy", says="destroy", effect=Effect.DESTROY)


class Engine:
    """Runs plans whose steps only note that they ran."""

    def __init__(self, folder):
        self.world = World()
        self.operations = self.world.hsmctl(folder=folder).operations
        self.errors = {}
        self.pause = 0
        """Seconds between the checks of a step and its change."""
        self.done = []
        kind = stand_in(self._run, is_repeatable=True, fresh_checks=True)
        self.playbook = Playbook(actions=dict.fromkeys(("wait", "wait-copy", "change", "destroy"), kind))

    def _run(self, step, _):
        self.world.clock.sleep(self.pause)
        yield "calling"
        if step.action in self.errors:
            raise self.errors.pop(step.action)
        self.done.append(step.action)
        return {}

    def apply(self, *steps, **changes):
        plan = Plan(title="a change", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=steps)
        list(self.operations.apply(replace(plan, **changes), self.playbook))

    def interrupt(self, *steps, **changes):
        self.errors[steps[0].action] = Unreachable("AWS", "no answer")
        with pytest.raises(Unreachable):
            self.apply(*steps, **changes)

    def resume_unconfirmed(self):
        (operation,) = self.operations.all()
        list(self.operations.resume(operation.operation_id, self.playbook, confirmed=False))


@pytest.fixture
def engine(tmp_path):
    return Engine(tmp_path)


def test_a_plan_runs_until_its_confirmation_expires(engine):
    engine.world.clock.sleep(CONFIRMATION_LIFE.total_seconds())
    engine.apply(CHANGE)
    engine.world.clock.sleep(1)
    with pytest.raises(Conflict, match="the plan is older"):
        engine.apply(DESTROY)
    assert engine.done == ["change"]


def test_a_step_is_not_sent_once_its_checks_are_older_than_five_minutes(engine):
    engine.pause = 300
    engine.apply(CHANGE)
    engine.pause = 301
    with pytest.raises(Unreachable, match="out of date"):
        engine.apply(DESTROY, made_at=engine.world.clock.now())
    assert engine.done == ["change"]


def apply_with_checks(engine, **seconds_by_check):
    """Apply a step whose checks take so long; return the checks in the order in which they ran."""
    ran = []

    def read(precondition, _):
        ran.append(precondition.key)
        engine.world.clock.sleep(seconds_by_check[precondition.key])
        return precondition

    engine.playbook = replace(engine.playbook, readers=dict.fromkeys(seconds_by_check, read))
    checks = tuple(Precondition(what=name, holds=True, key=name) for name in seconds_by_check)
    engine.apply(replace(DESTROY, preconditions=checks))
    return ran


def test_the_other_checks_are_repeated_after_one_that_takes_longer_than_they_are_valid(engine):
    assert apply_with_checks(engine, holds=1, keys=900, counts=1) == ["holds", "keys", "counts", "holds", "counts"]
    assert engine.done == ["destroy"]


def test_a_step_is_not_sent_if_two_checks_keep_outdating_each_other(engine):
    with pytest.raises(Unreachable, match="out of date"):
        apply_with_checks(engine, keys=900, counts=900)
    assert engine.done == []


@pytest.mark.parametrize(
    ("impact", "done"), [(Impact.NONE, ["change"]), (Impact.REPLACES, []), (Impact.REMOVES_ACCESS, [])]
)
def test_who_else_is_affected_is_read_although_the_planner_forgot_and_nothing_paused(engine, impact, done):
    in_use = Precondition(what="nobody else uses it", holds=False)
    kind = altered(engine.playbook.actions["change"], impact=impact, checks=lambda *_: [in_use])
    plan = Plan(title="a change", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=(CHANGE,))
    with suppress(Conflict):
        list(engine.operations.apply(plan, Playbook(actions={"change": kind}), unattended_since=NOW))
    assert engine.done == done


@pytest.mark.parametrize(
    ("checked", "unattended_since", "done"), [("change", NOW, ["change"]), ("change", None, []), ("other", NOW, [])]
)
def test_what_the_planner_has_read_is_read_again_only_after_a_pause(engine, checked, unattended_since, done):
    in_use = Precondition(what="nobody else uses it", holds=False)
    kind = altered(engine.playbook.actions["change"], impact=Impact.REPLACES, checks=lambda *_: [in_use])
    plan = Plan(title="a change", region=REGION, account=ACCOUNT, made_at=NOW, cluster_id=CLUSTER, steps=(CHANGE,))
    plan = replace(plan, checked_actions=(checked,))
    with suppress(Conflict):
        list(engine.operations.apply(plan, Playbook(actions={"change": kind}), unattended_since=unattended_since))
    assert engine.done == done


def test_a_step_that_cannot_read_whom_it_affects_does_not_run(engine):
    engine.playbook = Playbook(actions={"change": altered(engine.playbook.actions["change"], impact=Impact.REPLACES)})
    with pytest.raises(TypeError, match="whom it affects"):
        engine.apply(CHANGE)


def test_a_plan_of_another_account_does_not_run(engine):
    with pytest.raises(Denied, match="planned for account 444455556666"):
        engine.apply(DESTROY, account="444455556666")
    assert engine.done == []


def test_a_step_runs_only_in_its_states_of_the_cluster(engine):
    in_active = replace(CHANGE, states=frozenset({ClusterState.ACTIVE}))
    with pytest.raises(Conflict, match="needs state uninitialized"):
        engine.apply(in_active, replace(DESTROY, states=frozenset({ClusterState.UNINITIALIZED})))
    assert engine.done == ["change"]


def test_resuming_needs_a_confirmation_if_a_later_step_cannot_be_undone(engine):
    engine.interrupt(CHANGE, DESTROY, WAIT)
    with pytest.raises(UsageError, match="confirmed again"):
        engine.resume_unconfirmed()
    assert engine.done == []


def test_resuming_needs_no_confirmation_once_that_step_is_done(engine):
    engine.errors["wait"] = Unreachable("AWS", "no answer")
    with pytest.raises(Unreachable):
        engine.apply(DESTROY, WAIT)
    engine.resume_unconfirmed()
    assert engine.done == ["destroy", "wait"]


def test_an_operation_of_another_region_is_not_resumed(engine):
    engine.interrupt(CHANGE, region="us-west-2")
    with pytest.raises(Conflict, match="started in us-west-2"):
        engine.resume_unconfirmed()
    assert engine.done == []


@pytest.mark.parametrize("place", [{"region": ""}, {"region": "us-west-2", "account": ""}])
def test_an_operation_outside_aws_is_resumed_in_any_region(engine, place):
    engine.interrupt(CHANGE, **place)
    engine.resume_unconfirmed()
    assert engine.done == ["change"]


def test_an_operation_that_only_waited_before_a_refusal_is_closed(engine):
    engine.errors["change"] = Denied("IAM refuses")
    with pytest.raises(Denied):
        engine.apply(WAIT, CHANGE)
    engine.apply(DESTROY)
    assert engine.done == ["wait", "destroy"]


@pytest.mark.parametrize("other", [{"cluster_id": "cluster-other"}, {"account": ""}])
def test_an_open_operation_blocks_only_its_own_target_in_its_own_account(engine, other):
    engine.interrupt(CHANGE)
    with pytest.raises(Conflict, match="has an open operation"):
        engine.apply(DESTROY)
    engine.apply(DESTROY, **other)
    assert engine.done == ["destroy"]


@pytest.mark.parametrize(
    ("holds", "waiver", "waived"), [(False, "--allow", "a reason"), (False, "", ""), (True, "--allow", "")]
)
def test_a_reason_waives_only_a_failed_check_that_has_a_waiver(holds, waiver, waived):
    assert Precondition(what="it is safe", holds=holds, waiver=waiver).waived_by("a reason").waived == waived


@pytest.mark.parametrize(
    ("later_steps", "error", "blocks"),
    [
        ((WAIT,), Partial, False),
        ((WAIT,), Conflict, False),
        ((WAIT, WAIT), Denied, False),
        ((WAIT,), KeyboardInterrupt, True),
        ((WAIT, DESTROY), Partial, True),
        ((WAIT_FOR_AWS,), Conflict, False),
        ((WAIT_FOR_AWS, DESTROY), Conflict, True),
        ((WAIT_FOR_AWS,), CloudHsmRefusal, True),
        ((WAIT_FOR_AWS,), Denied, True),
        ((WAIT_FOR_AWS,), Unreachable, True),
    ],
)
def test_a_problem_that_the_last_reading_finds_does_not_block_its_cure(engine, later_steps, error, blocks):
    engine.errors[later_steps[0].action] = error("a problem")
    with pytest.raises((error, Conflict), match="a problem"):
        engine.apply(CHANGE, *later_steps)
    with suppress(Conflict):
        engine.apply(DESTROY)
    assert ("destroy" not in engine.done) == blocks


def test_a_failed_last_check_is_not_running_during_the_cure_and_can_be_repeated(engine):
    engine.errors["wait"] = Conflict("a problem")
    with pytest.raises(Conflict):
        engine.apply(CHANGE, WAIT)
    (operation,) = engine.operations.all()
    with engine.operations.locks.hold(CLUSTER, lock_account(operation.plan)):
        assert engine.operations.running_by(operation) == ""
    engine.resume_unconfirmed()
    assert engine.done == ["change", "wait"]


@pytest.fixture
def operation(scene_world):
    interrupt(scene_world, f"user delete ann {END}")
    return connect(scene_world).operations.all()[-1]


@pytest.mark.extended
@pytest.mark.parametrize(("place", "error"), [({"account": "9" * 12}, Denied), ({"region": "us-west-2"}, Conflict)])
def test_an_operation_is_not_reviewed_in_another_account_or_region(scene_world, operation, place, error):
    connection = connect(scene_world)
    foreign = replace(operation, plan=replace(operation.plan, **place))
    with pytest.raises(error, match=next(iter(place.values()))):
        connection.operations.review(foreign, playbook_of(connection, "user"))


@pytest.mark.extended
def test_an_operation_that_was_resumed_meanwhile_is_not_abandoned(scene_world, operation):
    interrupt(scene_world, f"operation resume {operation.operation_id} {END}", "step-done")
    with pytest.raises(Conflict, match="resumed meanwhile"):
        connect(scene_world).operations.abandon(operation.operation_id, "stale", seen=operation)
