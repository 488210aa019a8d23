"""The command `cluster list`, and the `cluster` command group.

The group's other commands are imported from their modules only when they are used. Import nothing here that only
they need, because scripts run `cluster list` often.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

import click

from hsmctl.aws.cluster import Cluster, ClusterState, zone_counts_text
from hsmctl.aws.errors import NOT_ENABLED, RegionNotEnabled, UnknownCredentials
from hsmctl.base.errors import Denied, ExitCode, HsmctlError
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import age
from hsmctl.base.time_limit import current_limit
from hsmctl.cli.parameters import ALL, Completed, split_names, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View
from hsmctl.cluster.region_listing import RegionListing, clusters_by_region, region_sources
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


def _warning_glyph(row: ClusterRow) -> str:
    """Return no tick, because AWS calls an HSM ACTIVE also when it has failed."""
    mark = _mark(row)
    return "" if mark.tone is Tone.GOOD else mark.glyph


def _hsms_cell(row: ClusterRow) -> str:
    """Return how many HSMs there are. That they work is not known here."""
    if row.parked:
        return "parked"
    inactive_count = row.hsms_total - row.hsms_active
    return f"{row.hsms_total} ({inactive_count} not ACTIVE)" if inactive_count else str(row.hsms_total)


def _list_lines(rows: tuple[ClusterRow, ...], page: Page) -> list[str]:
    one_region = len({row.region for row in rows}) < 2
    columns: tuple[Column[ClusterRow], ...] = (
        Column(title="", cell=_warning_glyph),
        Column(title="CLUSTER", cell=lambda row: row.cluster_id, shrinks=True),
        Column(title="NAME", cell=lambda row: row.name or ""),
        Column(title="CONTEXT", cell=lambda row: row.context or ""),
        Column(title="REGION", cell=lambda row: row.region, wide=one_region),
        Column(title="STATE", cell=lambda row: row.state.upper()),
        Column(title="HSMS", cell=_hsms_cell, right=True),
        Column(title="AZS", cell=lambda row: zone_counts_text(row.zones)),
        Column(title="TYPE", cell=lambda row: row.hsm_type),
        Column(title="MODE", cell=lambda row: row.mode),
        Column(title="AGE", cell=lambda row: age(page.now, row.created), right=True),
        Column(title="MESSAGE", cell=lambda row: row.message or "", wide=True),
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


noun = Noun(
    "cluster",
    "Create, initialize, scale and manage clusters.",
    list_clusters,
    later={
        "show": "hsmctl.cluster.commands.cluster_show",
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
