"""The laws of `test_laws_of_checks.py` through an ordinary context on a live lab, whose HSMs tell the truth."""

import subprocess
from contextlib import ExitStack
from functools import partial

import pytest
from support.forked_runs import ANY, data, hsmctl
from support.lab.rehearsal import rehearsal

from hsmctl.base.settings.entries import CliMode
from hsmctl.host.io.cli_trial import cli_trial

pytestmark = [
    pytest.mark.extended,
    pytest.mark.xdist_group("laws of checks"),
    pytest.mark.parametrize("mode", [CliMode.INTERACTIVE, CliMode.SINGLE]),
]
KEY = "db-kek-000"
OPTIONS = ("--baseline keys.json", "--deep --yes", "--min-copies 1", "--via each-hsm")
_UNTIL_EXIT = ExitStack()


@pytest.fixture(scope="module")
def faulty_hsm():
    """It has another value of a key."""
    with rehearsal("--hsms 3 --seed-keys 1") as lab:
        lab.add_settings('deep_allow = ["*"]')
        hsmctl("sync check --save-baseline keys.json")
        hsm_id = data("hsm list", "[].hsm_id")[-1]
        hsmctl(f"lab fault inject key-different --hsm {hsm_id} --key {KEY}")
        assert data("--lab sync check --via lab-node", "differences[].label", codes=(1,)) == [KEY]
        yield hsm_id


def check(options, mode, listener=lambda _: None):
    return hsmctl(f"sync check {options}", ANY, prepare=partial(_UNTIL_EXIT.enter_context, cli_trial(mode, listener)))


@pytest.mark.usefixtures("faulty_hsm")
@pytest.mark.parametrize("options", OPTIONS)
def test_every_option_finds_the_difference(options, mode):
    ended = check(options, mode)
    assert ended.code == 1, ended.text
    assert KEY in ended.out


@pytest.mark.parametrize("last_read", ["cluster hsm-info", "key list"])
def test_an_hsm_that_drops_out_takes_no_problem_with_it(faulty_hsm, last_read, mode):
    injections = [["hsmctl", "lab", "fault", "inject", "node-down", "--hsm", faulty_hsm]]

    def fail_once(exchange):
        if exchange.command == last_read and injections:
            subprocess.run(injections.pop(), capture_output=True, check=True)

    assert check("", CliMode.INTERACTIVE).code == 1
    ended = check("--require-keys", mode, fail_once)
    status = hsmctl("status", ANY)
    fault_id = data("lab fault list", "faults[-1].fault_id")
    hsmctl(f"lab fault clear {fault_id}")
    assert ended.code in (1, 6), ended.text
    assert KEY in status.out
