"""scripts/acceptance without arguments: the whole run on a lab of its own, and its report."""

import json
import re
from types import SimpleNamespace

import pytest
from support.acceptance.lent_account import SCRIPT
from support.forked_runs import own_folder, require, shell

from acceptance_run.findings import UNTESTABLE, assumption_names

pytestmark = [pytest.mark.extended, pytest.mark.time_limit(1200)]

NOT_IN_THE_LAB = {"quotas", "ml-dsa", "parallel-hsms"}
"""The lab has no Service Quotas and no ML-DSA, and may create HSMs faster than the run looks."""


@pytest.fixture(scope="module")
def run():
    require("sshd", "openssh-server")
    with own_folder() as folder:
        printed = shell(str(SCRIPT), seconds=1100).stdout
        (path,) = folder.glob(".local/state/hsmctl-acceptance/lab/*/report.json")
        text = path.read_text()
        yield SimpleNamespace(printed=printed, folder=path.parent, text=text, report=json.loads(text))


def test_every_step_passes_and_has_its_time(run):
    assert {step["outcome"] for step in run.report["steps"]} == {"passed"}
    assert all(step["seconds"] >= 0 for step in run.report["steps"])


def test_nothing_is_left(run):
    assert "No HSM or cluster of the run is left: 0.00 USD per hour" in run.printed
    assert {kind for kind, count in run.report["left"].items() if count} == {"pending_backups"}


def test_the_log_has_the_result_of_the_clean_up(run):
    assert "No HSM or cluster of the run is left" in (run.folder / "output.log").read_text()


def test_the_lab_confirms_nothing(run):
    assert [row["name"] for row in run.report["assumptions"]] == assumption_names()
    assert {row["verdict"] for row in run.report["assumptions"]} == {"not tested"}
    assert "confirms nothing about AWS" in run.printed


def test_every_other_assumption_is_seen_to_hold_or_observed(run):
    unseen = {row["name"] for row in run.report["assumptions"] if not {"holds_on_lab", "observed_on_lab"} & {*row}}
    assert unseen - NOT_IN_THE_LAB == UNTESTABLE.keys()


def test_the_report_includes_that_of_doctor(run):
    assert run.report["doctor"]["cli"]


def test_the_report_has_no_name_or_id(run):
    record = json.loads((run.folder / "record.json").read_text())
    names = [record["run_id"], record["account_id"], "acceptance-lab", "app1", "us-east", str(run.folder.parents[4])]
    assert [name for name in names if name in run.text] == []
    ids = r"\b(?:hsm|cluster|backup)-[a-z2-7]{11}\b|\b(?:sg|i|subnet)-[0-9a-f]{17}|\b127\.\d+\.\d+\.\d+"
    assert re.findall(ids, run.text) == []


@pytest.mark.parametrize("name", ["user.password", "admin.password", "ca.passphrase"])
def test_no_secret_is_printed_reported_or_logged(run, name):
    secret = (run.folder / name).read_text().strip()
    assert secret not in run.text + run.printed + (run.folder / "output.log").read_text()


def test_the_folder_is_private(run):
    assert run.folder.stat().st_mode & 0o077 == 0
