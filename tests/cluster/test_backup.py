"""Tests copying, deleting, sharing and checking backups."""

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from support import world
from support.changes.meanwhile import connect, race
from support.changes.scenes import BACKUP
from support.cluster.backup_world import FakeBackups
from support.cluster.plan_world import opened, run
from support.command_run import hsmctl
from support.world import CLUSTER, NOW, World

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.cluster_names import ClusterNames
from hsmctl.base.errors import Conflict, ExitCode, Unreachable, UsageError
from hsmctl.cli.change_view import plan_document, plan_lines
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.rules.backup import BackupAction, Freshness, shared_with, sharing_policy
from hsmctl.cluster.rules.past_drills import DRILL_RECORD_KIND
from hsmctl.connection import Connection
from hsmctl.status.status import StatusChecks, StatusOptions

pytest_plugins = ["support.changes.fixtures"]
NEWEST = "backup-q2w3e4r5t6y"
OLDER = "backup-aaaaaaaaaaa"


def two(cluster: Cluster, folder: Path) -> tuple[World, Connection, FakeBackups]:
    """A world whose cluster has two backups."""
    outside, connection = opened(cluster, folder)
    older = Backup(
        backup_id=OLDER, state=BackupState.READY, cluster_id=CLUSTER, created=NOW - timedelta(hours=30), arn="arn:older"
    )
    outside.plane.backup_list = (older, *outside.plane.backup_list)
    backups = connection.use(AwsBackups)
    assert isinstance(backups, FakeBackups)
    return outside, connection, backups


def test_a_copy_is_waited_for_until_it_is_ready(tmp_path: Path) -> None:
    _, connection, backups = two(world.three_hsms(), tmp_path)
    backups.copy(NEWEST, "eu-west-1")
    plan = connection.use(Backups).plan_copy(connection.use(Backups).show(NEWEST), "eu-west-1")
    assert run(connection, plan) == [BackupAction.COPY_BACKUP, BackupAction.WAIT_COPY]
    (operation,) = connection.operations.all()
    assert operation.found["copy_id"] == "backup-copy0000001"
    with pytest.raises(UsageError):
        connection.use(Backups).plan_copy(connection.use(Backups).show(NEWEST), world.REGION)


def test_a_copy_shown_as_deleted_has_failed(tmp_path: Path) -> None:
    _, connection, backups = two(world.three_hsms(), tmp_path)
    backups.becomes = BackupState.DELETED
    with pytest.raises(Conflict, match="failed"):
        run(connection, connection.use(Backups).plan_copy(connection.use(Backups).show(NEWEST), "eu-west-1"))


def test_a_copy_whose_answer_was_lost_is_not_repeated(tmp_path: Path) -> None:
    _, connection, backups = two(world.three_hsms(), tmp_path)
    copy = backups.copy

    def lost(backup_id: str, region: str) -> None:
        copy(backup_id, region)
        raise Unreachable("no answer")

    backups.copy = lost  # type: ignore[method-assign]
    with pytest.raises(Unreachable):
        run(connection, connection.use(Backups).plan_copy(connection.use(Backups).show(NEWEST), "eu-west-1"))
    (operation,) = connection.operations.all()
    list(connection.operations.resume(operation.operation_id, playbook_of(connection, "backup"), confirmed=True))
    assert len(backups.elsewhere["eu-west-1"]) == 1


def test_an_older_backup_is_deleted_and_restored(tmp_path: Path) -> None:
    _, connection, _ = two(world.three_hsms(), tmp_path)
    plan = connection.use(Backups).plan_delete(connection.use(Backups).show(OLDER))
    assert (plan.unmet, plan.confirmation) == ((), OLDER[-6:])
    assert list(plan_lines(plan_document(plan), ClusterNames()))[-2:] == [
        f"▲ 1 delete {OLDER} (cannot be undone after 7 days)",
        f"warning: to cancel the deletion: hsmctl backup undelete {OLDER}",
    ]
    run(connection, plan)
    deleted = connection.use(Backups).show(OLDER)
    assert deleted.state is BackupState.PENDING_DELETION
    undeletion = connection.use(Backups).plan_restore(deleted)
    assert undeletion.title == f"undelete {OLDER}"
    run(connection, undeletion)
    assert connection.use(Backups).show(OLDER).state is BackupState.READY
    assert connection.use(Backups).plan_restore(connection.use(Backups).show(OLDER)).unmet


