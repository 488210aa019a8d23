"""The command `cluster show`."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

import click

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.base.text_format import age, instant
from hsmctl.change.rules.operation import OperationState
from hsmctl.cli.parameters import CLUSTER_NAME
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.commands import hsm_output
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.cluster.rules.takeover import takeover_warning

_CERTIFICATE_NAMES = {
    "cluster": "cluster",
    "hsm": "hsm",
    "aws_hardware": "aws hardware",
    "manufacturer_hardware": "manufacturer hardware",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterCertificateRow:
    """One certificate of a cluster."""

    what: str
    """cluster, hsm, aws hardware or manufacturer hardware."""
    subject: str
    issuer: str
    sha256: str
    expires: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterDetails:
    """One cluster with its HSMs, certificates, backups, identity check and open operations."""

    cluster_id: str
    name: str | None
    state: str
    message: str | None
    region: str
    hsm_type: str
    mode: str
    network_type: str
    vpc_id: str
    security_group: str
    subnets: Mapping[str, str]
    """Availability Zone to subnet id."""
    hsms: tuple[hsm_output.HsmRow, ...]
    created: datetime | None
    backup_retention_days: int | None
    source_backup_id: str | None
    has_csr: bool
    """Whether AWS shows its certificate signing request."""
    tags: Mapping[str, str]
    rollback_until: datetime | None
    """Until when a change of the HSM type can be rolled back."""
    identity: str
    """verified or UNVERIFIED on this machine, or unknown."""
    unverified_reason: str | None
    certificates: tuple[ClusterCertificateRow, ...]
    backups: int | None
    """Number of READY backups; null if they could not be read."""
    newest_backup: str | None
    newest_backup_at: datetime | None
    operations: tuple[str, ...]
    """Ids of the cluster's open operations."""


def _show_lines(cluster: ClusterDetails, page: Page) -> list[str]:
    created = ""
    if cluster.created:
        created = f"{instant(cluster.created)} ({age(page.now, cluster.created)})"
    rollback = ""
    if cluster.rollback_until:
        rollback = f"can be rolled back until {instant(cluster.rollback_until)}"
    lines = details(
        [
            ("cluster", cluster.cluster_id),
            ("name", cluster.name or ""),
            ("state", cluster.state.upper()),
            ("message", cluster.message or ""),
            ("region", cluster.region),
            ("type", f"{cluster.hsm_type} {cluster.mode}".strip()),
            ("network", f"{cluster.network_type} {cluster.vpc_id} {cluster.security_group}".strip()),
            ("subnets", " ".join(f"{zone}={subnet}" for zone, subnet in cluster.subnets.items())),
            ("created", created),
            ("backups", _backups_text(cluster, page)),
            ("identity", " ".join(part for part in (cluster.identity, cluster.unverified_reason) if part)),
            ("type change", rollback),
            ("open operations", " ".join(cluster.operations)),
            ("restored from", cluster.source_backup_id or ""),
            ("tags", " ".join(f"{name}={value}" for name, value in cluster.tags.items())),
        ]
    )
    if cluster.hsms:
        lines += ["", *hsm_output.hsm_table(cluster.hsms, page)]
    if cluster.certificates:
        lines += ["", *_certificate_table(cluster.certificates, page)]
    return lines


def _backups_text(cluster: ClusterDetails, page: Page) -> str:
    """Format the number of backups, the age of the newest and the retention."""
    parts = []
    if cluster.backups is not None:
        parts.append(f"{cluster.backups} READY")
    if cluster.newest_backup_at:
        parts.append(f"newest {age(page.now, cluster.newest_backup_at)} old")
    if cluster.backup_retention_days:
        parts.append(f"kept {cluster.backup_retention_days} days")
    return ", ".join(parts)


