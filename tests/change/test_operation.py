"""Tests that another process resumes an interrupted operation without repeating or losing a step."""

import os
from collections.abc import Generator, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from support import world
from support.changes.stand_in_steps import stand_in

from hsmctl.base.errors import Conflict, Denied, DeviceError, HsmctlError, Unreachable, UsageError
from hsmctl.base.evidence import Grade
from hsmctl.change.operations import Operations, Playbook
from hsmctl.change.rules.operation import OperationState, StepResults, StepState
from hsmctl.change.rules.plan import Effect, Plan, Precondition, Step, plan_from_record
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.state.io.journal_file import FileJournal
from hsmctl.state.io.lock_files import FileLocks

ACTIONS = (ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM, ClusterAction.INITIALIZE)


class Killed(BaseException):
    """Ends the process."""


class OneLock:
    """Implements Locks for one process."""

    held: set[str]

    def __init__(self) -> None:
        self.held = set()

    @contextmanager
    def hold(self, name: str, account: str = "") -> Iterator[None]:
        if name in self.held:
            raise Conflict(f"{name} is being changed")
        self.held.add(name)
        try:
            yield
        finally:
            self.held.discard(name)

    def confirm(self, name: str) -> None:
        """It cannot be lost."""

    def holder_elsewhere(self, name: str) -> str:
        return ""

    def holder(self, name: str, account: str = "") -> int | None:
        return 4711 if name in self.held else None


@dataclass
class Estate:
    """An operation of three steps, the point where its process dies, and the calls that were made."""

    path: Path
    dies_before: str | None = None
    dies_after: str | None = None
    """The process dies after this step happened and before the journal records it."""
    error: HsmctlError | None = None
    true: dict[str, bool] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)
    looks: list[str] = field(default_factory=list)
    locks: OneLock = field(default_factory=OneLock)

    def operations(self, name: str = "OP1") -> Operations:
        clock = world.FakeClock()
        return Operations(
            clock=clock,
            journal=FileJournal(self.path, clock),
            locks=self.locks,
            account=world.hsmctl().account,
            new_id=lambda: name,
            guard=lambda: None,
        )

    @property
    def playbook(self) -> Playbook:
        looking = stand_in(self.run, look=self.look, before=lambda step, _: {"before": step.says})
        actions = {
            ClusterAction.CREATE_HSM: looking,
            ClusterAction.WAIT_HSM: stand_in(self.run),
            ClusterAction.INITIALIZE: looking,
        }
        return Playbook(actions=actions, readers={"truth": self.read})

    def run(self, step: Step, found: StepResults) -> Generator[str, None, StepResults]:
        if step.action == self.dies_before:
            raise Killed
        yield "calling"
        if self.error:
            raise self.error
        self.calls.append(step.action)
        if step.action == self.dies_after:
            raise Killed
        return {f"{step.action}-made": f"after {len(found)}"}

    def look(self, step: Step, found: StepResults) -> StepResults | None:
        assert found["before"] == step.says
        self.looks.append(step.action)
        return {f"{step.action}-made": "seen"} if step.action in self.calls else None

    def read(self, precondition: Precondition, _: StepResults) -> Precondition:
        holds = self.true.get(precondition.inputs["name"], True)
        return replace(precondition, holds=holds, why="" if holds else "it changed")


def plan(*preconditions: Precondition, own: tuple[Precondition, ...] = ()) -> Plan:
    effects = (Effect.CHANGE, Effect.WAIT, Effect.DESTROY)
    steps = tuple(
        Step(action=action, says=f"do {action}", effect=effect, preconditions=own if effect is Effect.DESTROY else ())
        for action, effect in zip(ACTIONS, effects, strict=True)
    )
    return Plan(
        title="a change",
        region=world.REGION,
        account=world.ACCOUNT,
        made_at=world.NOW,
        cluster_id=world.CLUSTER,
        steps=steps,
        preconditions=preconditions,
    )


def truth(name: str) -> Precondition:
    return Precondition(
        what=f"{name} is true", holds=True, grade=Grade.PROVED, key="truth", inputs={"name": name}, fix="make it so"
    )


@pytest.fixture
def estate(tmp_path: Path) -> Estate:
    return Estate(tmp_path / "journal.jsonl")


