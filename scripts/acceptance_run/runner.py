"""Runs the steps: repeats one after an outage, asks the owner after a failure, and then starts its fallback."""

import time
import traceback
from collections.abc import Callable, Sequence

from acceptance_run.account import AWS_ERRORS, error_code, is_outage
from acceptance_run.errors import UNEXPECTED_ANSWER, ConnectionLost, OwnerStopped, StepFailed, StepSkipped
from acceptance_run.report import Outcome, StepResult, redact
from acceptance_run.steps import Step, Work
from acceptance_run.terminal import Choice, Owner
from acceptance_run.trial import Trial

_PAUSES = (5, 30, 120)
"""The seconds before each retry after a lost connection that no test confirms, such as that to a single service."""
_FAILURES = (StepFailed, FileNotFoundError, *AWS_ERRORS, *UNEXPECTED_ANSWER)


class Runner:
    """`results` has every step at any time, even if the run is interrupted."""

    def __init__(self, trial: Trial, owner: Owner, save: Callable[[dict[str, StepResult]], object]) -> None:
        self._trial = trial
        self._owner = owner
        self._save = save
        self._reached: set[str] = set()
        self.results: dict[str, StepResult] = {}

    def run(self, steps: Sequence[Step]) -> None:
        """Run every step that can run, and save the results before and after each."""
        self.results.update({step.name: StepResult(Outcome.SKIPPED, "the run ended before it") for step in steps})
        for number, step in enumerate(steps, 1):
            lacking = [name for name in step.needs if name not in self._reached]
            result = StepResult(Outcome.SKIPPED, f"it needs {' and '.join(lacking)}")
            self.results[step.name] = result
            fallback = step.fallback if self._reached.issuperset(step.fallback_needs) else None
            if lacking and not fallback:
                continue
            self._trial.tell(f"step {number} of {len(steps)}: {step.name}")
            self._trial.seen = result.seen
            began = time.monotonic()
            try:
                if not lacking:
                    self._run_step(step, result)
                if result.outcome is Outcome.PASSED or (fallback and self._fall_back(fallback, result)):
                    self._reached.add(step.name)
            finally:
                result.note_time(began, self._trial.watch.changes)
                self._save(self.results)

    def _run_step(self, step: Step, result: StepResult) -> None:
        self._trial.is_retry = False
        while True:
            result.end(Outcome.FAILED, "it was interrupted")
            self._save(self.results)
            self._attempt(step.work, result)
            if result.outcome is not Outcome.PASSED:
                self._trial.tell(f"  {result.outcome}: {result.says}")
            if result.outcome is not Outcome.FAILED or not self._wants_retry(step):
                break
            result.note_retry("the owner asked for it")
            self._trial.is_retry = True
        if result.outcome is not Outcome.PASSED or result.retries:
            self._trial.abandon_operations()

    def _wants_retry(self, step: Step) -> bool:
        self._save(self.results)
        choice = self._owner.choose(step.name, self._trial.log_file, meanwhile=self._trial.watch.guard)
        if choice is Choice.CLEAN_UP:
            raise OwnerStopped("you asked for the clean-up")
        return choice is Choice.RETRY

    def _fall_back(self, work: Work, step_result: StepResult) -> bool:
        self._trial.tell("  Doing it without hsmctl.")
        result = StepResult(Outcome.FAILED, "it was interrupted")
        step_result.fallback = result
        self._save(self.results)
        self._attempt(work, result)
        if result.outcome is not Outcome.PASSED:
            self._trial.tell(f"  {result.outcome}: {result.says}")
        return result.outcome is Outcome.PASSED

    def _attempt(self, work: Work, result: StepResult) -> None:
        """Do the work until it ends without an outage. What an attempt has concluded during one is discarded."""
        trial = self._trial
        pauses = list(_PAUSES)
        while True:
            outages_before = trial.outages.count
            evidence_before = trial.findings.copy_evidence()
            try:
                work(trial)
            except StepSkipped as skipped:
                result.end(Outcome.SKIPPED, str(skipped))
                return
            except _FAILURES as error:
                self._note_failure(error, result)
                trial.outages.wait()
                if trial.outages.count == outages_before:
                    if not pauses or not self._is_lost_connection(error):
                        return
                    trial.tell(f"  Trying again in {pauses[0]} s: {result.says}")
                    trial.pause(pauses.pop(0))
            else:
                result.end(Outcome.PASSED)
                return
            trial.findings.evidence = evidence_before
            trial.is_retry = True
            result.note_retry("an outage")

    def _is_lost_connection(self, error: Exception) -> bool:
        if isinstance(error, ConnectionLost):
            return not self._trial.outages.is_host_given_up
        return is_outage(error)

    def _note_failure(self, error: Exception, result: StepResult) -> None:
        record = self._trial.record
        if isinstance(error, StepFailed):
            result.end(Outcome.FAILED, error.says, redact(record, error.output))
            return
        self._trial.programs.log("".join(traceback.format_exception(error)))
        if isinstance(error, AWS_ERRORS):
            result.end(Outcome.FAILED, f"a plain AWS call failed with {error_code(error)}", redact(record, str(error)))
        elif isinstance(error, FileNotFoundError):  # such as the password of a user that was not created
            result.end(Outcome.FAILED, "a file that an earlier command should have written is missing")
        else:
            says = f"an answer has an unexpected shape ({type(error).__name__})"
            result.end(Outcome.FAILED, says, redact(record, str(error)))
