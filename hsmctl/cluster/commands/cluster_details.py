"""Collects what `cluster show` adds to DescribeClusters: certificates, backups, initialization and operations."""

from __future__ import annotations

from hsmctl.aws.cluster import Backup, BackupState, Cluster
from hsmctl.base.errors import HsmctlError
from hsmctl.change.rules.operation import OperationState
from hsmctl.cli.session import Session
from hsmctl.cluster.commands import hsm_output
from hsmctl.cluster.commands.cluster_output import ClusterCertificateRow, ClusterDetails
from hsmctl.cluster.rules.safety_checks import newest_ready

_PAPERS = {
    "cluster": "cluster",
    "hsm": "hsm",
    "aws_hardware": "aws hardware",
    "manufacturer_hardware": "manufacturer hardware",
}


def cluster_details(session: Session, cluster: Cluster) -> tuple[ClusterDetails, tuple[str, ...]]:
    """All details of a cluster, and warnings about what could not be read."""
    facade, warnings = session.hsmctl, []
    backups: tuple[Backup, ...] | None = None
    try:
        backups = facade.backup.list(cluster.cluster_id)
    except HsmctlError as error:
        warnings.append(f"backups not read: {error}")
    certificates, unread = _certificates(session, cluster)
    ceremony = facade.ceremony.ceremonies.load(cluster.cluster_id)
    verified = "verified" if ceremony.statements else "unknown"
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
        hsms=hsm_output.hsm_rows(cluster),
        created=cluster.created,
        backup_retention_days=cluster.backup_retention_days,
        source_backup_id=cluster.source_backup_id,
        has_csr=cluster.certificates.csr is not None,
        tags=cluster.tags,
        rollback_until=cluster.rollback_until,
        identity="UNVERIFIED" if ceremony.unverified else verified,
        unverified_reason=ceremony.unverified or None,
        certificates=certificates,
        backups=None if backups is None else sum(each.state is BackupState.READY for each in backups),
        newest_backup=newest.backup_id if newest else None,
        newest_backup_at=newest.created if newest else None,
        operations=_open_operations(session, cluster),
    )
    return document, (*warnings, *unread)


def _certificates(session: Session, cluster: Cluster) -> tuple[tuple[ClusterCertificateRow, ...], tuple[str, ...]]:
    """The cluster's certificates, and warnings about those that could not be read."""
    certificate_checker, rows, unread = session.hsmctl.ceremony.certificate_checker, [], []
    for field, what in _PAPERS.items():
        text = getattr(cluster.certificates, field)
        if not text:
            continue
        try:
            told = certificate_checker.describe(text)
        except HsmctlError as error:
            unread.append(f"{what} certificate not read: {error}")
            continue
        row = ClusterCertificateRow(
            what=what, subject=told.subject, issuer=told.issuer, sha256=told.sha256, expires=told.expires
        )
        rows.append(row)
    return tuple(rows), tuple(unread)


def _open_operations(session: Session, cluster: Cluster) -> tuple[str, ...]:
    every = session.hsmctl.operations.all()
    return tuple(
        each.operation_id for each in every if each.state is OperationState.OPEN and each.target == cluster.cluster_id
    )