def test_a_plan_is_read_back_from_the_journal_unchanged(estate: Estate) -> None:
    made = replace(plan(truth("a"), own=(truth("b"),)), warnings=("mind",), cost="+1.60 USD/h", subject="x")
    list(estate.operations().apply(made, estate.playbook))
    (started, *_) = estate.operations().journal.records()
    assert plan_from_record(started["plan"]) == made  # type: ignore[arg-type]
    assert estate.operations().find("OP1").plan == made


@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("late", [False, True])
def test_after_a_crash_at_any_step_every_step_happens_once(estate: Estate, action: str, *, late: bool) -> None:
    estate.dies_before, estate.dies_after = (None, action) if late else (action, None)
    with pytest.raises(Killed):
        list(estate.operations().apply(plan(), estate.playbook))
    estate.dies_before = estate.dies_after = None

    operation = estate.operations().find("OP1")
    assert operation.state is OperationState.OPEN
    assert operation.left[0].state is StepState.UNCERTAIN
    list(estate.operations().resume("OP1", estate.playbook, confirmed=True))

    changes = [each for each in estate.calls if each != ClusterAction.WAIT_HSM]
    assert changes == [ClusterAction.CREATE_HSM, ClusterAction.INITIALIZE]
    assert estate.operations().find("OP1").state is OperationState.FINISHED
    assert set(estate.operations().find("OP1").found) == {"cluster_id", *(f"{each}-made" for each in ACTIONS)}


def test_a_step_without_an_answer_is_looked_for_and_a_refused_one_is_not(estate: Estate) -> None:
    estate.error = Unreachable("no answer")
    with pytest.raises(Unreachable):
        list(estate.operations().apply(plan(), estate.playbook))
    assert estate.operations().find("OP1").left[0].state is StepState.UNCERTAIN
    estate.error = None
    list(estate.operations().resume("OP1", estate.playbook, confirmed=True))
    assert estate.looks == [ClusterAction.CREATE_HSM]

    estate.error = Conflict("no such zone")
    with pytest.raises(Conflict, match="no such zone"):
        list(estate.operations("OP2").apply(plan(), estate.playbook))
    assert estate.operations().find("OP2").state is OperationState.REFUSED
    assert estate.operations().find("OP2").error == "no such zone"


def test_a_step_that_may_have_happened_is_not_repeated(estate: Estate) -> None:
    estate.dies_after = ClusterAction.CREATE_HSM
    with pytest.raises(Killed):
        list(estate.operations().apply(plan(), estate.playbook))
    blind = Playbook(actions=dict.fromkeys(ACTIONS, stand_in(estate.run)))
    with pytest.raises(Conflict, match="may or may not have run"):
        list(estate.operations().resume("OP1", blind, confirmed=True))
    assert estate.calls == [ClusterAction.CREATE_HSM]


def test_resuming_a_destructive_step_needs_a_new_confirmation(estate: Estate) -> None:
    estate.dies_before = ClusterAction.INITIALIZE
    with pytest.raises(Killed):
        list(estate.operations().apply(plan(), estate.playbook))
    estate.dies_before = None
    with pytest.raises(UsageError) as refused:
        list(estate.operations().resume("OP1", estate.playbook, confirmed=False))
    assert refused.value.hint == f"--confirm {world.CLUSTER[-6:]}"
    assert ClusterAction.INITIALIZE not in estate.calls


def test_an_open_operation_blocks_new_plans_until_it_is_abandoned(estate: Estate) -> None:
    estate.dies_after = ClusterAction.CREATE_HSM
    with pytest.raises(Killed):
        list(estate.operations().apply(plan(), estate.playbook))
    estate.dies_after = None
    with pytest.raises(Conflict, match="open operation") as refused:
        list(estate.operations("OP2").apply(plan(), estate.playbook))
    assert "operation resume OP1" in refused.value.hint
    assert "operation abandon OP1 --reason TEXT" in refused.value.hint
    with_preconditions = estate.operations().with_preconditions(plan(), estate.playbook).preconditions[0]
    assert (with_preconditions.met, with_preconditions.waiver, with_preconditions.why) == (
        False,
        "",
        f"OP1: {plan().title}",
    )
    list(estate.operations("OP3").apply(replace(plan(), cluster_id="cluster-zzzzzzzzzzz"), estate.playbook))
    assert estate.operations().abandon("OP1", "done by hand").reason == "done by hand"
    list(estate.operations("OP4").apply(plan(), estate.playbook))
    with pytest.raises(Conflict, match="abandoned"):
        list(estate.operations().resume("OP1", estate.playbook, confirmed=True))


