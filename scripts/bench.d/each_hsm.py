"""`sync check --via each-hsm` beside `--via lab-node`, over the lab's sshd.

    scripts/bench each-hsm [HSMS [KEYS]]    32 HSMs and 1,000 seed keys by default

The figures are medians of three alternating runs. CPU time includes the lab's HSMs, but not its cloudhsm-cli.
"""

import statistics
import sys

from measuring import median, scratch_lab, show

ROUNDS = 3
CHECK = ("sync", "check", "--timeout", "20m", "--via")


def main(hsms: int = 32, keys: int = 1000) -> None:
    with scratch_lab() as lab:
        lab.up(hsms=hsms, azs=min(hsms, 4), seed_keys=keys)
        found = lab.data(*CHECK, "each-hsm")
        if "replicas" not in found:
            sys.exit("the HSMs were not read one by one")
        print(f"{len(found['replicas'])} HSMs, {found['keys']:,} keys, {found['reads']} logins")
        rounds = [(lab.run(*CHECK, "lab-node"), lab.run(*CHECK, "each-hsm")) for _ in range(ROUNDS)]
    ratio = statistics.median(each.seconds / node.seconds for node, each in rounds)
    show("sync check --via lab-node", median([node for node, _ in rounds]))
    show("sync check --via each-hsm", median([each for _, each in rounds]), f"{ratio:.1f} x lab-node (goal 4)")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
