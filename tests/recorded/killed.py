"""Runs an hsmctl command line and kills it at an exact moment, with any version of hsmctl.

PYTHON killed.py MOMENT WHAT WORDS...

before-done ACTION      the step has done its work, and the journal does not know yet
done ACTION             the journal has the end of the step
after REQUEST           AWS has answered a request, such as ssm.PutParameter
"""

import sys
from pathlib import Path

from botocore.handlers import BUILTIN_HANDLERS

from hsmctl.__main__ import main

sys.path.append(str(Path(__file__).parents[1] / "slow"))
from interruptions import around_journal_records, die


def die_at(moment: str, what: str) -> None:
    """Arrange the end of this process."""
    if moment == "after":
        BUILTIN_HANDLERS.append((f"after-call.{what}", lambda **_: die()))
        return
    actions = []

    def die_if_done(record: dict) -> None:
        if record["kind"] == "step-done" and actions[-1:] == [what]:
            die()

    def before(record: dict) -> None:
        if record["kind"] == "step-started":
            actions.append(record["action"])
        if moment == "before-done":
            die_if_done(record)

    around_journal_records(before, die_if_done)


if __name__ == "__main__":
    die_at(sys.argv.pop(1), sys.argv.pop(1))
    main()
