"""AWS in memory: the caller, the CloudHSM control plane and changes of clusters."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

from support.sample_cluster import ACCOUNT, CLUSTER, NOW, REGION, ZONES, hsm

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState, Hsm, HsmState
from hsmctl.aws.session import Caller
from hsmctl.base.errors import Denied, HsmctlError

CREATION_FAILED = "HSM creation failed. Please delete this HSM and try again."
"""AWS's message for an HSM that it could not create."""

_CSR = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n"


class FakeIdentity:
    """Implements Identity with one account, or an error."""

    def __init__(self, account: str, expected: str | None, error: HsmctlError | None) -> None:
        self._account, self._expected, self._error = account, expected, error

    def caller(self) -> Caller:
        if self._error:
            raise self._error
        if self._expected not in (None, self._account):
            raise Denied(f"account {self._account}", f"the context is for {self._expected}", "hsmctl config show")
        return Caller(self._account, f"arn:aws:iam::{self._account}:user/ops")


class FakePlane:
    """Implements ControlPlane; a state in progress is finished after the clusters were listed once."""

    region = REGION

    def __init__(self, *clusters: Cluster) -> None:
        self.held = {cluster.cluster_id: cluster for cluster in clusters}
        self.backup_list: tuple[Backup, ...] = (
            Backup(
                backup_id="backup-q2w3e4r5t6y",
                state=BackupState.READY,
                cluster_id=CLUSTER,
                created=NOW - timedelta(hours=4),
                arn=f"arn:aws:cloudhsm:{REGION}:{ACCOUNT}:backup/backup-q2w3e4r5t6y",
            ),
        )
        self.error: HsmctlError | None = None
        """Raised by every call, if set."""
        self.stuck = False
        """Whether states in progress never finish."""
        self.full_zones: set[str] = set()
        """Zones in which AWS cannot create HSMs."""

    def clusters(self, ids: Sequence[str] = ()) -> tuple[Cluster, ...]:
        if self.error:
            raise self.error
        shown = tuple(cluster for name, cluster in self.held.copy().items() if not ids or name in ids)
        self.held |= {} if self.stuck else {each.cluster_id: _settled(each, self.full_zones) for each in shown}
        return shown

    def backups(self, cluster_id: str | None = None) -> tuple[Backup, ...]:
        return tuple(backup for backup in self.backup_list if cluster_id in (None, backup.cluster_id))

    def prepare(self) -> None:
        pass

    def create_cluster(
        self,
        *,
        hsm_type: str,
        subnets: Sequence[str],
        mode: str,
        tags: Mapping[str, str],
        network_type: str = "",
        source_backup: str = "",
        retention_days: int | None = None,
    ) -> Cluster:
        made = Cluster(
            cluster_id=f"cluster-new{len(self.held):08d}",
            state=ClusterState.CREATE_IN_PROGRESS,
            region=REGION,
            hsm_type=hsm_type,
            mode=mode,
            subnets=dict(zip(ZONES, subnets, strict=False)),
            tags=tags,
            created=NOW,
            network_type=network_type,
            source_backup_id=source_backup or None,
            backup_retention_days=retention_days,
        )
        self.held[made.cluster_id] = made
        return made

    def create_hsm(self, cluster_id: str, zone: str, address: str | None = None) -> Hsm:
        cluster = self.held[cluster_id]
        place = len(cluster.hsms)
        made = hsm(f"hsm-new{place:08d}", zone, address or f"127.16.9.{place}", HsmState.CREATE_IN_PROGRESS)
        self.held[cluster_id] = replace(cluster, hsms=(*cluster.hsms, made))
        return made

    def initialize(self, cluster_id: str, signed_certificate: str, trust_anchor: str) -> None:
        self.held[cluster_id] = replace(self.held[cluster_id], state=ClusterState.INITIALIZE_IN_PROGRESS)

    def delete_hsm(self, cluster_id: str, hsm_id: str) -> None:
        cluster = self.held[cluster_id]
        self.held[cluster_id] = replace(cluster, hsms=tuple(hsm for hsm in cluster.hsms if hsm.hsm_id != hsm_id))

    def delete_cluster(self, cluster_id: str) -> None:
        del self.held[cluster_id]


class FakeEdits:
    """Implements ClusterEdits on the clusters of a FakePlane."""

    def __init__(self, plane: FakePlane) -> None:
        self._plane = plane

    def set_backup_retention(self, cluster_id: str, days: int) -> None:
        self._change(cluster_id, backup_retention_days=days)

    def change_type(self, cluster_id: str, hsm_type: str) -> None:
        hsms = tuple(replace(each, hsm_type=hsm_type) for each in self._plane.held[cluster_id].hsms)
        self._change(cluster_id, hsm_type=hsm_type, hsms=hsms)

    def tag(self, resource_id: str, tags: Mapping[str, str]) -> None:
        self._change(resource_id, tags={**self._plane.held[resource_id].tags, **tags})

    def untag(self, resource_id: str, names: Sequence[str]) -> None:
        kept = {name: value for name, value in self._plane.held[resource_id].tags.items() if name not in names}
        self._change(resource_id, tags=kept)

    def _change(self, cluster_id: str, **changes: Any) -> None:
        self._plane.held[cluster_id] = replace(self._plane.held[cluster_id], **changes)


@dataclass
class FakeAws:
    """Replaces `aws.session.Aws`."""

    plane: FakePlane
    account: str = ACCOUNT
    error: HsmctlError | None = None
    """Raised by STS, if set."""
    requests: int = 2
    """As if each command had sent two requests."""

    def plane_in(self, region: str, tries: int) -> FakePlane:
        """The control plane of every region is the same."""
        return self.plane

    def prompt_for_mfa(self) -> None:
        """No MFA code is needed."""

    def regions(self) -> list[str]:
        """All regions."""
        return [REGION]

    def cloudhsm_for_changes(self) -> object:
        """Not used: the fake control plane makes changes itself."""
        return None

    def client(self, service: str, region: str) -> object:
        """Fail: no test may connect to another AWS service."""
        raise AssertionError(f"{service} is not part of this world")

    def identity(self, expected_account: str | None = None) -> SimpleNamespace:
        return SimpleNamespace(caller=lambda: FakeIdentity(self.account, expected_account, self.error).caller())


def _created(hsm: Hsm, *, failed: bool) -> Hsm:
    if failed:
        return replace(hsm, state=HsmState.DEGRADED, message=CREATION_FAILED)
    return replace(hsm, state=HsmState.ACTIVE)


def _settled(cluster: Cluster, full_zones: Collection[str]) -> Cluster:
    """The cluster with all states in progress finished."""
    after = {
        ClusterState.CREATE_IN_PROGRESS: ClusterState.UNINITIALIZED,
        ClusterState.INITIALIZE_IN_PROGRESS: ClusterState.INITIALIZED,
    }
    hsms = tuple(
        _created(hsm, failed=hsm.zone in full_zones) if hsm.state is HsmState.CREATE_IN_PROGRESS else hsm
        for hsm in cluster.hsms
    )
    certificates = replace(cluster.certificates, csr=_CSR) if hsms else cluster.certificates
    return replace(cluster, state=after.get(cluster.state, cluster.state), hsms=hsms, certificates=certificates)
