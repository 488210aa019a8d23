"""Tests backups, cluster changes, metrics and holds against the emulated AWS, with the real boto3."""

import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from botocore.stub import Stubber
from support.lab.emulated_aws import (
    KEY_ID,
    OTHER_REGION,
    REGION,
    SUBNET_IDS,
    BotoClient,
    EmulatedAws,
    active,
    add_hsm,
    claim,
    create,
)
from support.lab.emulated_aws import cluster as described
from support.world import NO_FOLDER, NOW, FakeClock, aws_context, connected

from hsmctl.aws.cluster import BackupState
from hsmctl.aws.session import Aws
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.base.settings import Settings
from hsmctl.change.storage import Hold
from hsmctl.cluster.io.backups import AwsBackups
from hsmctl.cluster.io.cluster_edits import AwsClusterEdits
from hsmctl.cluster.io.customer_ca import FileCustomerCa
from hsmctl.cluster.io.metrics import AwsMetrics
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.backup import shared_with, sharing_policy
from hsmctl.cluster.rules.creation_checks import DOCUMENTED_CLUSTERS
from hsmctl.connection import Connection
from hsmctl.state.io.hold_files import FileHolds


@pytest.fixture
def emulated(tmp_path: Path) -> Iterator[EmulatedAws]:
    with EmulatedAws(tmp_path) as emulated:
        yield emulated


@pytest.fixture
def hsms(emulated: EmulatedAws) -> BotoClient:
    return emulated.client("cloudhsmv2")


@pytest.fixture
def aws(emulated: EmulatedAws) -> Aws:
    return Aws(
        region=REGION, endpoint_url=emulated.url, access_key_id=KEY_ID, secret_access_key=Secret("secret"), tries=1
    )


def backups_of(aws: Aws) -> AwsBackups:
    return AwsBackups(connected(aws=aws))


def test_a_backup_is_copied_retained_deleted_restored_and_shared(
    emulated: EmulatedAws, hsms: BotoClient, aws: Aws
) -> None:
    cluster_id = active(emulated, hsms)
    backups, plane = backups_of(aws), aws.plane
    (backup,) = plane.backups(cluster_id)
    assert backup.arn.endswith(backup.backup_id)
    assert backups.copies(backup.backup_id, OTHER_REGION) == ()
    backups.copy(backup.backup_id, OTHER_REGION)
    (copy,) = backups.copies(backup.backup_id, OTHER_REGION)
    assert (copy.source_backup, copy.source_cluster, copy.source_region) == (backup.backup_id, cluster_id, REGION)
    backups.retain(backup.backup_id, for_ever=True)
    assert plane.backups(cluster_id)[0].never_expires
    assert backups.policy(backup.arn) is None
    backups.share(backup.arn, sharing_policy(backup.arn, ["111122223333"]))
    assert shared_with(backups.policy(backup.arn)) == ("111122223333",)
    backups.share(backup.arn, None)
    assert shared_with(backups.policy(backup.arn)) == ()
    backups.delete(backup.backup_id)
    deleted = plane.backups(cluster_id)[0]
    assert deleted.state is BackupState.PENDING_DELETION
    assert deleted.deleted is not None
    backups.restore(backup.backup_id)
    assert plane.backups(cluster_id)[0].state is BackupState.READY
    assert backups.shared() == ()


def test_a_cluster_is_created_with_all_options_and_modified(emulated: EmulatedAws, hsms: BotoClient, aws: Aws) -> None:
    made = aws.plane.create_cluster(
        hsm_type="hsm2m.medium", subnets=SUBNET_IDS, mode="FIPS", tags={"a": "b"}, retention_days=30
    )
    assert aws.plane.clusters([made.cluster_id])[0].backup_retention_days == 30
    cluster_id = active(emulated, hsms)
    edits = AwsClusterEdits(connected(aws=aws))
    edits.tag(cluster_id, {"owner": "ops", "env": "test"})
    edits.untag(cluster_id, ["env"])
    edits.set_backup_retention(cluster_id, 120)
    (cluster,) = aws.plane.clusters([cluster_id])
    assert (cluster.tags, cluster.backup_retention_days) == ({"owner": "ops"}, 120)
    with pytest.raises(Conflict, match="ModifyCluster refused"):
        edits.change_type(cluster_id, "hsm1.medium")


def test_a_restored_cluster_shows_its_backup(emulated: EmulatedAws, hsms: BotoClient, aws: Aws) -> None:
    cluster_id = active(emulated, hsms)
    (backup,) = aws.plane.backups(cluster_id)
    restored = aws.plane.create_cluster(
        hsm_type="hsm2m.medium", subnets=SUBNET_IDS, mode="FIPS", tags={}, source_backup=backup.backup_id
    )
    assert aws.plane.clusters([restored.cluster_id])[0].source_backup_id == backup.backup_id


