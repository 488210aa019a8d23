"""How many answers of AWS a command waits for in turn; requests that are sent together count once.

    scripts/bench trips [COMMAND...]    for example "hsm list"; by default those in GOALS

The lab delays every answer by two seconds. The time that this adds to a command, divided by two seconds, is the number.
"""

import os
import subprocess
import sys
import time

from measuring import HSMCTL, ScratchLab, scratch_lab

DELAY = 2
GOALS = {"status": 2, "sync check": 2, "net explain": 4, "hsm add --dry-run": 3, "timeline": 2, "posture check": 6}


def main() -> None:
    print(f"answers of AWS that are waited for in turn, each delayed by {DELAY} s")
    with scratch_lab() as lab:
        lab.up(hsms=3, seed_keys=10)
        for line in sys.argv[1:] or GOALS:
            plain = min(seconds(lab, line) for _ in range(2))
            lab.run("lab", "fault", "inject", "cloud-slow", "--seconds", str(DELAY))
            delayed = seconds(lab, line)
            lab.run("lab", "fault", "clear", "--all")
            goal = f" (goal {GOALS[line]})" if line in GOALS else ""
            print(f"  {line:<20}{round((delayed - plain) / DELAY):3}{goal}   {plain:.1f} s, delayed {delayed:.1f} s")


def seconds(lab: ScratchLab, line: str) -> float:
    """The time of a command, which must give a complete answer."""
    command, began = [HSMCTL, *line.split(), "--timeout", "5m"], time.perf_counter()
    ended = subprocess.run(command, env=os.environ | lab.env, capture_output=True, text=True, check=False)
    if ended.returncode not in (0, 1):
        sys.exit(f"hsmctl {line}: exit {ended.returncode}: {ended.stdout}{ended.stderr}")
    return time.perf_counter() - began


if __name__ == "__main__":
    main()
