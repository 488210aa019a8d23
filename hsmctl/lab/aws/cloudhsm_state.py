"""The stored state of the lab's emulated CloudHSM API: the clusters, HSMs and backups of every region.

The API's operations change these records in place. `State.save` writes them to one JSON file after each operation that
changed something, so a killed lab continues from its last answer. Times are seconds since the epoch.
"""

import json
import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from hsmctl.aws.cluster import BackupState, Certificates, Cluster, ClusterState, Hsm, HsmState
from hsmctl.lab.folder import write_private

_BASE32 = "abcdefghijklmnopqrstuvwxyz234567"


@dataclass(slots=True, kw_only=True)
class HsmRecord:
    """One HSM; `since` is the time of its last state change."""

    hsm_id: str
    hsm_type: str
    zone: str
    subnet_id: str
    eni_id: str
    address: str
    state: HsmState
    since: float
    message: str = ""
    replaces: str = ""
    """The id of the HSM that this one replaced; usually empty."""
    replaces_failed: bool = False
    """Whether that HSM had failed, so that AWS could not read its users and keys."""
    measured_from: float = 0.0
    """When CloudWatch gets its first values, if AWS has created it unasked."""


@dataclass(slots=True, kw_only=True)
class ClusterRecord:
    """One cluster; `since` is the time of its last state change."""

    cluster_id: str
    hsm_type: str
    mode: str
    vpc_id: str
    security_group: str
    subnets: dict[str, str]
    """Subnet ids by Availability Zone."""
    retention_days: str
    created: float
    state: ClusterState
    since: float
    message: str = ""
    dual_stack: bool = False
    source_backup: str | None = None
    """The id of the backup that the cluster was created from."""
    tags: dict[str, str] = field(default_factory=dict)
    certificates: dict[str, str] = field(default_factory=dict)
    """PEM certificates, by their names in DescribeClusters."""
    hsm_key: str = ""
    """The private key of the cluster's CSR (PEM). It is kept here until initialization hands it to the first HSM."""
    hsms: dict[str, HsmRecord] = field(default_factory=dict)
    former_addresses: list[str] = field(default_factory=list)
    """The addresses of recently deleted HSMs. A new HSM gets one only if CreateHsm asks for it."""

    @property
    def active_hsms(self) -> list[HsmRecord]:
        """The HSMs that are ACTIVE."""
        return [hsm for hsm in self.hsms.values() if hsm.state is HsmState.ACTIVE]

    def to_cluster(self, region: str) -> Cluster:
        """Convert the record to hsmctl's own `Cluster`, so that hsmctl's rules can be applied to it."""
        return Cluster(
            cluster_id=self.cluster_id,
            state=self.state,
            region=region,
            subnets=self.subnets,
            hsms=tuple(Hsm(hsm_id=hsm.hsm_id, state=hsm.state, zone=hsm.zone) for hsm in self.hsms.values()),
            certificates=Certificates(csr=self.certificates.get("ClusterCsr")),
        )


@dataclass(slots=True, kw_only=True)
class BackupRecord:
    """One backup; `since` is the time of its last state change."""

    backup_id: str
    hsm_type: str
    mode: str
    created: float
    state: BackupState
    since: float
    content: str
    """The name of the folder with the backed-up users and keys: the backup's own id, or that of the original."""
    certificate: str
    """The certificate of the cluster (PEM); clusters created from this backup get the same one."""
    cluster_id: str | None = None
    """None for a copy from another region."""
    copied: float | None = None
    """When the backup was copied from another region; None for an original."""
    deleted: float | None = None
    """When a pending deletion becomes final; None if the backup was not deleted."""
    never_expires: bool = False
    source_region: str | None = None
    source_backup: str | None = None
    source_cluster: str | None = None
    policy: str | None = None
    """The backup's resource policy, as JSON text."""
    tags: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class RegionRecord:
    """The clusters and backups of one region, oldest first."""

    name: str
    clusters: dict[str, ClusterRecord] = field(default_factory=dict)
    backups: dict[str, BackupRecord] = field(default_factory=dict)


class State:
    """The records of all regions, stored in one file."""

    def __init__(self, path: Path) -> None:
        """Read the file, if it exists."""
        self._path = path
        self._saved_text = path.read_text() if path.exists() else ""
        self._regions: dict[str, RegionRecord] = {}
        if self._saved_text:
            self._regions = {name: _region_from_json(raw) for name, raw in json.loads(self._saved_text).items()}

    def is_content_used(self, content: str) -> bool:
        """Return whether a backup in any region uses the contents folder with this name."""
        backups = (backup for region in self._regions.values() for backup in region.backups.values())
        return any(backup.content == content for backup in backups)

    def region(self, name: str) -> RegionRecord:
        """Return the records of a region; they are empty on first use."""
        return self._regions.setdefault(name, RegionRecord(name))

    def save(self) -> None:
        """Write the file if anything changed."""
        used_regions = {name: region for name, region in self._regions.items() if region.clusters or region.backups}
        text = json.dumps(used_regions, default=_record_to_json)
        if text != self._saved_text:
            write_private(self._path, text.encode())
            self._saved_text = text


def new_id(kind: str) -> str:
    """Return a new id in CloudHSM's format: `cluster-`, `hsm-` or `backup-` and eleven characters."""
    return f"{kind}-{''.join(secrets.choice(_BASE32) for _ in range(11))}"


def new_ec2_id(kind: str) -> str:
    """Return a new id in EC2's format: `eni-` or `sg-` and 17 hexadecimal digits."""
    return f"{kind}-0{secrets.token_hex(8)}"


def _record_to_json(record: RegionRecord | ClusterRecord | HsmRecord | BackupRecord) -> dict[str, Any]:
    """Return the fields of a record for JSON. Unlike `asdict`, this does not copy nested records."""
    return {record_field.name: getattr(record, record_field.name) for record_field in fields(record)}


def _region_from_json(raw: Mapping[str, Any]) -> RegionRecord:
    return RegionRecord(
        raw["name"],
        {cluster_id: _cluster_from_json(cluster) for cluster_id, cluster in raw["clusters"].items()},
        {backup_id: _backup_from_json(backup) for backup_id, backup in raw["backups"].items()},
    )


def _cluster_from_json(raw: Mapping[str, Any]) -> ClusterRecord:
    hsms = {hsm_id: HsmRecord(**{**hsm, "state": HsmState(hsm["state"])}) for hsm_id, hsm in raw["hsms"].items()}
    return ClusterRecord(**{**raw, "state": ClusterState(raw["state"]), "hsms": hsms})


def _backup_from_json(raw: Mapping[str, Any]) -> BackupRecord:
    return BackupRecord(**{**raw, "state": BackupState(raw["state"])})
