"""Scaling to zero and back: the old addresses, the clients that need new ones, and what counts as parked."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

from support.cluster.plan_world import run
from support.command_run import hsmctl
from support.world import CLUSTER, NOW, FakePlane, World, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, Hsm
from hsmctl.aws.errors import CloudHsmRefusal
from hsmctl.base.errors import Unreachable
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.hsms import Hsms
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.parking import find_parking
from hsmctl.cluster.rules.scale import ZoneChoice, balanced_counts
from hsmctl.connection import Connection
from hsmctl.status.status import StatusChecks, StatusOptions

NIGHT = {SafetyCheck.SIZE: "night", SafetyCheck.ZONES: "night"}
OLD = [hsm.address for hsm in three_hsms().hsms]


class ParkingPlane(FakePlane):
    """Takes a backup when an HSM is deleted, and refuses the addresses that are taken."""

    taken: tuple[str, ...] = ()

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        super().delete_hsm(cluster_id, hsm_id)
        number = len(self.backup_list)
        created = NOW + timedelta(seconds=number)
        self.backup_list += (
            Backup(backup_id=f"backup-{number}", state=BackupState.READY, cluster_id=cluster_id, created=created),
        )

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        if address in self.taken:
            raise CloudHsmRefusal("cloudhsm:CreateHsm refused", "the address is in use")
        return super().create_hsm(cluster_id, zone, address)


def parking_backup(cluster, operations, backups):
    parking = find_parking(cluster, IntendedSize(), operations, backups, backups[0].created)
    return parking and parking.backup


def scale(connection: Connection, total: int) -> dict[str, str]:
    cluster = connection.account.cluster_or_only(None)
    hsms = connection.use(Hsms)
    run(
        connection,
        hsms.plan_scale(
            cluster, balanced_counts(cluster, total, ZoneChoice(preferred=hsms.old_addresses(cluster))), NIGHT
        ),
    )
    return connection.operations.all()[-1].found


def parked(folder: Path) -> tuple[World, Connection]:
    world = World(plane=ParkingPlane(three_hsms()))
    connection = world.hsmctl(folder=folder)
    scale(connection, 0)
    return world, connection


def test_the_old_addresses_come_back_also_in_two_steps(tmp_path: Path) -> None:
    world, connection = parked(tmp_path)
    assert scale(connection, 1)["client app1"].startswith("has one valid address, but also stale ones")
    scale(connection, 3)
    assert sorted(hsm.address for hsm in world.plane.held[CLUSTER].hsms) == OLD


def test_the_result_names_the_new_backup_and_not_the_older_ones(tmp_path: Path) -> None:
    world = World(plane=ParkingPlane(three_hsms()))
    park = f"cluster scale --to 0 --allow-outage night --allow-single-az night --confirm {CLUSTER[-6:]}"
    ran = hsmctl(world, *park.split(), folder=tmp_path)
    *older, last = world.plane.backup_list
    assert last.backup_id in ran.out, ran.err
    assert not any(backup.backup_id in ran.out for backup in older)


def test_clients_are_named_if_aws_gives_other_addresses(tmp_path: Path) -> None:
    world, connection = parked(tmp_path)
    world.plane.taken = tuple(OLD)
    world.clients.errors["app2"] = Unreachable("app2", "timed out")
    found = scale(connection, 2)
    assert found["client app1"] == f"needs new addresses: hsmctl client configure app1 --cluster {CLUSTER}"
    assert found["client app2"].startswith("not checked")
    assert len(world.plane.held[CLUSTER].hsms) == 2


def test_a_cluster_is_parked_only_on_purpose_and_with_its_backup(tmp_path: Path) -> None:
    world, connection = parked(tmp_path)
    cluster, operations, backups = world.plane.held[CLUSTER], connection.operations.all(), world.plane.backup_list
    *older, last = backups
    assert parking_backup(cluster, operations, backups) == last
    assert not parking_backup(cluster, (), backups)
    assert not parking_backup(cluster, operations, (*older, replace(last, state=BackupState.PENDING_DELETION)))
    later = replace(last, backup_id="backup-later", created=NOW + timedelta(days=1))
    assert not parking_backup(cluster, operations, (*backups, later))
    scale(connection, 1)
    assert not parking_backup(cluster, connection.operations.all(), backups)


def test_status_calls_it_parked_unless_the_journal_does_not_know(tmp_path: Path) -> None:
    world, connection = parked(tmp_path)
    (status,) = connection.use(StatusChecks).read_statuses(StatusOptions())
    assert "parked" in [finding.cause for finding in status.findings]
    assert status.problems == ()
    world.journal.written.clear()
    (status,) = connection.use(StatusChecks).read_statuses(StatusOptions())
    assert "parked" not in [finding.cause for finding in status.findings]
    assert status.severity == "critical"