def _certificate_table(rows: tuple[ClusterCertificateRow, ...], page: Page) -> list[str]:
    columns: tuple[Column[ClusterCertificateRow], ...] = (
        Column(title="CERTIFICATE", cell=lambda row: row.what),
        Column(title="EXPIRES", cell=lambda row: f"{row.expires:%Y-%m-%d}"),
        Column(title="SHA-256", cell=lambda row: row.sha256, shrinks=True),
        Column(title="SUBJECT", cell=lambda row: row.subject, wide=True),
        Column(title="ISSUER", cell=lambda row: row.issuer, wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


SHOW: View[ClusterDetails] = View(
    schema="cluster.show@1",
    document=ClusterDetails,
    lines=_show_lines,
    names=lambda cluster: [cluster.cluster_id],
)


@verb("show", "hsmctl cluster show", "hsmctl cluster show cluster-a2b3c4d5e6f -o json")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
def show_cluster(session: Session, cluster: str | None) -> int:
    """Show a cluster with its HSMs, certificates and backups."""
    selected = session.connection.account.cluster_or_only(cluster)
    session.out.risk = takeover_warning(selected)
    document, warnings = cluster_details(session, selected)
    return session.show(SHOW, document, region=selected.region, warnings=warnings)


def cluster_details(session: Session, cluster: Cluster) -> tuple[ClusterDetails, tuple[str, ...]]:
    """Return the output of `cluster show`, and warnings about what could not be read.

    The "identity" says whether the cluster's HSM hardware was verified during its initialization, according to the
    record of that initialization.
    """
    connection = session.connection
    hsms, health_warnings = hsm_output.read_hsm_rows(session, [cluster])
    warnings = list(health_warnings)
    backups: tuple[Backup, ...] | None = None
    try:
        backups = connection.use(Backups).list(cluster.cluster_id)
    except HsmctlError as error:
        warnings.append(f"backups not read: {error}")
    certificates, certificate_warnings = _certificate_rows(session, cluster)
    initialization = connection.initializations.load(cluster.cluster_id)
    if initialization.unverified:
        identity = "UNVERIFIED"
    elif initialization.statements:
        identity = "verified"
    else:
        identity = "unknown"
    ready_backups = None
    if backups is not None:
        ready_backups = sum(backup.state is BackupState.READY for backup in backups)
    newest = newest_ready(backups or (), cluster.cluster_id)
    document = ClusterDetails(
        cluster_id=cluster.cluster_id,
        name=cluster.tags.get("Name"),
        state=cluster.state,
        message=cluster.message or None,
        region=cluster.region,
        hsm_type=cluster.hsm_type,
        mode=cluster.mode,
        network_type=cluster.network_type,
        vpc_id=cluster.vpc_id,
        security_group=cluster.security_group,
        subnets=cluster.subnets,
        hsms=hsms,
        created=cluster.created,
        backup_retention_days=cluster.backup_retention_days,
        source_backup_id=cluster.source_backup_id,
        has_csr=cluster.certificates.csr is not None,
        tags=cluster.tags,
        rollback_until=cluster.rollback_until,
        identity=identity,
        unverified_reason=initialization.unverified or None,
        certificates=certificates,
        backups=ready_backups,
        newest_backup=newest.backup_id if newest else None,
        newest_backup_at=newest.created if newest else None,
        operations=_open_operations(session, cluster),
    )
    return document, (*warnings, *certificate_warnings)


def _certificate_rows(session: Session, cluster: Cluster) -> tuple[tuple[ClusterCertificateRow, ...], tuple[str, ...]]:
    """Return the rows of the cluster's certificates, and warnings about unreadable ones."""
    certificate_checker = session.connection.use(CertificateChecker)
    rows = []
    warnings = []
    for field, what in _CERTIFICATE_NAMES.items():
        text = getattr(cluster.certificates, field)
        if not text:
            continue
        try:
            summary = certificate_checker.describe(text)
        except HsmctlError as error:
            warnings.append(f"{what} certificate not read: {error}")
            continue
        row = ClusterCertificateRow(
            what=what, subject=summary.subject, issuer=summary.issuer, sha256=summary.sha256, expires=summary.expires
        )
        rows.append(row)
    return tuple(rows), tuple(warnings)


def _open_operations(session: Session, cluster: Cluster) -> tuple[str, ...]:
    """Return the ids of the changes to this cluster that hsmctl has started and not yet ended."""
    operations = session.connection.operations.current()
    return tuple(
        operation.operation_id
        for operation in operations
        if operation.state is OperationState.OPEN and operation.target == cluster.cluster_id
    )


verbs = (show_cluster,)
