"""Starts, resumes, abandons and finds operations. Every change that hsmctl makes goes through here.

An operation's only record is the journal, so it can be listed and resumed after a crash. Its *target* is what it
changes: a cluster, a host or a token. `OperationRun` runs the steps with the *playbook* that the caller supplies.

Two things keep changes of one target apart. A lock excludes other processes while the steps run. And an *open*
operation, one that was interrupted and neither resumed nor abandoned, blocks new plans, because they would start from a
half-finished change. One of which only a failed check is left blocks nothing, so that the cure can run.
"""

from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from hsmctl.aws.account import Account
from hsmctl.aws.session import Caller
from hsmctl.base.clock import Clock
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, Denied, HsmctlError, NotFound, UsageError
from hsmctl.base.shell_lines import shell_line
from hsmctl.base.text_format import list_numbers
from hsmctl.change.operation_run import OperationRun, record_shortfall, run_without_lock
from hsmctl.change.playbook import Playbook as Playbook
from hsmctl.change.playbook import Reader as Reader
from hsmctl.change.rules.event import ENDED_EARLY, Event, OperationFinished
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.operation import Operation, OperationFailed, OperationState, new_operation, operations
from hsmctl.change.rules.outcome import as_sequel
from hsmctl.change.rules.plan import CONFIRMATION_LIFE, Plan, Precondition
from hsmctl.change.rules.step_secret import PROMPT_SECONDS
from hsmctl.change.safety import OperationChecks, guarded_plan
from hsmctl.change.storage import Journal, Locks, lock_account

_PLAN_FRESH = timedelta(minutes=1)
"""The age from which a plan's checks are repeated although nobody was asked, as after the machine slept."""


def _new_id() -> str:
    """Return a new operation id, which sorts by time."""
    from ulid import ULID

    return str(ULID())


