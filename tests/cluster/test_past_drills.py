"""A failed drill counts for its own cluster, until the same backup or a newer one passes a test of what failed."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.world import CLUSTER, NOW, REGION

from hsmctl.aws.cluster import Backup, BackupState
from hsmctl.cluster.rules.backup import BackupAge, Freshness, with_drills
from hsmctl.cluster.rules.past_drills import (
    DRILL_RECORD_KIND,
    DrillCoverage,
    DrillFaults,
    PastDrill,
    failure_of_backup,
    has_failed_twice,
    next_drill,
    past_drills,
    rechecked_failures,
    unresolved_failure,
)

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
    assert next_drill(FAILED, newest, REGION).startswith("after the next backup") is waits
    assert next_drill(FAILED, None, REGION).startswith("after the next backup")


@pytest.mark.parametrize(
    ("freshness", "shown"), [(Freshness.FRESH, Freshness.DRILL_FAILED), (Freshness.OLD, Freshness.OLD)]
)
def test_a_failed_drill_spoils_a_fresh_backup_and_does_not_hide_an_old_one(freshness, shown):
    age = BackupAge(cluster_id=CLUSTER, freshness=freshness, newest=None, age=None)
    assert with_drills(age, [FAILED]).freshness is shown


@pytest.mark.parametrize(("passed_manifest", "is_twice"), [("same", False), ("other", True)])
def test_a_failure_before_a_pass_with_the_same_manifest_is_not_counted(passed_manifest, is_twice):
    newest = replace(FAILED, manifest_sha256="same")
    passed = replace(newest, backup_at=NOW - HOUR, passed=True, manifest_sha256=passed_manifest)
    oldest = replace(newest, backup_at=NOW - 2 * HOUR)
    assert has_failed_twice(newest, [newest, passed, oldest]) is is_twice


FAULTS = DrillFaults(manifest_at=NOW, entries={"0x01": "digest"}, owners=("payments",))
COMPARED = replace(FAILED, drill_id="first", region=REGION, faults=FAULTS)
RECHECK = replace(COMPARED, drill_id="second", passed=True, faults=None, rechecked=frozenset({"first"}))
ORIGINAL = Backup(backup_id="backup-1", state=BackupState.READY)
COPY = Backup(backup_id="backup-copy", state=BackupState.READY, source_backup="backup-1")
COVERAGE = DrillCoverage(
    backup_at=NOW + HOUR,
    manifest_at=NOW,
    restored_digests=frozenset({"digest"}),
    matched_ids=frozenset(),
    untested_ids=frozenset(),
    unlisted_users=frozenset(),
    has_count=True,
)
WITHOUT_OWNER = {"unlisted_users": frozenset({"payments"})}


@pytest.mark.parametrize(
    ("faults", "coverage", "is_rechecked"),
    [
        ({"has_more_entries": True}, {}, True),
        ({"has_more_entries": True}, {"manifest_at": NOW - HOUR}, False),
        ({"has_more_entries": True}, WITHOUT_OWNER, False),
        ({"entries": {"0x01": "changed since"}}, WITHOUT_OWNER, False),
        ({"entries": {"0x01": "changed since"}}, {**WITHOUT_OWNER, "matched_ids": frozenset({"0x01"})}, True),
        ({"lacks_counted_keys": True}, {"has_count": False}, True),
        ({"lacks_counted_keys": True}, {**WITHOUT_OWNER, "backup_at": NOW}, True),
    ],
    ids=[
        "many keys",
        "many keys, older manifest",
        "many keys, owner not listed",
        "a shared key is no longer seen",
        "a shared key matches",
        "counted keys are now listed",
        "the same count again",
    ],
)
def test_what_a_drill_has_rechecked(faults, coverage, is_rechecked):
    failed = replace(COMPARED, faults=replace(FAULTS, **faults))
    assert bool(rechecked_failures(CLUSTER, replace(COVERAGE, **coverage), [failed])) is is_rechecked


@pytest.mark.parametrize(
    ("failed", "passed", "still_failed"),
    [(ORIGINAL, ORIGINAL, []), (ORIGINAL, COPY, [ORIGINAL]), (COPY, ORIGINAL, [COPY]), (COPY, COPY, [])],
)
def test_a_backup_and_its_copy_do_not_vouch_for_each_other(failed, passed, still_failed):
    drills = [replace(RECHECK, backup_id=passed.backup_id), replace(COMPARED, backup_id=failed.backup_id)]
    assert [backup for backup in (ORIGINAL, COPY) if failure_of_backup(backup, drills)] == still_failed


def test_a_copys_failure_of_an_earlier_release_ends_with_a_pass_of_the_original():
    drills = [replace(FAILED, passed=True, region=REGION), replace(FAILED, backup_id=COPY.backup_id)]
    assert failure_of_backup(COPY, drills) is None
    assert unresolved_failure(CLUSTER, drills) is None


def test_a_weaker_failure_does_not_replace_an_earlier_one():
    weaker = replace(COMPARED, drill_id="weaker")
    drills = [replace(RECHECK, rechecked=frozenset({"weaker"})), weaker, COMPARED]
    assert unresolved_failure(CLUSTER, drills) == COMPARED


def test_a_failure_with_garbled_faults_is_still_reported():
    result = {"cluster_id": CLUSTER, "backup_id": "b", "verdict": "failed", "says": "no"}
    times = dict.fromkeys(("at", "backup_at"), NOW.isoformat())
    records = [{"kind": DRILL_RECORD_KIND, "result": result | times, "faults": {"entries": 7}}]
    assert unresolved_failure(CLUSTER, past_drills(records))
