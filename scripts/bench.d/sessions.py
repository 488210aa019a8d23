"""Sessions and seconds of the main commands, if each session to a client host takes 3 s to start.

The lab has three HSMs and two hosts, which are reached through `exec`. For the repair, one HSM has failed. It runs
once; the other times are medians of runs taken in turn.

    scripts/bench sessions [OTHER]    with the path of another hsmctl, runs each command with that too
"""

import os
import re
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack

from measuring import HSMCTL, Cost, ScratchLab, median, run, scratch_lab, show

START_SECONDS = 3
ROUNDS = 3
SESSION = """#!/bin/sh
echo "$1" >>{folder}/sessions
sleep {seconds}
exec ssh -T -F {folder}/lab/client/ssh_config "$@"
"""


def main() -> None:
    programs = dict(zip(("", ", the other"), (HSMCTL, *map(os.path.abspath, sys.argv[1:])), strict=False))
    with ExitStack() as stack:
        labs = {suffix: stack.enter_context(scratch_lab(program)) for suffix, program in programs.items()}
        for lab in labs.values():
            lab.up(hsms=3, clients=2, seed_keys=2, delay=0)
            lab.use_ordinary_context()
            lab.run("key", "generate", "ec", "--label", "signer", "--for", "sign")
            use_exec(lab)
        print(f"each session takes {START_SECONDS} s to start (goal: a check opens at most 2 to a host)")
        for what, words in {
            "sync check": ["sync", "check"],
            "--via each-hsm": ["sync", "check", "--via", "each-hsm"],
            "key sign": ["key", "sign", "signer", __file__, "--out", "-"],
            "net probe": ["net", "probe"],
        }.items():
            rounds = [[measure(lab, words) for lab in labs.values()] for _ in range(ROUNDS)]
            for suffix, runs in zip(labs, zip(*rounds, strict=True), strict=True):
                report(what + suffix, runs)
        for suffix, lab in labs.items():
            hsm = lab.output("hsm", "list", "-o", "name").split()[0]
            lab.output("lab", "fault", "inject", "node-down", "--hsm", hsm)
            words = ["hsm", "replace", hsm, "--repair", "--update-clients", "--confirm", lab.clusters[0][-6:]]
            words += ["--allow-last-copy", "benchmark"]  # or the dead HSM would be kept
            report("a repair" + suffix, [measure(lab, words)])


def use_exec(lab: ScratchLab) -> None:
    session = lab.folder / "session"
    session.write_text(SESSION.format(folder=lab.folder, seconds=START_SECONDS))
    session.chmod(0o700)
    config = lab.folder / "config.toml"
    config.write_text(
        re.sub(r'(?m)^(name = "app\d"\n)host = (".*")', rf'\1exec = ["{session}", \2]', config.read_text())
    )


def measure(lab: ScratchLab, words: list[str]) -> tuple[Cost, Counter[str]]:
    """The cost of a command, and its sessions by host."""
    log = lab.folder / "sessions"
    log.write_text("")
    return run([lab.program, *words], lab.fresh_runner()), Counter(sorted(log.read_text().split()))


def report(what: str, runs: Sequence[tuple[Cost, Counter[str]]]) -> None:
    costs, sessions = zip(*runs, strict=True)
    most = max(sessions, key=Counter.total)
    counts = ", ".join(f"{host} {count}" for host, count in most.items())
    show(what, median(costs), f"sessions: {most.total()} ({counts})")


if __name__ == "__main__":
    main()
