"""`cluster scale`: add or remove HSMs to reach a number."""

from __future__ import annotations

import click

from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, override_options, run_change
from hsmctl.cli.parameters import CLUSTER_NAME
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cluster.hsms import Hsms, wanted_counts
from hsmctl.cluster.safety_checks import Waivers


@verb(
    "scale",
    "hsmctl cluster scale --to 4",
    "hsmctl cluster scale cluster-a2b3c4d5e6f --per-az 2 --dry-run",
    'hsmctl cluster scale --to 0 --allow-outage "closed over the holidays" --confirm 3d4e5f',
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--to", "total", type=click.IntRange(0), help="Total number of HSMs, spread evenly over the zones.")
@click.option("--per-zone", "--per-az", "each", type=click.IntRange(0), help="Number of HSMs in each zone.")
@override_options("--allow-outage", "--allow-single-az", "--allow-unequal", "--allow-degraded", "--allow-old-backup")
@changes
def scale(
    session: Session, cluster: str | None, total: int | None, each: int | None, waivers: Waivers, options: ChangeOptions
) -> int:
    """Scale a cluster to a number of HSMs. Missing HSMs are added before the surplus is removed."""

    def plan() -> Plan:
        found = session.connection.account.only(cluster)
        return session.connection.use(Hsms).plan_scale(found, wanted_counts(found, total, each), waivers)

    return run_change(session, options, plan)


verbs = (scale,)
