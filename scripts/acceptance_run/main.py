"""The order of a run: what earlier runs have left, the free checks, the question, the steps, the clean-up."""

import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from enum import IntEnum
from pathlib import Path

from acceptance_run import arguments, preflight, steps
from acceptance_run.account import AWS_ERRORS, Account
from acceptance_run.clean_up import CleanUp
from acceptance_run.errors import OverLimit, OwnerStopped, Refused, StepFailed
from acceptance_run.lab import lab_site
from acceptance_run.policy import iam_policy
from acceptance_run.programs import Programs
from acceptance_run.record import Record, only_run, open_records
from acceptance_run.report import Outcome, StepResult, build_report, has_passed, summarize
from acceptance_run.runner import Runner
from acceptance_run.site import Site
from acceptance_run.terminal import Confirm, Owner, ask_for_word, ignore_signals, say, stop_at_signals
from acceptance_run.trial import Trial
from hsmctl.base.private_files import write_private


class Exit(IntEnum):
    """The exit codes."""

    PASSED = 0
    FAILED = 1
    NOT_STARTED = 2
    LEFT = 3


def main(words: Sequence[str]) -> int:
    options, site = arguments.parse(words)
    if options.policy:
        say(iam_policy(options.region))
        return Exit.PASSED
    os.umask(0o077)
    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "hsmctl-acceptance"
    stop_at_signals()
    try:
        if site is None and not options.clean_up:
            return _run_on_lab(base, options.price, is_slow=options.slow)
        with only_run(base) as lock:
            records = open_records(base)
            if not records and site is None:
                say("✓ This machine knows no run that has left anything.")
            profile = options.profile if options.clean_up else None
            are_clean = [_clean_up_earlier(record, lock, profile) for record in records]
            if not all(are_clean):
                return Exit.LEFT
            return _run(base, site, lock, ask_for_word) if site else Exit.PASSED
    except (Refused, OSError, *AWS_ERRORS) as error:
        print(f"acceptance: {error}", file=sys.stderr)
    except KeyboardInterrupt:
        print("acceptance: interrupted", file=sys.stderr)
    return Exit.NOT_STARTED


def _run_on_lab(base: Path, price: float, *, is_slow: bool) -> Exit:
    """The lab costs nothing, so nobody is asked. Its records are apart from those of accounts."""
    for record in open_records(base):
        say(f"warning: {record.cluster_name} may have left HSMs that are billed; run: scripts/acceptance --clean-up")
    with only_run(base / "lab") as lock, lab_site(base / "lab", price, is_slow=is_slow) as site:
        return _run(base / "lab", site, lock, lambda *_: True)


def _clean_up_earlier(record: Record, lock: int, profile: str | None) -> bool:
    """Offer to clean up after a run that was killed, and return whether nothing of it is left.

    `profile` stands in for the run's own, which may no longer work.
    """
    site = replace(record.site, profile=profile or record.site.profile)
    say(f"The run {record.cluster_name} in account {record.account_id}, {site.region}, was not cleaned up.")
    say(f"Each HSM that it has left costs {site.price:.2f} USD per hour. Its record is in {record.folder}")
    account = Account(site, record.account_id)
    try:
        account.sign_in()
    except (Refused, *AWS_ERRORS) as error:
        say(f"× {error}\nnext: remove the cause, and run: scripts/acceptance --clean-up [--profile NAME]")
        return False
    if not ask_for_word("delete", f"delete its clusters, HSMs and backups, and put {site.host} back"):
        say("× Nothing was deleted, and no new run starts before that.")
        return False
    ignore_signals()
    CleanUp(Trial(record, account, Programs(record.folder, lock))).run()
    stop_at_signals()
    return not record.is_open


def _run(base: Path, site: Site, lock: int, confirm: Confirm) -> Exit:
    account = Account(site)
    account.sign_in()
    record = Record.create(base, replace(site, region=account.region), account.account_id)
    trial = Trial(record, account, Programs(record.folder, lock))
    say("Checking the host and the account, which is free")
    preflight.check(trial)
    for line in preflight.describe_plan(trial):
        say(line)
    if not confirm("create", "begin"):
        raise Refused("nothing was created")
    trial.watch.start_clock()
    try:
        preflight.check_host(trial)  # the question may have waited for long
        trial.host.save_configuration()
    except StepFailed as error:
        raise Refused(f"the host's configuration could not be saved: {error.output.strip() or error}") from error
    record.is_open = True
    record.save()
    say(f"The full output goes to {trial.log_file}")
    runner = Runner(trial, Owner(), lambda results: _write_report(trial, build_report(trial, results, None)))
    try:
        runner.run(steps.STEPS)
    except KeyboardInterrupt:
        trial.tell("Interrupted.")
    except (OverLimit, OwnerStopped, OSError) as error:
        trial.tell(f"× Stopped: {error}")
    finally:
        code = _finish(trial, runner.results)
    return code


def _finish(trial: Trial, results: dict[str, StepResult]) -> Exit:
    """Clean up, and write the report. It is written before too, in case the clean-up is killed."""
    ignore_signals()
    began = time.monotonic()
    clean_up = CleanUp(trial)
    results["clean-up"] = StepResult(Outcome.FAILED, "it was interrupted")
    try:
        _write_report(trial, build_report(trial, results, None))
    finally:
        clean_up.run()
    results["clean-up"] = StepResult(Outcome.PASSED)
    if trial.record.is_open:
        results["clean-up"] = StepResult(Outcome.FAILED, "something is left")
    results["clean-up"].note_time(began, trial.watch.changes)
    report = build_report(trial, results, clean_up.left)
    say()
    for line in summarize(report):
        trial.tell(line)
    hours = trial.watch.hsm_hours()
    if not trial.account.is_lab:
        say(f"The run has used about {hours} HSM-hours, or {hours * trial.record.site.price:.0f} USD.")
    if path := _write_report(trial, report):
        say(f"The report has no names, ids or secrets. The rest of its folder is private: {path}")
    if trial.record.is_open:
        return Exit.LEFT
    return Exit.PASSED if has_passed(report) else Exit.FAILED


def _write_report(trial: Trial, report: object) -> Path | None:
    path = trial.folder / "report.json"
    try:
        write_private(path, f"{json.dumps(report, indent=2, ensure_ascii=False)}\n".encode())
    except OSError as error:
        say(f"× The report was not written: {error}")
        return None
    return path