def test_another_region_has_its_own_clusters(hsms: BotoClient, aws: Aws) -> None:
    create(hsms)
    assert aws.plane_in(OTHER_REGION, 1).clusters() == ()
    assert len(aws.plane_in(REGION, 1).clusters()) == 1
    assert {REGION, OTHER_REGION} <= set(aws.regions())


def test_key_counts_and_quotas_are_read_or_missing(tmp_path: Path) -> None:
    with EmulatedAws(tmp_path, whole=True) as emulated:
        hsms = emulated.client("cloudhsmv2")
        emulated.now.seconds = time.time()
        cluster_id = active(emulated, hsms)
        (hsm,) = described(hsms, cluster_id)["Hsms"]
        aws = Aws(region=REGION, endpoint_url=emulated.url, access_key_id=KEY_ID, secret_access_key=Secret("secret"))
        clock = FakeClock()
        slow = timedelta(seconds=45)  # between the moment a query ends in and its arrival
        clock.sleep((datetime.now(UTC) - slow - NOW).total_seconds())
        metrics = AwsMetrics(connected(aws=aws, clock=clock))
        found = metrics.samples(
            cluster_id, [hsm["HsmId"], "hsm-aaaaaaaaaaa"], "HsmKeysTokenOccupied", timedelta(minutes=5)
        )
        assert [sample.value for sample in found[hsm["HsmId"]]] == [7.0]
        assert found["hsm-aaaaaaaaaaa"] == []
        quota = AwsClusterPlacement(connected(aws=aws)).quota()
        assert (quota.value, quota.documented) == (DOCUMENTED_CLUSTERS, True)


def test_a_hold_is_stored_and_an_unreadable_one_is_an_error(tmp_path: Path) -> None:
    holds = FileHolds(tmp_path / "holds")
    hold = Hold(cluster_id="cluster-a2b3c4d5e6f", reason="key lost", set_at=NOW, set_by="ops")
    assert holds.of(hold.cluster_id) is None
    holds.put(hold)
    assert FileHolds(tmp_path / "holds").all() == (hold,)
    assert (tmp_path / "holds" / f"{hold.cluster_id}.json").stat().st_mode & 0o777 == 0o600
    holds.release(hold.cluster_id)
    holds.release(hold.cluster_id)
    assert holds.all() == ()
    for text in ("torn", '{"v": 9}', '{"v": 1}'):
        (tmp_path / "holds" / f"{hold.cluster_id}.json").write_text(text)
        with pytest.raises(Conflict):
            holds.of(hold.cluster_id)


def customer_ca(path: Path | None) -> FileCustomerCa:
    return FileCustomerCa(
        Connection(
            Settings(context=replace(aws_context(), customer_ca=path), state_folder=NO_FOLDER, lab_home=NO_FOLDER),
            lambda _: Secret(""),
        )
    )


def test_a_customer_ca_that_did_not_issue_the_clusters_certificate_is_refused(
    emulated: EmulatedAws, hsms: BotoClient, aws: Aws, tmp_path: Path
) -> None:
    cluster_id = create(hsms)
    add_hsm(hsms, cluster_id)
    path = tmp_path / "ca.pem"
    path.write_text(claim(emulated, hsms, cluster_id))
    (cluster,) = aws.plane.clusters([cluster_id])
    with pytest.raises(Conflict, match="did not issue"):
        customer_ca(path).verify_and_describe(cluster)
    with pytest.raises(Conflict, match="customer_ca is not set"):
        customer_ca(None).verify_and_describe(cluster)
    with pytest.raises(Conflict):
        customer_ca(tmp_path / "none").verify_and_describe(cluster)


def policy_after_error(code, message):
    aws = Aws(region=REGION, endpoint_url="http://127.0.0.1:1", access_key_id=KEY_ID, secret_access_key=Secret("s"))
    with Stubber(aws.client("cloudhsmv2")) as answers:
        answers.add_client_error("get_resource_policy", f"CloudHsm{code}Exception", message)
        return backups_of(aws).policy("arn:aws:cloudhsm:us-east-1:111122223333:backup/backup-aaaaaaaaaaa")


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("ResourceNotFound", ""),
        ("InvalidRequest", "The backup has no resource policy."),
        ("InvalidRequest", "Resource policy not found for the backup"),
        ("InvalidRequest", "The backup does not have a policy"),
    ],
)
def test_an_error_that_says_so_means_that_a_backup_has_no_policy(code, message):
    assert policy_after_error(code, message) is None


@pytest.mark.parametrize("message", ["", "Cannot get the policy: the backup is not READY"])
def test_another_refusal_does_not_mean_that_a_backup_has_no_policy(message):
    with pytest.raises(Conflict, match="GetResourcePolicy refused"):
        policy_after_error("InvalidRequest", message)