@pytest.mark.parametrize(
    ("cluster", "name", "why"),
    [
        (world.three_hsms(), NEWEST, "newest READY"),
        (replace(world.three_hsms(), hsms=()), OLDER, "has no HSMs"),
        (replace(world.three_hsms(), state=ClusterState.DELETED), OLDER, "is deleted"),
        (replace(world.three_hsms(), cluster_id="cluster-zzzzzzzzzzz"), OLDER, "is deleted"),
    ],
)
def test_a_backup_that_is_still_needed_cannot_be_deleted(cluster: Cluster, name: str, why: str, tmp_path: Path) -> None:
    outside, connection, _ = two(cluster, tmp_path)
    plan = connection.use(Backups).plan_delete(connection.use(Backups).show(name))
    (unmet,) = plan.unmet
    assert why in unmet.why
    assert ("older backup" in unmet.fix) == (name == NEWEST)
    assert (f"aws cloudhsmv2 delete-backup --backup-id {name}" in unmet.fix) == (why == "is deleted")
    with pytest.raises(Conflict):
        run(connection, plan)
    assert all(backup.state is BackupState.READY for backup in outside.plane.backup_list)


@pytest.mark.parametrize("cluster_id", ["", "cluster-far"])
@pytest.mark.parametrize(
    ("other", "why"),
    [
        ({}, ""),
        ({"state": BackupState.PENDING_DELETION}, "it is the only"),
        ({"source_cluster": "cluster-other", "cluster_id": ""}, "it is the only"),
        ({"created": NOW - timedelta(days=1)}, "it is the newest"),
    ],
)
def test_a_region_keeps_its_newest_copy(cluster_id, other, why, tmp_path: Path) -> None:
    outside, connection = opened(world.three_hsms(), tmp_path)
    source = {"source_region": "eu-west-1", "source_cluster": "cluster-far"}
    copy = Backup(backup_id=OLDER, state=BackupState.READY, cluster_id=cluster_id, created=NOW, **source)
    outside.plane.backup_list = (copy, replace(copy, backup_id=NEWEST, **other))
    unmet = connection.use(Backups).plan_delete(copy).unmet
    assert "".join(check.why for check in unmet).partition(" READY")[0] == why


def test_a_backup_that_became_the_newest_cannot_be_deleted(tmp_path: Path) -> None:
    outside, connection, _ = two(world.three_hsms(), tmp_path)
    plan = connection.use(Backups).plan_delete(connection.use(Backups).show(OLDER))
    outside.plane.backup_list = outside.plane.backup_list[:1]
    with pytest.raises(Conflict, match="newest READY"):
        run(connection, plan)


def test_a_backup_is_retained_and_released(tmp_path: Path) -> None:
    _, connection, _ = two(world.three_hsms(), tmp_path)
    run(connection, connection.use(Backups).plan_retain(connection.use(Backups).show(OLDER), for_ever=True))
    assert connection.use(Backups).show(OLDER).never_expires
    run(connection, connection.use(Backups).plan_retain(connection.use(Backups).show(OLDER), for_ever=False))
    assert not connection.use(Backups).show(OLDER).never_expires


def test_sharing_adds_accounts_and_unsharing_removes_them(tmp_path: Path) -> None:
    _, connection, backups = two(world.three_hsms(), tmp_path)
    for account in ("111122223333", "444455556666"):
        run(connection, connection.use(Backups).plan_share(connection.use(Backups).show(OLDER), [account]))
    assert connection.use(Backups).inspect(OLDER).shared_with == ("111122223333", "444455556666")
    statement = json.loads(backups.policies["arn:older"])["Statement"][0]
    assert set(statement["Action"]) == {"cloudhsm:CreateCluster", "cloudhsm:DescribeBackups"}
    run(connection, connection.use(Backups).plan_unshare(connection.use(Backups).show(OLDER), ["111122223333"]))
    assert connection.use(Backups).inspect(OLDER).shared_with == ("444455556666",)
    with pytest.raises(Conflict, match="not shared with 111122223333"):
        connection.use(Backups).plan_unshare(connection.use(Backups).show(OLDER), ["111122223333"])
    last = connection.use(Backups).plan_unshare(connection.use(Backups).show(OLDER), [])
    run(connection, last)
    run(connection, last)
    assert backups.policies == {}
    with pytest.raises(UsageError, match="12 digits"):
        connection.use(Backups).plan_share(connection.use(Backups).show(OLDER), ["0815"])


