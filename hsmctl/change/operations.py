"""Starts, resumes, abandons and finds operations; only one at a time changes a target."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from hsmctl.aws.account import Account
from hsmctl.aws.session import Caller
from hsmctl.base.clock import Clock
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict, Denied, UsageError
from hsmctl.base.text_format import numbered, shell_word
from hsmctl.change.operation_run import OperationRun
from hsmctl.change.operation_run import Playbook as Playbook
from hsmctl.change.operation_run import Reader as Reader
from hsmctl.change.operation_run import Runner as Runner
from hsmctl.change.rules.event import Event
from hsmctl.change.rules.operation import Operation, OperationState, new_operation, operations
from hsmctl.change.rules.plan import CONFIRMATION_LIFE, Plan, Precondition
from hsmctl.change.storage import Journal, Locks


def _new_id() -> str:
    """A fresh operation id, sortable by time."""
    from ulid import ULID

    return str(ULID())


@dataclass(frozen=True, slots=True, kw_only=True)
class Operations:
    """Runs plans; every change that hsmctl makes goes through here."""

    clock: Clock
    journal: Journal
    locks: Locks
    account: Account
    new_id: Callable[[], str] = _new_id
    guard: Callable[[], str | None]
    """Raises Denied if the context refuses changes; returns the --break-glass reason, for the journal."""

    def apply(self, plan: Plan, playbook: Playbook) -> Iterator[Event]:
        """Start the plan as an operation and run it; yields events.

        Raises:
            Conflict: the plan is too old, a precondition is not met, another operation on the same target is open, or
                another process is changing the target.
            Denied: the context refuses changes, or the caller's account is not the plan's.
        """
        break_glass = self.guard()
        self.account.forget_answers()
        self._check_fresh(plan)
        check_preconditions(plan)
        plan = playbook.starting(plan)
        caller = self._checked_caller(plan)
        with self.locks.hold(plan.target):
            self.check_free(plan)
            operation = new_operation(self.new_id(), plan)
            plan = replace(plan, meanings=playbook.surroundings.meanings(plan, playbook.uses(operation)))
            self._record(operation, "operation-started", caller=caller.arn, break_glass=break_glass, plan=plan)
            yield from self._running(playbook.upgraded(operation), playbook).events()

    def resume(self, operation_id: str, playbook: Playbook, *, confirmed: bool) -> Iterator[Event]:
        """Continue an open operation at its first unfinished step.

        Raises:
            Conflict: it is not open, a precondition is not met, it is unknown whether a step happened, or a step
                would use other files, hosts or tokens than were planned.
            Denied: as for `apply`.
            UsageError: an unfinished step cannot be undone and was not confirmed again.
        """
        break_glass = self.guard()
        self.account.forget_answers()
        operation = self.find(operation_id)
        caller = self._checked_caller(operation.plan)
        self._check_region(operation.plan)
        with self.locks.hold(operation.plan.target):
            operation = playbook.resumable(self.open_one(operation_id))
            if operation.destructive and not confirmed:
                hint = f"--confirm {shell_word(operation.confirmation)}"
                raise UsageError(operation_id, "an unfinished step is destructive and must be confirmed again", hint)
            playbook.resuming(operation)
            self._record(operation, "operation-resumed", caller=caller.arn, break_glass=break_glass)
            yield from self._running(playbook.upgraded(self.open_one(operation_id)), playbook).events()

    def abandon(self, operation_id: str, reason: str) -> Operation:
        """Close an open operation without undoing anything.

        Raises:
            Conflict: it is not open, or a process is running it.
            Denied: the context refuses changes.
        """
        self.guard()
        with self.locks.hold(self.find(operation_id).plan.target):
            operation = self.open_one(operation_id)
            self._record(operation, "operation-abandoned", reason=reason)
        return self.find(operation_id)

    def all(self) -> tuple[Operation, ...]:
        """All operations in the journal, oldest first; this reads the whole history."""
        return operations(self.journal.records())

    def current(self) -> tuple[Operation, ...]:
        """The open operations and the closed ones that still matter, oldest first; see `rules/summary.py`."""
        return self.journal.summary().operations

    def find(self, operation_id: str) -> Operation:
        """The operation with this id, or with the only id that starts or ends with this text.

        Raises:
            Conflict: no operation matches, or several.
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
        raise Conflict(
            f"no operation {operation_id}", why, Command("operation list", cluster=None, options={"--all": True})
        )

    def open_one(self, operation_id: str) -> Operation:
        """The open operation with this id.

        Raises:
            Conflict: the operation is not open.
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
        """The open operations on the plan's target."""
        return tuple(
            operation
            for operation in self.current()
            if operation.state is OperationState.OPEN
            and (operation.target, operation.plan.account) == (plan.target, plan.account)
        )

    def with_preconditions(self, plan: Plan) -> Plan:
        """The plan with an unmet precondition for each open operation on its target, and a warning of lost records."""
        preconditions = (*map(self._blocked_by, self.open_on(plan)), *plan.preconditions)
        return replace(plan, preconditions=preconditions, warnings=(*plan.warnings, *self.lost()))

    def lost(self) -> tuple[str, ...]:
        """Warnings about damaged lines of the journal: operations can be missing."""
        damaged_lines = self.journal.damaged()
        if not damaged_lines:
            return ()
        what = f"the journal is damaged in {numbered('line', damaged_lines)}"
        return (f"{what}: an open operation may be missing; see " + Command("doctor", cluster=None),)

    def holder(self, operation: Operation) -> int | None:
        """The id of the local process that is running an open operation, or None."""
        if operation.state is OperationState.OPEN:
            return self.locks.holder(operation.plan.target)
        return None

    def running_elsewhere(self, operation: Operation) -> str:
        """The user and machine that are running an open operation; empty unless that is another machine."""
        if operation.state is OperationState.OPEN:
            return self.locks.holder_elsewhere(operation.plan.target)
        return ""

    def running_by(self, operation: Operation) -> str:
        """Where an open operation is running, in words that follow "running"; empty if it is interrupted."""
        if process := self.holder(operation):
            return f"in process {process}"
        if owner := self.running_elsewhere(operation):
            return f"as {owner}"
        return ""

    def check_free(self, plan: Plan) -> None:
        """Refuse a plan if its target has an open operation.

        Raises:
            Conflict: there is one; the hint resumes it.
        """
        for operation in self.open_on(plan):
            raise Conflict(
                f"{plan.target} has an open operation",
                f"{operation.operation_id}: {operation.plan.title}",
                Command("operation resume", operation.operation_id, cluster=None) + ", or abandon it",
            )

    def _blocked_by(self, operation: Operation) -> Precondition:
        """The unmet precondition that an open operation has ended."""
        why = f"{operation.operation_id}: {operation.plan.title}"
        where = self.running_by(operation)
        if where:
            why += f" (running {where})"
            fix = "wait until it has finished"
        else:
            fix = Command("operation resume", operation.operation_id, cluster=None) + ", or abandon it"
        return Precondition(
            what=f"no other operation is open on {operation.target}",
            problem=f"another operation is open on {operation.target}",
            holds=False,
            why=why,
            fix=fix,
        )

    def _running(self, operation: Operation, playbook: Playbook) -> OperationRun:
        return OperationRun(
            operation=operation,
            playbook=playbook,
            clock=self.clock,
            journal=self.journal,
            account=self.account,
            confirm_lock=lambda: self.locks.confirm(operation.plan.target),
        )

    def _check_fresh(self, plan: Plan) -> None:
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

    def _checked_caller(self, plan: Plan) -> Caller:
        """The AWS caller, who must belong to the plan's account; empty if the plan has no account."""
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


def check_preconditions(plan: Plan) -> None:
    """Refuse a plan with an unmet precondition.

    Raises:
        Conflict: a precondition is not met; the error gives the first one and its fix.
    """
    for precondition in plan.unmet:
        precondition.check()
