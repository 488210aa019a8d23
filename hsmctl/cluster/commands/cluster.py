"""The commands `cluster list` and `cluster show`, and the `cluster` command group.

The group's other commands are imported from their modules only when they are used.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.aws.cluster import Backup, BackupState, Cluster, ClusterState
from hsmctl.aws.errors import NOT_ENABLED, RegionNotEnabled, UnknownCredentials
from hsmctl.base.errors import Denied, ExitCode, HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age, instant
from hsmctl.base.time_limit import current_limit
from hsmctl.change.rules.operation import OperationState
from hsmctl.cli.parameters import ALL, CLUSTER_NAME, Completed, split_names, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.commands import hsm_output
from hsmctl.cluster.io.certificate_rules import CertificateChecker
from hsmctl.cluster.region_listing import RegionListing, clusters_by_region, region_sources
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.connection import Connection


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterRow:
    """One cluster of a list."""

    cluster_id: str
    name: str | None
    """Its Name tag."""
    state: str
    region: str
    hsm_type: str
    mode: str
    hsms_active: int
    hsms_total: int
    zones: Mapping[str, int]
    """HSMs in each Availability Zone, in any state."""
    created: datetime | None
    message: str | None
    """AWS's message about the state."""
    context: str | None = None
    """The context, if several were listed."""
    parked: bool = False
    """Whether it is known to have no HSMs on purpose."""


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


def cluster_row(cluster: Cluster, context: str | None = None, *, is_parked: bool = False) -> ClusterRow:
    """Return the output row of a cluster; `context` is given if several contexts are listed."""
    return ClusterRow(
        cluster_id=cluster.cluster_id,
        name=cluster.tags.get("Name"),
        state=cluster.state,
        region=cluster.region,
        hsm_type=cluster.hsm_type,
        mode=cluster.mode,
        hsms_active=len(cluster.active_hsms),
        hsms_total=len(cluster.hsms),
        zones={zone: len(hsms) for zone, hsms in cluster.hsms_by_zone().items()},
        created=cluster.created,
        message=cluster.message or None,
        context=context,
        parked=is_parked,
    )


def _row_of(cluster: Cluster, connection: Connection, context: str | None = None) -> ClusterRow:
    is_parked = False
    if cluster.state is ClusterState.ACTIVE and not cluster.hsms:
        from hsmctl.cluster.parked import ParkedClusters  # slow to import

        is_parked = connection.use(ParkedClusters).is_meant_to_be_empty(cluster)
    return cluster_row(cluster, context, is_parked=is_parked)


def sort_worst_first(rows: Iterable[ClusterRow]) -> tuple[ClusterRow, ...]:
    """Sort the rows so that clusters with problems come first."""
    return tuple(sorted(rows, key=lambda row: (list(Mark).index(_mark(row)), row.cluster_id)))


def _mark(row: ClusterRow) -> Mark:
    """Return a cluster's symbol: bad without an ACTIVE HSM unless it is parked, partial if some are not ACTIVE."""
    state = ClusterState(row.state)
    if state.in_service and not row.hsms_active and not row.parked:
        return Mark.BAD
    if state is ClusterState.ACTIVE and row.hsms_active < row.hsms_total:
        return Mark.PARTIAL
    return state.mark


