"""For each alert about a cluster, a world in which it fires, and what hides its facts from the exporter."""

import tempfile
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path

from support.command_run import hsmctl
from support.world import CLUSTER, HSMS, NOW, SilentNetwork
from support.world_faults import FAULTS, FaultyWorld, healthy

from hsmctl.aws.cluster import ClusterState
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.errors import Unreachable
from hsmctl.change.storage import Hold
from hsmctl.state.remember import store
from hsmctl.state.rules.certificate_readings import reading_observation
from hsmctl.state.rules.certificates import CertificateKind, CertificateReading, SeenCertificate
from hsmctl.status.io.prometheus import write_file
from hsmctl.status.rules.metrics import MetricsCollection, families

type Change = Callable[[FaultyWorld], object]
THROTTLED = Unreachable("AWS", "it throttles requests")


def world_with(*changes: Change) -> FaultyWorld:
    """A healthy world after these changes."""
    world = healthy()
    for change in changes:
        change(world)
    return world


def scrape(*changes: Change) -> str:
    """The metrics of a healthy world after these changes."""
    world = world_with(*changes)
    with tempfile.TemporaryDirectory() as folder:  # it would remember the HSMs of other worlds
        return hsmctl(world, "metrics", "write", "-", context=world.context, folder=Path(folder)).out


def scrape_after_restart() -> str:
    """The metrics of an exporter whose first collection has not ended."""
    with tempfile.TemporaryDirectory() as folder:
        write_file(Path(folder, "hsmctl.prom"), families(MetricsCollection(), NOW))
        return Path(folder, "hsmctl.prom").read_text()


def check_keys(world: FaultyWorld) -> None:
    hsmctl(world, "sync", "check", context=world.context)


def cluster_with(**fields: object) -> Change:
    def change(world: FaultyWorld) -> None:
        world.plane.held[CLUSTER] = replace(world.plane.held[CLUSTER], **fields)
        world.plane.stuck = True

    return change


def estate_with(**fields: object) -> Change:
    return lambda world: vars(world.estate).update(fields)


def delete_cluster(world: FaultyWorld) -> None:
    del world.plane.held[CLUSTER]


def _one_hsm(world: FaultyWorld) -> None:
    cluster_with(hsms=world.plane.held[CLUSTER].hsms[:1])(world)


def _failed_hsm_is_replaced(world: FaultyWorld) -> None:
    hsms = world.plane.held[CLUSTER].hsms
    cluster_with(hsms=(*hsms, replace(hsms[1], hsm_id="hsm-nnnnnnnnnnn", eni_id="eni-nnnnnn", address="127.16.2.99")))(
        world
    )
    world.estate.sick = {HSMS[1]}
    world.estate.keys = {HSMS[1]: ()}


def _old_backup(world: FaultyWorld) -> None:
    world.plane.backup_list = tuple(
        replace(backup, created=NOW - timedelta(days=2)) for backup in world.plane.backup_list
    )


def _backups_fail(world: FaultyWorld) -> None:
    def refuse(_: str | None = None) -> None:
        raise THROTTLED

    world.plane.backups = refuse


def _expiring_certificate(world: FaultyWorld) -> None:
    certificate = SeenCertificate(
        name="www",
        subject="CN=www",
        issuer="CN=ca",
        not_before=NOW - timedelta(days=300),
        not_after=NOW + timedelta(days=3),
        sha256="ab" * 32,
        key_algorithm="RSA 2048",
        key_sha256="cd" * 32,
        is_authority=False,
    )
    reading = CertificateReading(kind=CertificateKind.STORED, at=NOW, certificates=(certificate,))
    store(world.history, CLUSTER, [reading_observation(reading)])


def _history_fails(world: FaultyWorld) -> None:
    world.history.error = THROTTLED


def _network_fails(world: FaultyWorld) -> None:
    world.network = SilentNetwork()


@dataclass(frozen=True)
class Situation:
    minutes: int
    """How long the alert waits."""
    causes: tuple[Change, ...]
    hides: Change
    """Makes the one read fail from which the problem is known."""
    names: str
    """What a page must say."""


AWS_FAILS = FAULTS["cloud-throttled"]
CLOUDWATCH_FAILS = estate_with(keys_error=THROTTLED, sick_error=THROTTLED)
_FAILED_STORE = KeyStore(store_id="cks-1", name="vault", cluster_id=CLUSTER, state="failed")
_HOLD = Hold(cluster_id=CLUSTER, reason="an audit", set_at=NOW, set_by="ann")
SITUATIONS = {
    "CloudHsmHsmFailed": Situation(1, (FAULTS["node-down"],), CLOUDWATCH_FAILS, HSMS[1]),
    "CloudHsmFailedHsmKept": Situation(15, (_failed_hsm_is_replaced,), CLOUDWATCH_FAILS, HSMS[1]),
    "CloudHsmClusterState": Situation(5, (cluster_with(state=ClusterState.DEGRADED),), AWS_FAILS, "degraded"),
    "CloudHsmNoRedundancy": Situation(15, (_one_hsm,), AWS_FAILS, HSMS[0]),
    "CloudHsmKeyMissing": Situation(1, (FAULTS["key-missing"], check_keys), _history_fails, HSMS[1]),
    "CloudHsmKeyCountGap": Situation(5, (FAULTS["key-missing"],), CLOUDWATCH_FAILS, HSMS[1]),
    "CloudHsmNotInSync": Situation(15, (FAULTS["user-missing"], check_keys), _history_fails, "crypto_user"),
    "CloudHsmKeyStore": Situation(
        5, (estate_with(stores=(_FAILED_STORE,)),), estate_with(stores_error=THROTTLED), "vault"
    ),
    "CloudHsmClientBlocked": Situation(5, (FAULTS["net-route"],), _network_fails, "app1"),
    "CloudHsmLinkDown": Situation(15, (FAULTS["net-tunnel"],), _network_fails, "app1"),
    "CloudHsmBackupOld": Situation(30, (_old_backup,), _backups_fail, "2 d old"),
    "CloudHsmCertificateExpiry": Situation(60, (_expiring_certificate,), _history_fails, "www"),
    "CloudHsmCapacity": Situation(
        15, (estate_with(keys=dict.fromkeys(HSMS, (16_000.0,) * 20)),), CLOUDWATCH_FAILS, "16,000"
    ),
    "CloudHsmMigration": Situation(60, (cluster_with(hsm_type="hsm1.medium"),), AWS_FAILS, "hsm1.medium"),
    "CloudHsmUnfinishedWork": Situation(
        240, (estate_with(held={CLUSTER: _HOLD}),), estate_with(hold_error=THROTTLED), "an audit"
    ),
    "CloudHsmUnknown": Situation(15, (estate_with(without_metrics={HSMS[1]}),), CLOUDWATCH_FAILS, HSMS[1]),
    "HsmctlSyncCheckStopped": Situation(15, (), _history_fails, "keys"),
}
