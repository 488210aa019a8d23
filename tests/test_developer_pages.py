"""The Python examples of the recipes run in the files that the page names, and the pages name only files that exist."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, World, three_hsms

from hsmctl.base.errors import Conflict
from hsmctl.base.manual_pages import DEVELOPER_PAGES, manual_text
from hsmctl.change.action import served_by
from hsmctl.change.operations import Playbook
from hsmctl.cluster import backups, hsms
from hsmctl.cluster.commands import hsm
from hsmctl.posture.rules import backup_rules
from hsmctl.posture.rules.judge import EVERY_RULE

ROOT = Path(__file__).parents[1]
COMMAND, STEP, RULE, ERROR = re.findall(r"(?s)```python\n(.*?)```", "".join(map(manual_text, DEVELOPER_PAGES)))


def run_in(module, example, **variables):
    """Run an example as if it stood at the end of the module, which stays unchanged. Returns all names."""
    names = vars(module) | variables
    exec(example, names)
    return names


@pytest.fixture
def _with_zones(monkeypatch):
    monkeypatch.setitem(hsm.noun.commands, "zones", run_in(hsm, COMMAND)["count_zones"])


@pytest.mark.usefixtures("_with_zones")
def test_the_new_command_prints_a_table():
    assert hsmctl(World(), "hsm", "zones").out.split()[:4] == ["ZONE", "HSMS", three_hsms().hsms[0].zone, "1"]


@pytest.mark.usefixtures("_with_zones")
def test_the_new_command_answers_in_json():
    rows = hsmctl(World(), "hsm", "zones", CLUSTER, "--json").document["data"]
    assert rows == [{"zone": member.zone, "hsms": 1} for member in three_hsms().hsms]


def test_the_new_step_is_planned_and_run(tmp_path):
    kind = run_in(backups, STEP)["WaitForBackup"]
    connection = World().hsmctl(folder=tmp_path)
    service = connection.use(backups.Backups)
    step = kind(backup=service.list()[0].backup_id).step("wait until it is READY")
    plan = connection.plan("backup", "wait", None, (step,))
    list(connection.operations.apply(plan, Playbook(actions=served_by(service, kind))))
    (operation,) = connection.operations.all()
    assert (operation.plan.permissions, operation.left) == (("cloudhsm:DescribeBackups",), ())


def test_the_new_rule_is_judged(monkeypatch, tmp_path):
    rule = run_in(backup_rules, RULE)["check_permanent_count"]
    assert rule.rule_id not in EVERY_RULE
    monkeypatch.setitem(EVERY_RULE, "BK-06", replace(rule, rule_id="BK-06"))  # --rule has its choices already
    ran = hsmctl(World(), "posture", "check", "--rule", "BK-06", "--json", folder=tmp_path)
    assert "backups that never expire: 0" in ran.out


def test_the_new_error_suggests_its_command():
    with pytest.raises(Conflict) as raised:
        run_in(hsms, ERROR, hsm_id=HSMS[0], zone="eu-central-1a", cluster_id=CLUSTER)
    assert raised.value.hint.endswith(f"hsmctl hsm list {CLUSTER}")


def test_every_python_file_that_is_named_exists():
    paths = [
        str(path) for folder in ("hsmctl", "screens", "scripts", "tests") for path in (ROOT / folder).rglob("*.py")
    ]
    named = re.findall(r"`([a-z][\w/]*\.py)`", "".join(map(manual_text, DEVELOPER_PAGES)))
    assert [name for name in named if not any(path.endswith(f"/{name}") for path in paths)] == []
