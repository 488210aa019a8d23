"""A lab under an account that sshd refuses, and with an sshd that does not start."""

import os

import pytest
from support.forked_runs import data, hsmctl, own_folder, own_lab

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("account", ["nobody", "no-such-account"])
def test_the_keys_are_checked_through_the_local_client(monkeypatch, account):
    monkeypatch.setenv("LOGNAME", account)
    with own_lab("--hsms 2 --seed-keys 2"):
        assert data("lab status", "client_host.state") == "refused"
        hsmctl("--lab sync check --require-keys", says="No differences found")
        hsmctl("lab context rehearsal", says='name = "local"')


def test_all_links_are_analysed_without_a_login(monkeypatch):
    monkeypatch.setenv("LOGNAME", "no-such-account")
    with own_lab("--network all --hsms 1 --seed-keys 0"):
        hsmctl("net links", says="4 links up")


def test_further_hosts_are_refused_with_the_cause(monkeypatch):
    monkeypatch.setenv("LOGNAME", "no-such-account")
    with own_folder():
        hsmctl("lab up --clients 2", (ExitCode.CONFLICT,), says="Invalid user no-such-account")


def test_a_lab_whose_sshd_has_ended_is_not_ready():
    with own_lab("--empty"):
        folder = data("lab status", "folder")
        hsmctl("lab down")
        os.truncate(f"{folder}/client/host_key", 0)
        hsmctl("lab up --empty", (ExitCode.UNKNOWN,), says="client host app1 did not start")
