"""`backup drill` through the lab's client host tells good backups from bad ones and leaves nothing, even if killed."""

import math
import os
import pwd
from collections.abc import Iterator
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
from slow.interruptions import around_journal_records, die
from slow.lab_records import journal, requests
from support.forked_runs import CLIENT, KILLED, data, hsmctl, own_lab, require, shell

pytestmark = pytest.mark.slow


@pytest.fixture
def confirm() -> Iterator[str]:
    """A lab with a signed manifest and a backup; yields the option that confirms a drill."""
    require("openssl", "openssl")
    with own_lab("--hsms 2 --seed-keys 20"):
        shell("openssl genrsa -out key.pem 2048")
        hsmctl("key generate AES --size 256 --label payroll")
        cluster = data("recovery manifest --sign key.pem", "cluster_id")
        hsmctl("lab fault inject backup-taken")
        yield f"--confirm {cluster[-6:]}"


def test_good_and_bad_backups(confirm: str) -> None:
    drill(confirm, 0, [])
    hsmctl("lab fault inject backup-taken")
    hsmctl("lab fault inject backup-key-missing --key payroll")
    drill(confirm, 1, ["payroll"])
    hsmctl("lab fault clear --all")
    hsmctl("lab fault inject backup-damaged")
    drill(confirm, 1, [])
    advised = journal("backup-drill")[-1]["result"]["fix"].removeprefix("hsmctl backup drill")
    drill(confirm + advised, 0, [])


def test_a_cloudhsm_cli_that_reads_only_its_own_configuration(confirm: str) -> None:
    cli = CLIENT / "bin/cloudhsm-cli"
    cli.write_text(cli.read_text().replace("exec ", "unset CLOUDHSM_CONFIG_FILENAME\nexec "))
    drill(confirm, 0, [])


def test_a_drill_that_is_killed_in_any_step_is_resumed(confirm: str, scale: float) -> None:
    before = resources()
    hsmctl(f"backup drill {confirm}")
    moments = [(step, after) for step, seconds in durations().items() for after in (0, seconds / 2, None)]
    for step, after in moments[:: math.ceil(1 / scale)]:
        counts = made()
        hsmctl(f"backup drill {confirm}", [KILLED], prepare=partial(die_in, step, after))
        for operation in data("operation list", "[].operation_id"):
            hsmctl(f"operation resume {operation} {confirm}")
        assert made() == [count + 1 for count in counts], (step, after)
        assert resources() == before, (step, after)


def drill(options: str, code: int, missing: list[str]) -> None:
    before = resources()
    hsmctl(f"backup drill {options}", [code])
    assert [each["name"] for each in journal("backup-drill")[-1]["result"]["differences"]] == missing
    assert resources() == before


def durations():
    """The seconds that each step of the last operation took."""
    started, done = (
        {each["number"]: datetime.fromisoformat(each["at"]) for each in journal(kind) if each["operation"] == last}
        for last in [journal("operation-started")[-1]["operation"]]
        for kind in ("step-started", "step-done")
    )
    return {step: (done[step] - at).total_seconds() for step, at in started.items()}


def die_in(step: int, seconds: float | None) -> None:
    """Die some seconds after a step has started, and at the latest just before it is recorded as done."""

    def before(record: dict) -> None:
        if (record["kind"], record.get("number")) == ("step-done", step):
            die()

    def after(record: dict) -> None:
        if record.get("number") == step and seconds is not None:
            die(seconds)

    around_journal_records(before, after)


def resources():
    """Everything that a drill could leave, or take away."""
    home = Path(pwd.getpwuid(os.getuid()).pw_dir)  # of a login on the client host
    return (
        [each["cluster_id"] for each in data("cluster list")],
        [each["backup_id"] for each in data("backup list") if each["state"] != "pending_deletion"],
        sorted(Path("lab/nodes").iterdir()),
        sorted([*home.glob(".hsmctl-drill-*"), *Path().rglob(".hsmctl-drill-*")]),
        (CLIENT / "etc/cloudhsm-cli.cfg").read_text(),
        data("operation list"),
    )


def made():
    """How many clusters and HSMs the lab was asked to create, and how many drills have passed."""
    passed = sum(each["result"]["verdict"] == "passed" for each in journal("backup-drill"))
    return [*(requests(name).total() for name in ("CreateCluster", "CreateHsm")), passed]
