"""`cluster list` and `cluster show`; the other verbs are imported when they are used."""

from __future__ import annotations

import click

from hsmctl.cli.session import Session
from hsmctl.cli.verb import Noun, Seconds, verb
from hsmctl.cluster.commands.cluster_output import LIST, SHOW, cluster_row, worst_first


@verb(
    "list",
    "hsmctl cluster list",
    "hsmctl -c prod cluster list -o json --query '[].cluster_id'",
    "hsmctl -c prod cluster list --regions eu-central-1,eu-west-1 --timeout 10s",
)
@click.option("--regions", metavar="R1,R2|all", help="List these regions, or all regions.")
@click.option("--contexts", metavar="C1,C2", help="List the clusters of these contexts.")
@click.option(
    "--deadline",
    type=Seconds(),
    default="20s",
    show_default=True,
    help="With --regions or --contexts: time limit for each region.",
)
def list_clusters(session: Session, regions: str | None, contexts: str | None, deadline: float) -> int:
    """List clusters, those with problems first."""
    if regions or contexts:
        from hsmctl.cluster.commands.cluster_regions import list_regions

        return list_regions(session, regions, contexts, deadline)
    rows = worst_first(map(cluster_row, session.hsmctl.cluster.list()))
    return session.show(LIST, rows, region=session.hsmctl.aws.plane.region)


@verb("show", "hsmctl cluster show", "hsmctl cluster show cluster-a2b3c4d5e6f -o json")
@click.argument("cluster", required=False)
def show_cluster(session: Session, cluster: str | None) -> int:
    """Show a cluster with its HSMs, certificates and backups."""
    from hsmctl.cluster.commands.cluster_details import cluster_details

    found = session.hsmctl.cluster.only(cluster)
    document, warnings = cluster_details(session, found)
    return session.show(SHOW, document, region=found.region, warnings=warnings)


noun = Noun(
    "cluster",
    "Create, initialize, scale and manage clusters.",
    list_clusters,
    show_cluster,
    later={
        **dict.fromkeys(
            ("create", "delete", "wait", "tag", "untag", "modify"), "hsmctl.cluster.commands.cluster_change"
        ),
        "scale": "hsmctl.cluster.commands.cluster_scale",
        "init": "hsmctl.cluster.commands.cluster_init",
        "activate": "hsmctl.cluster.commands.cluster_activate",
        "what-if": "hsmctl.recovery.commands.what_if",
        "capacity": "hsmctl.recovery.commands.capacity",
    },
)
