"""scripts/acceptance passes on a lab with the delays of a slow account, within its own time limits."""

import json

import pytest
from support.acceptance.lent_account import SCRIPT
from support.forked_runs import own_folder, require, shell

pytestmark = pytest.mark.slow


def test_the_run_passes_on_a_slow_lab():
    require("sshd", "openssh-server")
    with own_folder() as folder:
        shell(f"{SCRIPT} --slow", seconds=3600)
        runs = folder / ".local/state/hsmctl-acceptance/lab"
        (report,) = runs.glob("*/report.json")
        assert {step["outcome"] for step in json.loads(report.read_text())["steps"]} == {"passed"}
