"""A failed drill counts for its own cluster, until the same backup or a newer one passes."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import CLUSTER, NOW

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.cluster.rules.backup import BackupAge, Freshness, with_drills
from hsmctl.cluster.rules.past_drills import PastDrill, next_drill, unresolved_failure

HOUR = timedelta(hours=1)
FAILED = PastDrill(
    cluster_id=CLUSTER, backup_id="backup-1", backup_at=NOW, at=NOW, passed=False, says="a key is missing"
)


@pytest.mark.parametrize(
    ("later", "resolved"),
    [({}, True), ({"backup_at": NOW - HOUR}, False), ({"cluster_id": "cluster-other"}, False)],
    ids=["the same backup", "an older backup", "another cluster"],
)
def test_which_passed_drill_resolves_a_failure(later, resolved):
    drills = [replace(FAILED, passed=True, **later), FAILED]
    assert unresolved_failure(CLUSTER, drills) == (None if resolved else FAILED)


@pytest.mark.parametrize(("created", "waits"), [(NOW + HOUR, False), (NOW, True), (None, True)])
def test_the_next_drill_waits_for_a_newer_backup(created, waits):
    newest = Backup(backup_id="backup-2", state=BackupState.READY, created=created)
    assert next_drill(FAILED, newest).startswith("after the next backup") is waits
    assert next_drill(FAILED, None).startswith("after the next backup")


@pytest.mark.parametrize(
    ("freshness", "shown"), [(Freshness.FRESH, Freshness.DRILL_FAILED), (Freshness.OLD, Freshness.OLD)]
)
def test_a_failed_drill_spoils_a_fresh_backup_and_does_not_hide_an_old_one(freshness, shown):
    age = BackupAge(cluster_id=CLUSTER, freshness=freshness, newest=None, age=None)
    assert with_drills(age, [FAILED]).freshness is shown
