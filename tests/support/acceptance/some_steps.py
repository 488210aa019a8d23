"""scripts/acceptance with fewer steps: `some_steps.py STEP,STEP LAST ARGUMENTS`. It is killed as the step LAST ends.

Its commands are forks, which halves their cost. Those that match the regular expression in FAILING_COMMANDS fail.
"""

import os
import signal
import sys
from dataclasses import replace
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3] / "scripts"))

from acceptance_run import steps, trial
from acceptance_run.main import main

HSMCTL = """#!/bin/sh
if [ -n "$FAILING_COMMANDS" ] && echo "$*" | grep -v -e --dry-run | grep -Eq "$FAILING_COMMANDS"; then
    echo "hsmctl: internal error" >&2
    exit 70
fi
exec "$TESTS_FORKING_PYTHON" -P -m hsmctl "$@"
"""


def with_needs(names):
    wanted = {*names}
    for step in reversed(steps.STEPS):
        if step.name in wanted:
            wanted.update(step.needs)
        if step.name == "ready" and step.name in wanted:
            wanted.update(("user", "host"))
        if step.name == "first-hsm" and step.name in wanted:
            wanted.add("packages")
        if step.name == "initialize" and step.name in wanted:
            wanted.add("verify")
    return [step for step in steps.STEPS if step.name in wanted]


def ending_in_a_kill(step):
    def work(run):
        step.work(run)
        os.kill(os.getpid(), signal.SIGKILL)

    return replace(step, work=work)


if __name__ == "__main__":
    names, last, *words = sys.argv[1:]
    steps.STEPS = [ending_in_a_kill(step) if step.name == last else step for step in with_needs(names.split(","))]
    trial.HSMCTL = str(Path("forked-hsmctl").absolute())
    Path(trial.HSMCTL).write_text(HSMCTL)
    Path(trial.HSMCTL).chmod(0o700)
    sys.exit(main(words))
