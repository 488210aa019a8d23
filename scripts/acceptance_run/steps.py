"""The order of the steps, what each needs, and how one is run."""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from acceptance_run import change_steps, check_steps, creation_steps, key_steps
from acceptance_run.account import AWS_ERRORS, error_code
from acceptance_run.errors import StepFailed, StepSkipped
from acceptance_run.report import Outcome, StepResult, redact
from acceptance_run.terminal import say
from acceptance_run.trial import Trial


@dataclass(frozen=True, slots=True)
class Step:
    """A step runs if all steps that it needs have passed."""

    name: str
    work: Callable[[Trial], None]
    needs: tuple[str, ...] = ()


STEPS = (
    Step("packages", creation_steps.install_packages),
    Step("first-hsm", creation_steps.create_first_hsm, ("packages",)),
    Step("verify", creation_steps.verify_hardware, ("first-hsm",)),
    Step("initialize", creation_steps.initialize, ("first-hsm",)),
    Step("ready", creation_steps.ensure_two_hsms, ("first-hsm",)),
    Step("metrics", check_steps.wait_for_metrics, ("ready",)),
    Step("new-key", check_steps.create_key_as_application, ("ready",)),
    Step("sign", key_steps.sign, ("ready",)),
    Step("encrypt", key_steps.encrypt, ("ready",)),
    Step("ml-dsa", key_steps.try_ml_dsa, ("sign",)),
    Step("key-counts", check_steps.count_keys, ("metrics", "new-key")),
    Step("sync-check", check_steps.check_sync, ("ready",)),
    Step("network", check_steps.check_network, ("ready",)),
    Step("status", check_steps.check_status, ("ready",)),
    Step("wrong-password", check_steps.refuse_login, ("ready",)),
    Step("retry-mode", check_steps.set_retry_mode, ("ready",)),
    Step("doctor", check_steps.run_doctor, ("ready",)),
    Step("manifest", change_steps.sign_manifest, ("ready",)),
    Step("replace", change_steps.replace_hsm, ("ready",)),
    Step("new-hsm", change_steps.read_new_hsm, ("metrics", "replace")),
    Step("park", change_steps.park, ("ready",)),
    Step("bring-back", change_steps.bring_back, ("park",)),
    Step("sign-again", change_steps.sign_again, ("sign", "bring-back")),
    Step("empty-restore", change_steps.restore_without_hsm, ("ready",)),
    Step("restore-test", change_steps.test_restore, ("manifest", "empty-restore")),
)
_UNEXPECTED_ANSWER = (LookupError, TypeError, ValueError, AttributeError)
"""What a step raises when a real answer lacks a member that the lab's has."""


def run_steps(trial: Trial, results: dict[str, StepResult]) -> None:
    """Run every step that can run. Its result is in `results` even if the run is interrupted."""
    results.update({step.name: StepResult(Outcome.SKIPPED, "the run ended before it") for step in STEPS})
    for number, step in enumerate(STEPS, 1):
        if lacking := [name for name in step.needs if results[name].outcome is not Outcome.PASSED]:
            results[step.name] = StepResult(Outcome.SKIPPED, f"it needs {' and '.join(lacking)}")
            continue
        say(f"step {number} of {len(STEPS)}: {step.name}")
        result = StepResult(Outcome.FAILED, "it was interrupted")
        results[step.name] = result
        began = time.monotonic()
        trial.seen = result.seen
        try:
            _run_step(trial, step, result)
        finally:
            result.note_time(began, trial.watch.changes)
        if result.outcome is not Outcome.PASSED:
            say(f"  {result.outcome}: {result.says}")
        if result.outcome is Outcome.FAILED:
            _abandon_operations(trial)


def _run_step(trial: Trial, step: Step, result: StepResult) -> None:
    try:
        step.work(trial)
    except StepSkipped as skipped:
        result.outcome = Outcome.SKIPPED
        result.says = str(skipped)
    except StepFailed as failure:
        result.says = failure.says
        result.error = redact(trial.record, failure.output)
    except AWS_ERRORS as error:
        result.says = f"a plain AWS call failed with {error_code(error)}"
        result.error = redact(trial.record, str(error))
        trial.programs.log(f"{error}\n")
    except FileNotFoundError as error:  # such as the password of a user that was not created
        result.says = "a file that an earlier command should have written is missing"
        trial.programs.log(f"{error}\n")
    except _UNEXPECTED_ANSWER as error:
        result.says = f"an answer has an unexpected shape ({type(error).__name__})"
        result.error = redact(trial.record, str(error))
        trial.programs.log(traceback.format_exc())
    else:
        result.outcome = Outcome.PASSED
        result.says = ""


def _abandon_operations(trial: Trial) -> None:
    """Close what a failed command has left open, which would make hsmctl refuse the next change."""
    with suppress(StepFailed):
        for operation in trial.hsmctl("operation list -o name").out.split():
            trial.hsmctl(f"operation abandon {operation} --reason 'a step of the acceptance run failed'")