def _list_lines(rows: tuple[ClusterRow, ...], page: Page) -> list[str]:
    one_region = len({row.region for row in rows}) < 2
    columns: tuple[Column[ClusterRow], ...] = (
        Column(title="", cell=lambda row: _mark(row).glyph),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, shrinks=True),
        Column(title="NAME", cell=lambda row: row.name or ""),
        Column(title="CONTEXT", cell=lambda row: row.context or ""),
        Column(title="REGION", cell=lambda row: row.region, wide=one_region),
        Column(title="STATE", cell=lambda row: row.state.upper()),
        Column(
            title="HSMS", cell=lambda row: "parked" if row.parked else f"{row.hsms_active}/{row.hsms_total}", right=True
        ),
        Column(title="AZS", cell=lambda row: _zone_counts_text(row.zones)),
        Column(title="TYPE", cell=lambda row: row.hsm_type),
        Column(title="MODE", cell=lambda row: row.mode),
        Column(title="AGE", cell=lambda row: age(page.now, row.created), right=True),
        Column(title="MESSAGE", cell=lambda row: row.message or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def _zone_counts_text(zones: Mapping[str, int]) -> str:
    """Format the number of HSMs in each zone, by the zone's last letter: `a:1 b:1 c:1`."""
    return " ".join(f"{zone[-1:]}:{count}" for zone, count in zones.items())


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


LIST: View[tuple[ClusterRow, ...]] = View(
    schema="cluster.list@1",
    document=tuple[ClusterRow, ...],
    lines=_list_lines,
    names=lambda rows: [row.cluster_id for row in rows],
    items=lambda rows: rows,
    nothing="no clusters were listed",
)
SHOW: View[ClusterDetails] = View(
    schema="cluster.show@1",
    document=ClusterDetails,
    lines=_show_lines,
    names=lambda cluster: [cluster.cluster_id],
)


@verb(
    "list",
    "hsmctl cluster list",
    "hsmctl -c prod cluster list -o json --query '[].cluster_id'",
    "hsmctl -c prod cluster list --regions eu-central-1,eu-west-1 --timeout 10s",
)
@click.option("--regions", metavar="R1,R2|all", help="List these regions, or all regions.")
@click.option("--contexts", type=Completed("contexts"), metavar="C1,C2", help="List the clusters of these contexts.")
@timeout_option(says="With --regions or --contexts: time limit for each region.")
def list_clusters(session: Session, regions: str | None, contexts: str | None) -> int:
    """List clusters, those with problems first.

    For their health use `status`.
    """
    if regions or contexts:
        return list_regions(session, regions, contexts, current_limit().seconds)
    rows = sort_worst_first(_row_of(cluster, session.connection) for cluster in session.connection.account.clusters())
    view = LIST
    if not rows:
        advice = "To search all regions, add --regions all. To try hsmctl without AWS: hsmctl lab up"
        view = replace(LIST, nothing=f"no clusters in {session.connection.account.location()}. {advice}")
    return session.show(view, rows, region=session.connection.aws.plane.region)


@verb("show", "hsmctl cluster show", "hsmctl cluster show cluster-a2b3c4d5e6f -o json")
@click.argument("cluster", type=CLUSTER_NAME, required=False)
def show_cluster(session: Session, cluster: str | None) -> int:
    """Show a cluster with its HSMs, certificates and backups."""
    selected = session.connection.account.cluster_or_only(cluster)
    session.out.risk = takeover_warning(selected)
    document, warnings = cluster_details(session, selected)
    return session.show(SHOW, document, region=selected.region, warnings=warnings)


noun = Noun(
    "cluster",
    "Create, initialize, scale and manage clusters.",
    list_clusters,
    show_cluster,
    later={
        "up": "hsmctl.initialization.commands.up",
        **dict.fromkeys(
            ("create", "delete", "wait", "tag", "untag", "modify", "scale"), "hsmctl.cluster.commands.cluster_change"
        ),
        "init": "hsmctl.initialization.commands.init",
        "activate": "hsmctl.initialization.commands.activate",
        "what-if": "hsmctl.recovery.commands.what_if",
        "capacity": "hsmctl.recovery.commands.capacity",
    },
)


_CERTIFICATE_NAMES = {
    "cluster": "cluster",
    "hsm": "hsm",
    "aws_hardware": "aws hardware",
    "manufacturer_hardware": "manufacturer hardware",
}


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


def list_regions(session: Session, regions: str | None, contexts: str | None, seconds: float) -> int:
    """List the clusters of several regions or contexts in parallel, and return the exit code.

    A region that fails becomes a warning. The exit code is 6 if some regions failed; `_exit_code` has the other cases.

    Args:
        regions: The value of --regions: names separated by commas, or `all`.
        contexts: The value of --contexts: names separated by commas.
        seconds: The time limit for each region.
    """
    context_names = split_names(contexts)
    connections = [session.connection_to(name) for name in context_names] or [session.connection]
    region_names = split_names(regions)
    connections_by_source = {
        source: connection
        for connection in connections
        for source in region_sources(
            connection, region_names, everywhere=region_names == [ALL], named=bool(context_names)
        )
    }
    sources = list(connections_by_source)
    listings = clusters_by_region(sources, session.without_context.clock, seconds)
    contexts_with_valid_credentials = {
        listing.source.context for listing in listings if isinstance(listing.outcome, Ok)
    }
    rows = []
    errors = []
    warnings = []
    for listing in listings:
        context = listing.source.context
        if isinstance(listing.outcome, Ok):
            connection = connections_by_source[listing.source]
            rows += [_row_of(cluster, connection, context or None) for cluster in listing.outcome.value]
        elif isinstance(listing.outcome, Failed):
            error = _explain_disabled_region(
                listing.outcome.error, accepted_elsewhere=context in contexts_with_valid_credentials
            )
            errors.append(error)
            warnings.append(f"{listing.source} could not be listed: {error}")
    listed_regions = ",".join(dict.fromkeys(source.region for source in sources))
    code = _exit_code(listings, errors)
    view = LIST
    successful_sources = [listing.source for listing in listings if isinstance(listing.outcome, Ok)]
    if successful_sources and not rows:
        locations = session.locations((source.context, source.region) for source in successful_sources)
        view = replace(LIST, nothing=f"no clusters in {locations}")
    return session.show(view, sort_worst_first(rows), region=listed_regions, warnings=tuple(warnings), code=code)


def _explain_disabled_region(error: HsmctlError, *, accepted_elsewhere: bool) -> HsmctlError:
    """Name the real reason if a region refuses credentials that another region of the same context accepts."""
    if accepted_elsewhere and isinstance(error, UnknownCredentials):
        return RegionNotEnabled(NOT_ENABLED, error.why, error.hint)
    return error


def _exit_code(listings: Sequence[RegionListing], errors: Sequence[HsmctlError]) -> ExitCode:
    """Return OK without errors and PARTIAL if some regions failed. If all did, DENIED or else UNKNOWN."""
    if not errors:
        return ExitCode.OK
    if len(errors) < len(listings):
        return ExitCode.PARTIAL
    if all(isinstance(error, Denied) for error in errors):
        return ExitCode.DENIED
    return ExitCode.UNKNOWN
