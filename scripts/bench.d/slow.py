"""The daily commands on `lab up --slow` with 2 HSMs and 10,000 keys, through an ordinary context with default limits.

    scripts/bench slow [FACTOR]...    by default the profile and the profile with every delay tripled

The commands mostly wait, so they run side by side, each as on a fresh runner. Changes have a lab of their own.
The lines for cron and Nagios are those of the manual. Exit code 1 if a command fails.
"""

import os
import re
import shlex
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from measuring import HSMCTL, ROOT, SEED_KEYS_FOR_10_000, ScratchLab, scratch_lab

sys.path.append(str(ROOT / "tests"))
from support.screens.real_terminal import RealTerminal

MANUAL = (ROOT / "hsmctl" / "manual" / "monitoring.md").read_text()
KEYS = 10_000
FINDINGS = (0, 1)
"""The exit codes of a command that has seen everything, whatever it found."""
TIMED_OUT = re.compile(r"timed out|no answer|--timeout", re.IGNORECASE)
UI_SECONDS = 3600
START_INTERVAL_SECONDS = 12
"""A command computes mostly at its start. Started together, they would wait for a processor."""


class Result(NamedTuple):
    what: str
    seconds: float
    failure: str = ""


def main() -> None:
    factors = sys.argv[1:] or ["1", "3"]
    with ExitStack() as stack:
        labs = {factor: [stack.enter_context(scratch_lab()) for _ in range(2)] for factor in factors}
        pool = stack.enter_context(ThreadPoolExecutor(16 * len(factors)))
        for building in [pool.submit(build, lab, factor) for factor in factors for lab in labs[factor]]:
            building.result()
        running = defaultdict(list)
        for factor in sorted(factors, key=float, reverse=True):
            read_lab, changed_lab = labs[factor]
            for job in (partial(change, changed_lab), *readers(read_lab)):
                running[factor].append(pool.submit(job))
                time.sleep(START_INTERVAL_SECONDS)
        results = {factor: [result for job in jobs for result in job.result()] for factor, jobs in running.items()}
    for factor, of_factor in results.items():
        print(f"delays x {factor}")
        for what, seconds, failure in of_factor:
            print(f"  {what:<70}{seconds:5.0f} s  {'FAILED' if failure else ''}".rstrip())
    sys.exit(any(result.failure for of_factor in results.values() for result in of_factor))


def build(lab: ScratchLab, factor: str) -> None:
    lab.up(hsms=2, seed_keys=SEED_KEYS_FOR_10_000)
    lab.use_ordinary_context()
    # The emulated AWS imports each service at its first request, which is no delay of the profile.
    subprocess.run([HSMCTL, "posture", "check"], env=os.environ | lab.fresh_runner(), capture_output=True, check=False)
    lab.slow_down(factor)


def readers(lab: ScratchLab) -> list[Callable[[], list[Result]]]:
    password = lab.home / "secrets" / "ops_cu"
    software = lab.home / "client" / "opt" / "cloudhsm"
    setup = (
        f"config setup --profile prod --emulator --host app1 --ssh-config {lab.home}/client/ssh_config"
        f" --cli {software}/bin/cloudhsm-cli --config-folder {software}/etc"
        f" --password-source ops_cu=file:{password} --test-passwords"
    )
    cron = re.search(r"out=\$\(\S+hsmctl -c prod (.*) 2>&1\)", MANUAL)[1]
    nagios = re.findall(r"^\$ hsmctl --lab (.* -o nagios)$", MANUAL, re.MULTILINE)
    all_keys = f"all {KEYS:,} keys"
    return [
        *(partial(run, lab, line) for line in nagios),
        partial(run, lab, cron, says=all_keys),
        partial(run, lab, setup, says=all_keys, has_context=False),
        partial(run, lab, "key list", says=f"{KEYS:,} objects"),
        partial(run, lab, "key list --all-users", says=all_keys),
        partial(run, lab, "key lint", codes=FINDINGS),
        partial(run, lab, "posture check", codes=FINDINGS),
        partial(run, lab, "doctor"),
        partial(show_keys, lab),
    ]


def change(lab: ScratchLab) -> list[Result]:
    results = run(lab, "key generate aes --label fresh --for kek", says="on every HSM")
    hsm_id = lab.data("lab", "status")["nodes"][0]["hsm_id"]
    return results + run(lab, f"hsm replace {hsm_id} --update-clients --confirm {hsm_id[-6:]}")


def run(
    lab: ScratchLab, line: str, *, codes: tuple[int, ...] = (0,), says: str = "", has_context: bool = True
) -> list[Result]:
    """Run a command in a new home. It must end with one of the codes, print `says`, and mention no time-out."""
    environment = os.environ | lab.fresh_runner()
    if not has_context:
        del environment["HSMCTL_CONFIG"], environment["HSMCTL_CONTEXT"]
    began = time.monotonic()
    ran = subprocess.run(
        [HSMCTL, *shlex.split(line)], env=environment, input="", capture_output=True, text=True, check=False
    )
    output = ran.stdout + ran.stderr
    failure = ""
    if ran.returncode not in codes or says not in output or TIMED_OUT.search(output):
        failure = f"exit {ran.returncode}\n{output[-3000:]}"
    what = re.sub(r" (--profile .*|hsm-.*|aes .*)", "", line)
    return [report(lab, Result(what, time.monotonic() - began, failure))]


def show_keys(lab: ScratchLab) -> list[Result]:
    """Open Keys in a terminal: the first rows, all rows, and the answer of cloudhsm-cli about them."""
    environment = lab.fresh_runner()
    terminal = RealTerminal(lab.folder / "terminal")
    terminal.home.mkdir()
    terminal.environment |= environment
    stages = {
        "first keys": r"backup-wrap-\d+",
        "all keys": "Keys visible to ops_cu",
        "checked on every HSM": "Every HSM has these keys",
    }
    results = []
    began = time.monotonic()
    terminal.open("ui", "key")
    try:
        for stage, pattern in stages.items():
            screen = terminal.sees(f"{pattern}|(?i:{TIMED_OUT.pattern})", seconds=UI_SECONDS)
            failure = screen if TIMED_OUT.search(screen) else ""
            results.append(report(lab, Result(f"Keys in the UI: {stage}", time.monotonic() - began, failure)))
    finally:
        terminal.hang_up()
    return results


def report(lab: ScratchLab, result: Result) -> Result:
    print(f"x {lab.slow_factor}: {result.what}: {result.seconds:.0f} s {result.failure}", file=sys.stderr, flush=True)
    return result


if __name__ == "__main__":
    main()
