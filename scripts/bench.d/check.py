"""`scripts/bench check OTHER_HSMCTL`: a plain sync check of a quiet cluster, in turns with another release."""

import json
import os
import subprocess
import sys

from measuring import HSMCTL, ScratchLab, median, run, scratch_lab, show

CHECK = ("sync", "check", "-o", "json")


def compare(lab: ScratchLab, other: str, rounds: int) -> None:
    runners = {program: lab.fresh_runner() for program in (other, HSMCTL)}
    costs = {program: [] for program in runners}
    for _ in range(rounds):
        for program, env in runners.items():
            costs[program].append(run([program, *CHECK], env))
    for title, (program, env) in zip(("the other release", "this one"), runners.items(), strict=True):
        answer = json.loads(subprocess.check_output([program, *CHECK], env=os.environ | env))
        ratio = median(costs[program]).seconds / median(costs[other]).seconds
        show(title, median(costs[program]), f"{ratio:.2f} x, {answer['data']['aws_requests']} requests to AWS")


def main() -> None:
    if not sys.argv[1:]:
        sys.exit(__doc__)
    with scratch_lab() as lab:
        lab.up(hsms=3, seed_keys=500)
        lab.use_ordinary_context()
        print("A fast account")
        compare(lab, sys.argv[1], rounds=9)
        lab.slow_down("1")
        print("A slow account")
        compare(lab, sys.argv[1], rounds=3)


if __name__ == "__main__":
    main()
