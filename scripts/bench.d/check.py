"""`scripts/bench check OTHER_HSMCTL`: a plain sync check of a quiet cluster, in turns with another release."""

import json
import os
import subprocess
import sys

from measuring import ScratchLab, median, run, scratch_lab, show

CHECK = ("sync", "check", "-o", "json")


def compare(other: ScratchLab, own: ScratchLab, rounds: int) -> None:
    runners = {lab: lab.fresh_runner() for lab in (other, own)}
    costs = {lab: [] for lab in runners}
    for _ in range(rounds):
        for lab, env in runners.items():
            costs[lab].append(run([lab.program, *CHECK], env))
    for title, (lab, env) in zip(("the other release", "this one"), runners.items(), strict=True):
        answer = json.loads(subprocess.check_output([lab.program, *CHECK], env=os.environ | env))
        ratio = median(costs[lab]).seconds / median(costs[other]).seconds
        show(title, median(costs[lab]), f"{ratio:.2f} x, {answer['data']['aws_requests']} requests to AWS")


def main() -> None:
    if not sys.argv[1:]:
        sys.exit(__doc__)
    with scratch_lab(sys.argv[1]) as other, scratch_lab() as own:
        for lab in (other, own):
            lab.up(hsms=3, seed_keys=500)
            lab.use_ordinary_context()
        print("A fast account")
        compare(other, own, rounds=9)
        for lab in (other, own):
            lab.slow_down("1")
        print("A slow account")
        compare(other, own, rounds=3)


if __name__ == "__main__":
    main()