@dataclass(frozen=True, slots=True, kw_only=True)
class Operations:
    """Runs plans as operations, and looks up earlier operations in the journal."""

    clock: Clock
    journal: Journal
    locks: Locks
    account: Account
    new_id: Callable[[], str] = _new_id
    guard: Callable[[], str | None]
    """Raises Denied if the context refuses changes; returns the --break-glass reason, for the journal."""

    def apply(self, plan: Plan, playbook: Playbook, *, unattended_since: datetime | None = None) -> Generator[Event]:
        """Start the plan as an operation and run it; yields events.

        Nothing is recorded until all checks have passed. Open operations are looked for while the lock is held, so that
        no other process can start one in between.

        Raises Conflict if the plan is too old, a precondition is not met, another operation on the same target is open,
        or another process is changing the target.

        Raises Denied if the context refuses changes, or the caller's account is not the plan's.

        Args:
            unattended_since: When the planning began, if nobody was asked since. The planner's checks are then not
                repeated at the start, unless another operation has run meanwhile.
        """
        break_glass = self.guard()
        # A change must not rely on cached responses of AWS.
        self.account.forget_answers()
        self._check_plan_age(plan)
        check_preconditions(plan)
        guards = (check for check in plan.checks if check.key == SafetyCheck.CONNECTED)  # it can be beside a step
        reasons = {check.waiver: check.waived for check in (*guards, *plan.preconditions) if check.waived}
        plan = replace(plan, steps=tuple(playbook.with_reasons(step, reasons) for step in plan.steps))
        began = self.clock.monotonic()
        plan = playbook.starting(plan)
        if self.clock.monotonic() - began > PROMPT_SECONDS:
            unattended_since = None
        caller = self._verify_caller(plan)
        first_results = yield from run_without_lock(plan, playbook, self.clock)
        if first_results:
            unattended_since = None
        with self.locks.hold(plan.target, lock_account(plan)):
            self.check_free(plan)
            has_paused = unattended_since is None or self._is_overtaken(plan, unattended_since)
            operation = new_operation(self.new_id(), plan)
            # Store what each host, token and setting that the steps name refers to now, to compare when resuming.
            plan = replace(plan, meanings=playbook.surroundings.meanings(plan, playbook.uses(operation)))
            self._record(operation, "operation-started", caller=caller.arn, break_glass=break_glass, plan=plan)
            for number, results in first_results.items():
                self._record(operation, "step-done", number=number, found=dict(results))
            operation = playbook.upgrade_steps(operation.with_done(first_results))
            checks = OperationChecks(operation, playbook, has_paused=has_paused, reasons={})
            finished = yield from self._new_run(operation, playbook, checks).events()
        yield from self._finish(plan, playbook, finished)

    def _finish(self, plan: Plan, playbook: Playbook, finished: OperationFinished) -> Iterator[Event]:
        """Yield the last event, or run the sequel of an operation that has ended early."""
        if ENDED_EARLY not in finished.results:
            yield finished
            return
        has_begun = False
        try:
            sequel = playbook.sequel(plan, finished.results)
            if sequel is None:
                yield finished
                return
            sequel = as_sequel(sequel, self.find(finished.operation_id))
            with closing(self.apply(self.with_preconditions(sequel, playbook), playbook)) as events:
                for event in events:
                    has_begun = True
                    yield event
        except HsmctlError as error:
            if not has_begun:
                record_shortfall(self.journal, finished.operation_id, error)
            raise

    def review(self, operation: Operation, playbook: Playbook) -> Plan:
        """Return the plan of an open operation with the results that its checks have now.

        Raises Conflict or Denied if it cannot be resumed with this account, region, files, hosts or tokens.
        """
        if where := self.running_by(operation):  # its lock will refuse a second run
            running = Precondition(what=f"not checked, because it is running {where}", holds=True, unknown=True)
            steps = tuple(replace(step, preconditions=()) for step in operation.plan.steps)
            return replace(operation.plan, steps=steps, preconditions=(running,))
        self.account.forget_answers()
        self._verify_caller(operation.plan)
        self._check_region(operation.plan)
        operation = playbook.prepare_resume(operation)
        return OperationChecks(operation, playbook, has_paused=True, reasons={}).present_plan(operation)

    def resume(
        self,
        operation_id: str,
        playbook: Playbook,
        *,
        confirmed: bool,
        reviewed: Sequence[Precondition] = (),
        reasons: Mapping[str, str] | None = None,
    ) -> Iterator[Event]:
        """Continue an open operation at its first unfinished step; yields events.

        The operation is read again once the lock is held, because another process may have finished it meanwhile.
        `prepare_resume` checks that the names in the remaining steps still mean the same files, hosts and tokens.

        Raises Conflict if it is not open, a precondition is not met, it is unknown whether a step happened, or a step
        would use other files, hosts or tokens than were planned.

        Raises Denied as `apply` does.

        Raises UsageError if an unfinished step cannot be undone and was not confirmed again.

        Args:
            confirmed: Whether the operator has confirmed the operation again.
            reviewed: The checks that the operator was shown. Those that were waived stay so.
            reasons: The operator's reasons by option, also for checks that only the steps can make.
        """
        break_glass = self.guard()
        self.account.forget_answers()
        operation = self.find(operation_id)
        caller = self._verify_caller(operation.plan)
        self._check_region(operation.plan)
        with self.locks.hold(operation.plan.target, lock_account(operation.plan)):
            operation = playbook.prepare_resume(self.find_open(operation_id))
            if operation.destructive and not confirmed:
                hint = shell_line(t"--confirm {operation.confirmation}")
                raise UsageError(operation_id, "an unfinished step is destructive and must be confirmed again", hint)
            playbook.resuming(operation)
            overridden = [check for check in reviewed if check.waived]
            all_reasons = {check.waiver: check.waived for check in overridden} | dict(reasons or {})
            self._record(
                operation,
                "operation-resumed",
                caller=caller.arn,
                break_glass=break_glass,
                overridden=overridden,
                reasons=all_reasons,
            )
            operation = replace(operation, overridden=(*operation.overridden, *overridden))
            operation = _with_reasons(operation, playbook, all_reasons)
            checks = OperationChecks(operation, playbook, has_paused=True, reasons=reasons or {})
            finished = yield from self._new_run(operation, playbook, checks).events()
        yield from self._finish(operation.plan, playbook, finished)

    def abandon(self, operation_id: str, reason: str, *, seen: Operation | None = None) -> Operation:
        """Close an open operation without undoing anything.

        Raises:
            Conflict: it is not open, a process is running it, or it has gone on since it was `seen`.
            Denied: the context refuses changes.
        """
        self.guard()
        plan = self.find(operation_id).plan
        with self.locks.hold(plan.target, lock_account(plan)):
            operation = self.find_open(operation_id)
            if seen and operation != seen:
                raise Conflict(f"operation {operation_id}", "it was resumed meanwhile", "run the command again")
            self._record(operation, "operation-abandoned", reason=reason)
        return self.find(operation_id)

    def close_if_impossible(self, operation_id: str, reviewed: Sequence[Precondition]) -> None:
        """Abandon an operation and raise OperationFailed, if its review has found that it can never be finished."""
        for check in reviewed:
            instead = check.marks.ends_operation
            if instead is not None and not check.met:
                error = OperationFailed(check.refusal, check.why, instead)
                self.abandon(operation_id, str(error))
                raise error

    def all(self) -> tuple[Operation, ...]:
        """Return all operations, oldest first. This reads the whole journal, so prefer `current`."""
        return operations(self.journal.records())

    def current(self) -> tuple[Operation, ...]:
        """Return the open operations and the closed ones that the journal's summary keeps, oldest first."""
        return self.journal.summary().operations

    def find(self, operation_id: str) -> Operation:
        """Return the operation with this id, or with the only id that starts or ends with this text.

        Raises Conflict if no operation matches, or several do.
        """
        for operation in self.current():
            if operation.operation_id == operation_id:
                return operation
        operations_by_id = {operation.operation_id: operation for operation in self.all()}
        matching_ids = [
            name for name in operations_by_id if name.startswith(operation_id) or name.endswith(operation_id)
        ]
        if operation_id in operations_by_id:
            return operations_by_id[operation_id]
        if len(matching_ids) == 1:
            return operations_by_id[matching_ids[0]]
        if matching_ids:
            raise Conflict(
                f"{len(matching_ids)} operations match {operation_id}",
                ", ".join(matching_ids),
                "give a longer prefix of the ID",
            )
        why = "it is not in the journal"
        raise NotFound(
            f"no operation {operation_id}", why, Command("operation list", cluster=None, options={"--all": True})
        )

    def find_open(self, operation_id: str) -> Operation:
        """Return the open operation with this id.

        Raises Conflict if the operation is not open.
        """
        operation = self.find(operation_id)
        if operation.state is not OperationState.OPEN:
            raise Conflict(
                f"operation {operation_id} is {operation.state}",
                "it is not open",
                Command("operation list", cluster=None),
            )
        return operation

    def open_on(self, plan: Plan) -> tuple[Operation, ...]:
        """Return the open operations on the plan's target, in the plan's account.

        Once an operation has created a cluster, its `target` is that cluster, so it blocks plans for the new cluster.
        """
        return tuple(
            operation
            for operation in self.current()
            if operation.state is OperationState.OPEN
            and (operation.target, operation.plan.account) == (plan.target, plan.account)
        )

    def with_preconditions(self, plan: Plan, playbook: Playbook, replaces: Operation | None = None) -> Plan:
        """Return the plan with the guards of its steps, and a failed check for each open operation on its target.

        If the journal is damaged, a warning is added, because such an operation may be missing.

        Args:
            replaces: An open operation that the caller abandons before it applies the plan.
        """
        plan = guarded_plan(plan, playbook)
        others = [operation for operation in self.open_on(plan) if operation != replaces]
        blocking = (operation for operation in others if not operation.has_failed_last_check)
        reminders = (_repeat_check_advice(operation) for operation in others if operation.has_failed_last_check)
        preconditions = (*map(self._blocking_precondition, blocking), *plan.preconditions)
        warnings = (*plan.warnings, *reminders, *self.damage_warnings())
        return replace(plan, preconditions=preconditions, warnings=warnings).without_unsafe_advice()

    def damage_warnings(self) -> tuple[str, ...]:
        """Return a warning if lines of the journal are damaged, so that operations may be missing; else nothing."""
        damaged_lines = self.journal.damaged()
        if not damaged_lines:
            return ()
        what = f"the journal is damaged in {list_numbers('line', damaged_lines)}"
        return (f"{what}: an open operation may be missing; see " + Command("doctor", cluster=None),)

    def holder(self, operation: Operation) -> int | None:
        """Return the id of the local process that is running an open operation, or None."""
        if operation.state is OperationState.OPEN and not operation.has_failed_last_check:
            return self.locks.holder(operation.plan.target, lock_account(operation.plan))
        return None

    def running_elsewhere(self, operation: Operation) -> str:
        """Return "USER on MACHINE" if another machine is running an open operation; otherwise an empty text."""
        if operation.state is OperationState.OPEN and not operation.has_failed_last_check:
            return self.locks.holder_elsewhere(operation.plan.target)
        return ""

    def running_by(self, operation: Operation) -> str:
        """Return words to follow "running", such as "in process 42"; empty if no process runs the operation."""
        if process := self.holder(operation):
            return f"in process {process}"
        if owner := self.running_elsewhere(operation):
            return f"as {owner}"
        return ""

    def check_free(self, plan: Plan) -> None:
        """Refuse a plan if its target has an open operation.

        Raises:
            Conflict: there is one; the hint resumes or abandons it.
        """
        for operation in self._blocking(plan):
            raise Conflict(
                f"{plan.target} has an open operation",
                f"{operation.operation_id}: {operation.plan.title}",
                _resume_or_abandon(operation),
            )

    def _blocking(self, plan: Plan) -> list[Operation]:
        return [operation for operation in self.open_on(plan) if not operation.has_failed_last_check]

    def _blocking_precondition(self, operation: Operation) -> Precondition:
        """Return the failed precondition which says that this operation is still open."""
        why = f"{operation.operation_id}: {operation.plan.title}"
        where = self.running_by(operation)
        if where:
            why += f" (running {where})"
            fix = "wait until it has finished"
        else:
            fix = _resume_or_abandon(operation)
        return Precondition(
            what=f"no other operation is open on {operation.target}",
            problem=f"another operation is open on {operation.target}",
            holds=False,
            why=why,
            fix=fix,
        )

    def _new_run(self, operation: Operation, playbook: Playbook, checks: OperationChecks) -> OperationRun:
        return OperationRun(
            operation=operation,
            playbook=playbook,
            clock=self.clock,
            journal=self.journal,
            account=self.account,
            checks=checks,
            confirm_lock=lambda: self.locks.confirm(operation.plan.target),
        )

    def _is_overtaken(self, plan: Plan, since: datetime) -> bool:
        """Return whether a plan has aged, or another operation has run since its planning began."""
        if self.clock.now() - plan.made_at > _PLAN_FRESH:
            return True
        return any((operation.updated_at or since) > since for operation in self.current())

    def _check_plan_age(self, plan: Plan) -> None:
        if self.clock.now() - plan.made_at > CONFIRMATION_LIFE:
            minutes = CONFIRMATION_LIFE.total_seconds() / 60
            raise Conflict(plan.title, f"the plan is older than {minutes:.0f} min", "run the command again")

    def _check_region(self, plan: Plan) -> None:
        """Refuse to resume in another region, where everything that the plan names would seem to be gone."""
        if not plan.account or not plan.region:
            return
        region = self.account.region
        if region not in ("", plan.region):
            raise Conflict(plan.title, f"it was started in {plan.region}, not in {region}", f"--region {plan.region}")

    def _verify_caller(self, plan: Plan) -> Caller:
        """Return the AWS caller, or raise Denied if its account is not the plan's. Empty for a plan without account."""
        if not plan.account:
            return Caller(account="", arn="")
        caller = self.account.caller()
        if caller.account != plan.account:
            raise Denied(
                plan.title,
                f"it was planned for account {plan.account}, but the credentials are for {caller.account}",
                "check --context and --profile",
            )
        return caller

    def _record(self, operation: Operation, kind: str, **fields: object) -> None:
        self.journal.append(kind, {"operation": operation.operation_id, **fields})