def test_a_running_operation_can_be_neither_resumed_nor_abandoned(estate: Estate) -> None:
    running = estate.operations().apply(plan(), estate.playbook)
    next(running)
    operations = estate.operations()
    assert operations.holder(operations.find("OP1")) == 4711
    assert "running in process 4711" in operations.with_preconditions(plan(), estate.playbook).preconditions[0].why
    with pytest.raises(Conflict, match="being changed"):
        operations.abandon("OP1", "in a hurry")
    with pytest.raises(Conflict, match="being changed"):
        list(operations.resume("OP1", estate.playbook, confirmed=True))


def test_a_plans_preconditions_are_checked_before_every_change(estate: Estate) -> None:
    events = estate.operations().apply(plan(truth("a")), estate.playbook)
    while estate.calls != [ClusterAction.CREATE_HSM]:
        next(events)
    estate.true["a"] = False
    with pytest.raises(Conflict, match="requirement not met: a is true: it changed") as refused:
        list(events)
    assert refused.value.hint == "make it so"
    assert estate.calls == [ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM]
    assert estate.operations().find("OP1").state is OperationState.OPEN


def test_an_override_of_a_repeated_check_is_given_to_the_resume(estate: Estate) -> None:
    estate.true["b"] = False
    check = replace(truth("b"), waiver="--allow-outage")
    with pytest.raises(Conflict) as refused:
        list(estate.operations().apply(plan(own=(check,)), estate.playbook))
    assert "hsmctl operation resume OP1 --allow-outage REASON" in refused.value.hint


def test_an_operation_that_changed_nothing_need_not_be_abandoned(estate: Estate) -> None:
    estate.true["a"] = False
    with pytest.raises(Conflict) as refused:
        list(estate.operations().apply(plan(replace(truth("a"), waiver="--allow-it")), estate.playbook))
    assert refused.value.hint == "make it so"


def test_a_steps_preconditions_are_checked_before_that_step_only(estate: Estate) -> None:
    estate.true["b"] = False
    with pytest.raises(Conflict, match="b is true"):
        list(estate.operations().apply(plan(own=(truth("b"),)), estate.playbook))
    assert estate.calls == [ClusterAction.CREATE_HSM, ClusterAction.WAIT_HSM]


def test_an_unmet_precondition_refuses_the_plan_unless_waived(estate: Estate) -> None:
    against = replace(truth("a"), holds=False, why="it is not", key="")
    with pytest.raises(Conflict, match="it is not"):
        list(estate.operations().apply(plan(against), estate.playbook))
    assert estate.operations().all() == ()
    list(estate.operations().apply(plan(replace(against, waived="told to")), estate.playbook))
    assert estate.operations().find("OP1").plan.preconditions[0].waived == "told to"


def test_an_operation_that_failed_before_any_change_is_closed(estate: Estate) -> None:
    estate.true["a"] = False
    with pytest.raises(Conflict):
        list(estate.operations().apply(plan(truth("a")), estate.playbook))
    assert estate.operations().find("OP1").state is OperationState.REFUSED


def test_a_unique_start_or_end_of_an_id_is_enough(estate: Estate) -> None:
    for name in ("01AAA1", "01AAB2"):
        list(estate.operations(name).apply(plan(), estate.playbook))
    assert estate.operations().find("B2").operation_id == "01AAB2"
    with pytest.raises(Conflict, match="2 operations"):
        estate.operations().find("01")
    with pytest.raises(Conflict, match="no operation 77"):
        estate.operations().find("77")


def test_an_unknown_step_is_listed_and_cannot_be_resumed(estate: Estate) -> None:
    newer = replace(plan(), steps=(Step(action="melt-hsm", says="melt"),))
    with pytest.raises(Conflict, match="does not know"):
        list(estate.operations().apply(newer, estate.playbook))
    assert estate.operations().find("OP1").steps[0].step.action == "melt-hsm"


def test_a_plan_without_an_account_needs_no_aws_credentials(estate: Estate) -> None:
    aws_is_away = replace(
        estate.operations(),
        account=world.connected(aws=world.FakeAws(world.FakePlane(), error=Denied("no credentials"))).account,
    )
    list(aws_is_away.apply(replace(plan(), account="", cluster_id=None, subject="token:dr"), estate.playbook))
    assert estate.operations().find("OP1").target == "token:dr"


