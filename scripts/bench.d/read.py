"""A lab of 32 HSMs and every kind of sync check on it, beside a C program and pkcs11-tool.

    scripts/bench read [KEYS [MORE_KEYS...]]    1,000 seed keys by default; further numbers show the growth

Checks of the first lab are the medians of five alternating runs; those of further labs run once. CPU time includes
the lab's supervisor and HSMs. The C program (read.c) asks for the same attributes as hsmctl's agent. It and
pkcs11-tool read copies of four of the equal tokens, one after the other, and their time is multiplied by eight. They
have to open each token first, whereas the lab's HSMs are running.

The labs are in TMPDIR. One with 10,000 keys has a million files and takes 4 GB of memory.
"""

import json
import shlex
import shutil
import statistics
import sys
from pathlib import Path

from measuring import Cost, ScratchLab, median, run, scratch_lab, show, show_growth, total

from hsmctl.lab.context import CRYPTO_USER
from hsmctl.lab.hsm.softhsm import module_path, object_files

HSMS, COPIES, ROUNDS = 32, 4, 5
CHECK = ("sync", "check", "--timeout", "20m")
BY_NODE = (*CHECK, "--via", "lab-node")
AWS_SECONDS, SESSION_SECONDS, HSM_SECONDS, BYTES_PER_SECOND = 0.15, 1.0, 0.002, 5e6
"""Assumed for a real cluster: a request to AWS, the start of cloudhsm-cli, a request to an HSM, and SSH."""


def main() -> None:
    keys, *more = map(int, sys.argv[1:] or ["1000"])
    with scratch_lab() as lab:
        objects, up = started(lab, keys)
        small = (up, *compared(lab))
        real_cluster(lab, objects)
    for keys in more:
        with scratch_lab() as lab:
            many, up = started(lab, keys)
            show("sync check", check := lab.run(*CHECK))
            show("sync check --via lab-node", by_node := lab.run(*BY_NODE))
        for what, *costs in zip(("lab up", "sync check", "--via lab-node"), small, (up, check, by_node), strict=True):
            show_growth(what, many / objects, *costs)


def started(lab: ScratchLab, keys: int) -> tuple[int, Cost]:
    """Start the lab; the objects on each HSM, and the cost."""
    up = lab.up(hsms=HSMS, azs=4, seed_keys=keys)
    objects = len(list(object_files(next(lab.home.glob(f"nodes/*/tokens/{CRYPTO_USER}")))))
    print(f"{HSMS} HSMs, {keys:,} seed keys, {objects:,} objects")
    show("lab up", up, "(goal 60 s with 1,000 keys)")
    return objects, up


def compared(lab: ScratchLab) -> tuple[Cost, Cost]:
    """Print the checks beside their peers; the costs of the first default check and the first by lab-node."""
    program, copies = lab.folder / "read", copied(lab)
    run(["gcc", "-O2", "-o", program, Path(__file__).with_name("read.c"), "-ldl"])

    def in_c(**variables: str) -> Cost:
        return total([run([program, module_path(), *copy], variables) for copy in copies], HSMS // COPIES)

    ways = {
        "check": lambda: lab.run(*CHECK),
        "fast": lambda: lab.run(*BY_NODE),
        "c": in_c,
        "tool": lambda: total([by_pkcs11_tool(*copy) for copy in copies], HSMS // COPIES),
        "deep": lambda: lab.run(*BY_NODE, "--deep", "--require", "proved"),
        "deep c": lambda: in_c(USE="1"),
    }
    rounds = [{name: way() for name, way in ways.items()} for _ in range(ROUNDS)]
    cost = {name: median([each[name] for each in rounds]) for name in ways}

    def ratio(over: str, under: str) -> str:
        return f"{statistics.median(each[over].seconds / each[under].seconds for each in rounds):.2f}"

    show("sync check", cost["check"], f"the first took {rounds[0]['check'].seconds:.2f} s (goal 8 s)")
    show("sync check --via lab-node", cost["fast"], f"the first took {rounds[0]['fast'].seconds:.2f} s")
    show("C program", cost["c"], f"lab-node takes {ratio('fast', 'c')} of it (goal 0.5)")
    show("pkcs11-tool -O", cost["tool"], f"lab-node is {ratio('tool', 'fast')} x as fast (goal 8)")
    show("sync check --via lab-node --deep", cost["deep"], f"{ratio('deep', 'fast')} x lab-node (goal 2)")
    show(
        "C program that uses each key",
        cost["deep c"],
        f"--deep, which also verifies, takes {ratio('deep', 'deep c')} of it",
    )
    return rounds[0]["check"], rounds[0]["fast"]


def copied(lab: ScratchLab) -> list[tuple[str, str, str]]:
    """Label, PIN and configuration of copies of some tokens."""
    found = []
    for node in sorted(lab.home.glob("nodes/*"))[:COPIES]:
        place = lab.folder / node.name
        shutil.copytree(node / "tokens", place / "tokens")
        (place / "softhsm2.conf").write_text(f"directories.tokendir = {place / 'tokens'}\n")
        pin = json.loads((node / "node.json").read_text())["tokens"][CRYPTO_USER]["pin"]
        found.append((node.name, pin, str(place / "softhsm2.conf")))
    return found


def by_pkcs11_tool(label: str, pin: str, configuration: str) -> Cost:
    words = ["--module", module_path(), "--login", "--pin", pin, "--token-label", label, "-O"]
    return run(["pkcs11-tool", *words], {"SOFTHSM2_CONF": configuration})


def real_cluster(lab: ScratchLab, objects: int) -> None:
    """Count the requests of a default check, and estimate its time on AWS.

    How cloudhsm-cli asks the HSMs is not documented. Assumed is one request for each object and HSM, to all HSMs at the
    same time or to one after the other.
    """
    requests, sessions = recorded_check(lab)
    commands, size = sum(each.count(b'"error_code"') for each in sessions), sum(map(len, sessions))
    print(
        f"  sync check: {requests} requests to AWS; {len(sessions)} sessions of cloudhsm-cli"
        f" with {commands} commands and {size / 1e6:.1f} MB of answers"
    )
    fixed = requests * AWS_SECONDS + len(sessions) * SESSION_SECONDS + size / BYTES_PER_SECOND
    least, most = (fixed + (commands + objects) * turns * HSM_SECONDS for turns in (1, HSMS))
    print(f"  estimate for a real cluster: {least:.0f} s if HSMs are asked in parallel, {most:.0f} s if in turn")


def recorded_check(lab: ScratchLab) -> tuple[int, list[bytes]]:
    """The number of requests to AWS in a default check, and what each session of cloudhsm-cli printed."""
    launcher = lab.home / "client/opt/cloudhsm/bin/cloudhsm-cli"
    launcher.write_text(f"{launcher.read_text().rstrip()} | tee {shlex.quote(str(lab.folder))}/session.$$\n")
    return lab.data(*CHECK)["aws_requests"], [path.read_bytes() for path in lab.folder.glob("session.*")]


if __name__ == "__main__":
    main()