def _with_reasons(operation: Operation, playbook: Playbook, reasons: Mapping[str, str]) -> Operation:
    """Return the operation with the operator's reasons in the steps and checks that ask for them."""
    steps = tuple(playbook.with_reasons(record.step, reasons) for record in operation.steps)
    steps = replace(operation.plan, steps=steps).with_waivers(reasons).steps
    records = (replace(record, step=step) for record, step in zip(operation.steps, steps, strict=True))
    return replace(operation, steps=tuple(records))


def _repeat_check_advice(operation: Operation) -> str:
    resume = Command("operation resume", operation.operation_id, cluster=None)
    return f'the last check of "{operation.plan.title}" failed; once its cause is fixed, repeat it: ' + resume


def _resume_or_abandon(operation: Operation) -> str:
    """Return the advice for an open operation that blocks a change."""
    resume = Command("operation resume", operation.operation_id, cluster=None)
    abandon = Command("operation abandon", operation.operation_id, cluster=None, options={"--reason": Blank("TEXT")})
    return resume + "; or abandon it: " + abandon


def check_preconditions(plan: Plan) -> None:
    """Refuse a plan with an unmet precondition.

    Raises:
        Conflict: a precondition is not met; the error gives the first one and its fix.
    """
    for precondition in plan.unmet:
        precondition.check()