@pytest.mark.parametrize(
    ("policy", "accounts"),
    [
        (None, ()),
        ('{"Statement": {"Principal": {"AWS": "arn:aws:iam::111122223333:root"}}}', ("111122223333",)),
        ('{"Statement": [{"Principal": "*"}]}', ("*",)),
        ("not json", ("a policy that is not JSON",)),
    ],
)
def test_the_accounts_of_any_valid_policy_are_read(policy: str | None, accounts: tuple[str, ...]) -> None:
    assert shared_with(policy) == accounts


def drilled(connection: Connection, backup: Backup, verdict: str) -> None:
    result = {"cluster_id": CLUSTER, "backup_id": backup.backup_id, "backup_at": backup.created, "at": NOW}
    connection.journal.append(DRILL_RECORD_KIND, {"result": {**result, "verdict": verdict, "says": "as it is"}})


def test_a_failed_drill_counts_until_that_backup_or_a_newer_one_passes(tmp_path: Path) -> None:
    _, connection, _ = two(world.three_hsms(), tmp_path)
    service, clusters = connection.use(Backups), connection.account.clusters()
    newest, older = service.list()
    for backup, verdict in ((newest, "failed"), (newest, "unknown"), (older, "passed")):
        drilled(connection, backup, verdict)
        assert service.check(clusters, timedelta(hours=26))[0].freshness is Freshness.DRILL_FAILED
    (status,) = connection.use(StatusChecks).read_statuses(StatusOptions())
    assert [each.brief for each in status.problems if each.severity == "critical"] == ["restore test failed"]
    assert status.facts.last_drill.backup_id == NEWEST
    assert service.usable_backups() == (older,)
    assert "failed" in service.plan_copy(newest, "eu-west-1").warnings[0]
    assert service.failed_drill_warnings(replace(older, backup_id="backup-copy", source_backup=NEWEST))
    assert not service.inspect(OLDER).deletable.holds
    drilled(connection, newest, "passed")
    assert service.check(clusters, timedelta(hours=26))[0].freshness is Freshness.FRESH
    assert service.inspect(OLDER).deletable.holds


def test_the_age_of_the_newest_backup_is_checked(tmp_path: Path) -> None:
    outside, connection, _ = two(world.three_hsms(), tmp_path)
    (cluster,) = connection.account.clusters()

    def freshness(cluster: Cluster, hours: int = 26) -> Freshness:
        return connection.use(Backups).check([cluster], timedelta(hours=hours))[0].freshness

    assert freshness(cluster) is Freshness.FRESH
    assert freshness(cluster, 3) is Freshness.OLD
    assert freshness(replace(cluster, hsms=())) is Freshness.NOT_APPLICABLE
    assert freshness(replace(cluster, state=ClusterState.INITIALIZED)) is Freshness.NOT_APPLICABLE
    outside.plane.backup_list = ()
    assert freshness(cluster) is Freshness.NONE


def test_an_old_backup_is_critical_for_nagios(tmp_path: Path) -> None:
    fresh = hsmctl(World(), "backup", "check", "-o", "nagios", folder=tmp_path)
    assert (fresh.code, fresh.out[:16]) == (0, "LAB BACKUP OK - ")
    old = hsmctl(World(), "backup", "check", "--max-age", "3h", "-o", "nagios", folder=tmp_path)
    assert old.code == 2
    assert f"CRITICAL - {CLUSTER} old" in old.out
    assert hsmctl(World(), "backup", "check", "--max-age", "3h", folder=tmp_path).code == ExitCode.NO


@pytest.mark.parametrize("line", ["backup check", "status", "recovery report"])
def test_an_old_backup_advises_to_add_an_hsm(tmp_path: Path, line: str) -> None:
    outside = World()
    assert "hsm add" not in hsmctl(outside, *line.split(), folder=tmp_path).out
    outside.clock.sleep(timedelta(days=3).total_seconds())
    ran = hsmctl(outside, *line.split(), folder=tmp_path)
    said = " ".join((ran.out + ran.err).split())
    assert "hsmctl hsm add" in said
    assert "add an HSM, which is billed until you remove it" in said