@pytest.mark.parametrize("refused_by", ["the step", "the lock"])
def test_a_refused_retry_leaves_an_uncertain_step_uncertain(estate: Estate, refused_by: str) -> None:
    class LostLock(OneLock):
        def confirm(self, name: str) -> None:
            raise Denied("the lock was taken")

    estate.error = Unreachable("no answer")
    with pytest.raises(Unreachable):
        list(estate.operations().apply(plan(), estate.playbook))
    estate.error = Denied("the login was refused")
    if refused_by == "the lock":
        estate.locks = LostLock()
    with pytest.raises(Denied):
        list(estate.operations().resume("OP1", estate.playbook, confirmed=True))
    operation = estate.operations().find("OP1")
    assert (operation.state, operation.left[0].state) == (OperationState.OPEN, StepState.UNCERTAIN)


@pytest.mark.parametrize(("ckr", "is_uncertain"), [("CKR_DEVICE_ERROR", True), ("CKR_TEMPLATE_INCONSISTENT", False)])
def test_a_step_is_uncertain_if_the_library_lost_its_connection(estate, ckr, is_uncertain):
    estate.error = DeviceError("orders refused", ckr=ckr)
    with pytest.raises(DeviceError):
        list(estate.operations().apply(plan(), estate.playbook))
    assert (estate.operations().find("OP1").left[0].state is StepState.UNCERTAIN) == is_uncertain


CREATION_LOCK = f"create-{world.REGION}"
OTHER_ACCOUNT = "999999999999"


def start_creation(estate: Estate, locks: FileLocks) -> AbstractContextManager[object]:
    """Start an operation that creates a cluster; it holds its lock until the result is closed."""
    events = replace(estate.operations(), locks=locks).apply(replace(plan(), cluster_id=None), estate.playbook)
    next(events)
    return closing(events)


def test_two_accounts_create_clusters_in_one_region_at_once(estate: Estate, tmp_path: Path) -> None:
    locks = FileLocks(tmp_path)
    with start_creation(estate, locks), locks.hold(CREATION_LOCK, OTHER_ACCOUNT):
        assert locks.holder(CREATION_LOCK, OTHER_ACCOUNT) == os.getpid()


@pytest.mark.parametrize("account", [world.ACCOUNT, ""], ids=["same account", "earlier release"])
def test_a_creation_and_another_in_its_account_exclude_each_other(estate: Estate, tmp_path: Path, account: str) -> None:
    locks = FileLocks(tmp_path)
    with locks.hold(CREATION_LOCK, account), pytest.raises(Conflict, match="is being changed"):
        start_creation(estate, locks)
    with start_creation(estate, locks), pytest.raises(Conflict), locks.hold(CREATION_LOCK, account):
        pass


@pytest.mark.parametrize("target", [{"cluster_id": world.CLUSTER}, {"cluster_id": None, "subject": "token-a"}])
def test_what_exists_is_locked_for_all_accounts(estate: Estate, tmp_path: Path, target: dict) -> None:
    locks = FileLocks(tmp_path)
    change = replace(plan(), **target)
    events = replace(estate.operations(), locks=locks).apply(change, estate.playbook)
    with closing(events):
        next(events)
        with pytest.raises(Conflict, match="is being changed"), locks.hold(change.target, OTHER_ACCOUNT):
            pass


@pytest.mark.parametrize(("hint", "beginning"), [("", "to close"), ("wait", "wait; to close")])
def test_a_refused_resume_advises_closing_after_the_hint_if_there_is_one(
    estate: Estate, hint: str, beginning: str
) -> None:
    def refuse(*_: object) -> list[Precondition]:
        raise Conflict("no such zone", hint=hint)

    estate.dies_before = ClusterAction.CREATE_HSM
    with pytest.raises(Killed):
        list(estate.operations().apply(plan(), estate.playbook))
    playbook = Playbook(actions=dict.fromkeys(ACTIONS, stand_in(estate.run, look=estate.look, checks=refuse)))
    (check,) = estate.operations().review(estate.operations().find("OP1"), playbook).unmet
    assert check.fix.startswith(f"{beginning} the operation: hsmctl operation abandon")
