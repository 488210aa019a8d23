"""Law 15: the four main jobs and the repairs end alike with stored and with typed passwords, in a real terminal."""

import re
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import pytest
from support.forked_runs import ANY, Operator, data, hsmctl, shell
from support.lab.rehearsal import rehearsal

pytestmark = [pytest.mark.slow, pytest.mark.release(share=1)]

PASSWORDS = {"admin": "typed-for-admin-7341", "ops_cu": "typed-for-ops-9052"}
PROMPT = re.compile(r"^(?:\x1b\[K|\r)*(new |current )?password of (\w+)[^\n]*: ", re.MULTILINE)
JOBS = (
    "cluster up orders --hsms 2 --ca-key-out ca.key --ca-passphrase-file passphrase --save",
    "key generate EC --label release --for sign",
    "key generate AES --label kek",
    "key sign release passphrase --der --out signature",
    "sync check",
    "net explain",
)
REPLACE = "hsm replace {hsm} --repair --wait-for-copy 0s --update-clients"
REPAIRS = {
    "key-missing --key kek": REPLACE,
    "key-attribute --key kek": "sync repair kek --set extractable=false",
    "user-missing --user ops_cu": "user repair ops_cu",
    "user-locked --user ops_cu": "user unlock ops_cu",
    "client-stale": "client configure app1",
    "hsm-degraded": REPLACE,
    "node-down": REPLACE,
}
"""By the fault, the command of hsmctl that repairs it."""


class Typist(Operator):
    def answer(self, line, *, hidden):
        if hidden and (prompt := PROMPT.search(line)):
            return self.passwords[prompt[2]]
        return super().answer(line, hidden=hidden)


class Day:
    """The commands of one operator, each with its exit code, verdict, and the numbers of HSMs bought and deleted."""

    def __init__(self):
        self.outcomes = []
        self.prompts = {}
        self.hsm_ids = []
        self.faulty_id = ""

    def run(self, line):
        ended = hsmctl(line.format(hsm=self.faulty_id), ANY, operator=Typist(PASSWORDS, confirms=True))
        before = {*self.hsm_ids}
        self.hsm_ids = data("hsm list", "[].hsm_id")
        verdict = data("sync history", "[-1].verdict") if line.startswith("sync check") else ""
        self.outcomes.append((line, ended.code, verdict, len({*self.hsm_ids} - before), len(before - {*self.hsm_ids})))
        self.prompts[len(self.outcomes), line] = Counter(PROMPT.findall(ended.text))
        return ended.code

    def repair(self, fault, line):
        self.faulty_id = self.hsm_ids[0]
        hsmctl(f"lab fault inject {fault} --hsm {self.faulty_id}")
        if fault == "node-down":
            wait_until_unhealthy()
        alarm = self.run("sync check --via each-hsm" if fault.startswith("key-") else "sync check")
        assert alarm or line == REPLACE, fault  # a failed HSM can be only a warning
        if fault == "node-down":  # nobody can list the keys of a dead HSM, so it is kept until the risk is accepted
            assert self.run(line) == 6
            line += " --allow-last-copy rehearsal"
        assert self.run(line) == 0, fault
        if line.startswith("sync repair"):
            hsmctl("sync hold release orders --reason repaired")
        assert self.run("sync check") == 0, fault
        hsmctl("lab fault clear --all")


def wait_until_unhealthy():
    deadline = time.monotonic() + 300
    while "--repair" not in hsmctl("status", ANY).text:
        assert time.monotonic() < deadline
        time.sleep(5)


def work(settings):
    """Run everything on a lab of its own, with `prompt` for these settings."""
    with rehearsal("--empty --zones 2") as lab:
        shell("umask 077; echo correct horse battery > passphrase")
        for setting in settings:
            hsmctl(f"config set {setting} prompt")
        day = Day()
        for line in JOBS:
            assert day.run(line) == 0, line
        for fault, line in REPAIRS.items():
            day.repair(fault, line)
        return day, files_with_a_password(lab.folder)


def files_with_a_password(folder: Path):
    """The lab's HSMs are not hsmctl's files."""
    files = (path for path in folder.rglob("*") if path.is_file() and not path.is_relative_to(folder / "lab" / "nodes"))
    return [path for path in files if any(password.encode() in path.read_bytes() for password in PASSWORDS.values())]


def test_typed_passwords_change_no_outcome():
    with ProcessPoolExecutor(2, get_context("fork")) as processes:
        (typed, leaks), (stored, _) = processes.map(work, [("password", "passwords.admin"), ()])
    assert typed.outcomes == stored.outcomes
    assert not any(stored.prompts.values())
    assert any(typed.prompts.values())
    for command, prompts in typed.prompts.items():
        for (kind, user), count in prompts.items():
            is_set = kind != ""  # `user repair` sets the current password where the user is missing
            assert count == (2 if is_set else 1), (command, kind, user)
    assert leaks == []
