"""No command deletes a backup unnoticed while a restored cluster needs it."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.cluster.plan_world import opened, run
from support.command_run import hsmctl
from support.world import CLUSTER, NOW, three_hsms

from hsmctl.app.plans import playbook_of
from hsmctl.aws.cluster import Backup, BackupState, ClusterState
from hsmctl.base.errors import Conflict
from hsmctl.cluster.backups import Backups

SOURCE = "backup-aaaaaaaaaaa"
RESTORED = "cluster-restored234"
DELETE = f"backup delete {SOURCE}"
RELEASE = f"backup release {SOURCE}"
SHORTEN = f"cluster modify {CLUSTER} --retention 7"
RESTORE = f"cluster create --from-backup {SOURCE} --subnet {' --subnet '.join(three_hsms().subnets.values())}"
every_deletion = pytest.mark.parametrize("line", [DELETE, RELEASE, SHORTEN])


class Region:
    """A cluster with a retention of 90 days, a new backup and one of 100 days."""

    def __init__(self, folder) -> None:
        self.folder = folder
        self.world, self.connection = opened(replace(three_hsms(), backup_retention_days=90), folder)
        self.plane = self.world.plane
        self.source = Backup(
            backup_id=SOURCE, state=BackupState.READY, cluster_id=CLUSTER, created=NOW - timedelta(days=100)
        )
        self.plane.backup_list += (self.source,)

    def change_source(self, **values) -> None:
        self.plane.backup_list = (*self.plane.backup_list[:-1], replace(self.source, **values))

    def restore(self, **values) -> None:
        restored = replace(three_hsms(), cluster_id=RESTORED, source_backup_id=SOURCE, hsms=(), tags={})
        self.plane.held[RESTORED] = replace(restored, **values)

    def plan(self, line: str, code: int = 0) -> str:
        ran = hsmctl(self.world, *line.split(), "--dry-run", folder=self.folder)
        assert ran.code == code, ran.out + ran.err
        return ran.out


@pytest.fixture
def region(tmp_path) -> Region:
    return Region(tmp_path)


@every_deletion
@pytest.mark.parametrize("source", [SOURCE, f"arn:aws:cloudhsm:us-east-1:111122223333:backup/{SOURCE}"])
def test_the_backup_stays_for_the_first_hsm(region, line, source) -> None:
    region.restore(source_backup_id=source)
    assert f"{RESTORED} was restored from it" in region.plan(line, 5)


@every_deletion
def test_a_cluster_with_hsms_and_no_backup_is_named(region, line) -> None:
    region.restore(hsms=three_hsms().hsms)
    assert f"{RESTORED} was restored from {SOURCE}" in region.plan(line)


@every_deletion
def test_a_cluster_with_its_own_backup_needs_no_other(region, line) -> None:
    region.restore()
    region.plane.backup_list += (replace(region.source, backup_id="backup-bbbbbbbbbbb", cluster_id=RESTORED),)
    assert RESTORED not in region.plan(line)


@pytest.mark.parametrize("values", [{"state": ClusterState.DELETED}, {"source_backup_id": "backup-bbbbbbbbbbb"}])
def test_other_clusters_keep_no_backup(region, values) -> None:
    region.restore(**values)
    assert RESTORED not in region.plan(DELETE)


@pytest.mark.parametrize("values", [{"never_expires": True}, {"cluster_id": "cluster-another2345"}])
def test_a_retention_that_does_not_apply_to_the_backup_may_be_shortened(region, values) -> None:
    region.restore()
    region.change_source(**values)
    assert RESTORED not in region.plan(SHORTEN)


@pytest.mark.parametrize("line", [RELEASE, SHORTEN])
def test_a_backup_that_expires_later_only_names_the_cluster(region, line) -> None:
    region.restore()
    region.change_source(created=NOW - timedelta(days=3))
    assert RESTORED in region.plan(line)


def test_a_restore_after_the_plan_stops_the_deletion(region) -> None:
    plan = region.connection.use(Backups).plan_delete(region.source)
    region.restore()
    with pytest.raises(Conflict, match=RESTORED):
        run(region.connection, plan)


def test_a_restore_after_the_plan_stops_the_release(region) -> None:
    plan = region.connection.use(Backups).plan_retain(region.source, for_ever=False)
    region.restore()
    with pytest.raises(Conflict, match=RESTORED):
        list(region.connection.operations.apply(plan, playbook_of(region.connection, plan.noun)))


@pytest.mark.parametrize(("days", "words"), [(100, "so AWS will delete it"), (85, "expires on")])
def test_a_release_warns_of_the_expiry(region, days, words) -> None:
    region.change_source(created=NOW - timedelta(days=days), never_expires=True)
    assert words in region.plan(RELEASE)


@pytest.mark.parametrize(
    "values",
    [{"created": NOW - timedelta(days=30)}, {"cluster_id": ""}, {"state": BackupState.PENDING_DELETION}],
)
def test_a_harmless_release_has_no_warning(region, values) -> None:
    region.change_source(**values)
    assert "warning" not in region.plan(RELEASE)


@pytest.mark.parametrize(("source_region", "warns"), [("", True), ("eu-west-1", False)])
def test_a_release_warns_if_aws_no_longer_lists_the_cluster(region, source_region, warns) -> None:
    region.change_source(never_expires=True, source_region=source_region)
    del region.plane.held[CLUSTER]
    assert ("may expire at once" in region.plan(RELEASE)) is warns


def test_the_last_backup_of_a_cluster_does_not_expire(region) -> None:
    region.plane.backup_list = (region.source,)
    assert "warning" not in region.plan(RELEASE)


def test_a_restore_says_what_will_be_absent(region) -> None:
    plan = region.plan(RESTORE)
    assert f"keys and users created after the backup of {region.source.created:%Y-%m-%d}" in plan


@pytest.mark.parametrize("is_retained", [True, False])
def test_a_restore_warns_if_its_backup_is_about_to_expire(region, is_retained) -> None:
    region.change_source(created=NOW - timedelta(days=89), never_expires=is_retained)
    assert ("expires on" in region.plan(RESTORE)) is not is_retained


@pytest.mark.parametrize(
    ("values", "has_newer"),
    [
        ({}, True),
        ({"cluster_id": "", "source_cluster": CLUSTER}, True),
        ({"created": NOW}, False),
        ({"cluster_id": "cluster-another2345"}, False),
    ],
)
def test_a_restore_names_a_newer_backup_of_the_same_cluster(tmp_path, values, has_newer) -> None:
    region = Region(tmp_path)
    region.change_source(**values)
    warning = f"there is a newer backup: {region.plane.backup_list[0].backup_id}"
    assert (warning in region.plan(RESTORE)) is has_newer