def with_policy(folder, policy, state=BackupState.READY):
    """A world whose older backup has this state, and this policy or error instead of it."""
    outside, _, backups = two(world.three_hsms(), folder)
    older, *others = outside.plane.backup_list
    outside.plane.backup_list = (replace(older, state=state), *others)
    backups.policies["arn:older"] = policy
    return outside


REFUSAL = CloudHsmRefusal("cloudhsm:GetResourcePolicy refused", "not now", "try again")


@pytest.mark.parametrize("line", ["inspect", "share --with 111122223333", "unshare"])
def test_the_sharing_of_a_ready_backup_is_not_guessed(tmp_path, line):
    ran = hsmctl(with_policy(tmp_path, REFUSAL), "backup", *line.split(), OLDER, folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT
    assert "not now" in ran.err


def test_a_deleted_backup_is_inspected_without_its_sharing(tmp_path):
    outside = with_policy(tmp_path, REFUSAL, BackupState.PENDING_DELETION)
    ran = hsmctl(outside, "backup", "inspect", OLDER, folder=tmp_path)
    assert ran.code == ExitCode.OK
    assert "sharing unknown: not now" in ran.out
    assert "no other account" not in ran.out


@pytest.mark.parametrize("line", ["share --with 111122223333", "unshare"])
def test_a_deleted_backup_must_be_restored_before_its_sharing_changes(tmp_path, line):
    outside = with_policy(tmp_path, REFUSAL, BackupState.PENDING_DELETION)
    assert f"backup restore {OLDER}" in hsmctl(outside, "backup", *line.split(), OLDER, folder=tmp_path).err


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({}, ExitCode.OK),
        ({"Condition": {"StringEquals": {"aws:PrincipalOrgID": "o-a1b2c3d4e5"}}}, ExitCode.CONFLICT),
        ({"Effect": "Deny"}, ExitCode.CONFLICT),
        ({"Action": "cloudhsm:DescribeBackups"}, ExitCode.CONFLICT),
    ],
)
def test_a_policy_is_not_rewritten_if_that_would_allow_more(tmp_path, changes, code):
    statement = {"Effect": "Allow", "Principal": {"AWS": ["*", "444455556666"]}, "Action": ["cloudhsm:CreateCluster"]}
    outside = with_policy(tmp_path, json.dumps({"Statement": [statement | changes]}))

    def planned(line):
        return hsmctl(outside, "backup", *line.split(), OLDER, "--dry-run", folder=tmp_path).code

    assert planned("share --with 111122223333") == code
    assert planned("unshare --with 444455556666") == code
    assert planned("unshare") == ExitCode.OK


def test_a_policy_that_cannot_be_read_is_not_rewritten(tmp_path):
    outside = with_policy(tmp_path, "{")
    ran = hsmctl(outside, "backup", "share", OLDER, "--with", "111122223333", "--dry-run", folder=tmp_path)
    assert ran.code == ExitCode.CONFLICT


def test_a_deletion_says_that_the_backup_is_kept_and_who_else_loses_it(tmp_path: Path) -> None:
    _, connection, backups = two(world.three_hsms(), tmp_path)
    backups.retain(OLDER, for_ever=True)
    backups.share("arn:older", sharing_policy("arn:older", ["444455556666"]))
    service = connection.use(Backups)
    kept, shared, _ = service.plan_delete(service.show(OLDER)).warnings
    assert "kept forever" in kept
    assert "shared with 444455556666" in shared
    assert shared in service.plan_retain(service.show(OLDER), for_ever=False).warnings


@pytest.mark.extended
def test_a_restriction_that_a_backup_has_just_got_is_not_dropped(scene_world):
    backups = connect(scene_world).use(AwsBackups)
    arn = scene_world.plane.backup_list[0].arn
    policy = json.loads(sharing_policy(arn, ["111111111111"]))
    policy["Statement"][0]["Condition"] = {"Bool": {"aws:MultiFactorAuthPresent": "true"}}
    line = f"backup share {BACKUP} --with 444455556666"
    ran = race(scene_world, line, "share-backup", lambda _: backups.share(arn, json.dumps(policy)))
    assert "restrictions that hsmctl would drop" in ran.err
    assert json.loads(backups.policy(arn)) == policy
