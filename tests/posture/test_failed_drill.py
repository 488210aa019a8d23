"""A backup that failed a restore drill is a problem in monitoring, and `posture check` never relies on it."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.command_run import hsmctl
from support.world import CLUSTER, NOW, REGION, World

from hsmctl.cluster.rules.past_drills import DRILL_RECORD_KIND
from hsmctl.status.rules.problem import StatusSeverity

OLDER, OTHER_REGION = "backup-aaaaaaaaaaa", "eu-west-1"


@pytest.fixture
def world() -> World:
    """A cluster with two backups, and another region without copies."""
    here = World()
    (newest,) = here.plane.backup_list
    here.plane.backup_list = (newest, replace(newest, backup_id=OLDER, created=NOW - timedelta(hours=30)))
    here.copies = []
    other = SimpleNamespace(backups=lambda: here.copies)
    here.aws.regions = lambda: [REGION, OTHER_REGION]
    here.aws.plane_in = lambda region, _: here.plane if region == REGION else other
    return here


def fail_drill(world: World) -> None:
    newest = world.plane.backup_list[0]
    result = {"cluster_id": CLUSTER, "backup_id": newest.backup_id, "backup_at": newest.created, "at": NOW}
    world.journal.append(DRILL_RECORD_KIND, {"result": {**result, "verdict": "failed", "says": "1 key is missing"}})


def observed(world: World, rule: str):
    ran = hsmctl(world, "posture", "check", "--rule", rule, "-o", "json")
    return ran.document["data"]["rules"][0]["observations"][0]


def test_metrics_and_nagios_show_it(world: World, tmp_path: Path) -> None:
    assert hsmctl(world, "status", "-o", "nagios").code == 0
    fail_drill(world)
    hsmctl(world, "metrics", "write", str(tmp_path / "hsmctl.prom"))
    lines = (tmp_path / "hsmctl.prom").read_text().splitlines()
    (finding,) = (line for line in lines if line.startswith("hsmctl_finding_level") and 'about="drill"' in line)
    (cluster,) = (line for line in lines if line.startswith("hsmctl_cluster_level"))
    assert float(finding.split()[-1]) == float(cluster.split()[-1]) == StatusSeverity.CRITICAL.level
    nagios = hsmctl(world, "status", "-o", "nagios")
    assert nagios.code == 2
    assert all(word in nagios.out.splitlines()[0] for word in ("CRITICAL", "restore test"))


@pytest.mark.parametrize("rule", ["BK-03", "BK-06"])
def test_a_fix_names_the_newest_backup_that_did_not_fail(rule: str, world: World) -> None:
    assert world.plane.backup_list[0].backup_id in observed(world, rule)["fix"]
    fail_drill(world)
    assert OLDER in observed(world, rule)["fix"]


def test_a_copy_of_it_does_not_count(world: World) -> None:
    newest, arn = world.plane.backup_list[0], f"arn:aws:cloudhsm:{OTHER_REGION}:111122223333:backup/backup-copy"
    source = {"source_backup": newest.backup_id, "source_cluster": CLUSTER, "source_region": REGION}
    world.copies.append(replace(newest, backup_id="backup-copy", arn=arn, **source))
    assert observed(world, "BK-03")["outcome"] == "kept"
    fail_drill(world)
    assert observed(world, "BK-03")["fix"] == f"hsmctl backup copy {OLDER} --to {OTHER_REGION}"
