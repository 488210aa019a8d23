"""The command `cluster capacity`, which shows how much of each limit is used, with a forecast.

For a parked cluster, the command only says so and exits with 0.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import click

from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, timeout_option
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.problem_text import with_next_steps
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import MonitoringResult, Page, View
from hsmctl.recovery.capacity import Capacities
from hsmctl.recovery.commands.finding_output import check_of
from hsmctl.recovery.rules.capacity import LimitUse
from hsmctl.recovery.rules.finding import OK, worst

_COLUMNS: tuple[Column[LimitUse], ...] = (
    Column(title="", cell=lambda limit: limit.level.mark.glyph),
    Column(title="WHAT", cell=lambda limit: limit.name),
    Column(title="USED", cell=lambda limit: "–" if limit.used is None else f"{limit.used:,}", right=True),
    Column(title="LIMIT", cell=lambda limit: f"{limit.limit:,}", right=True),
    Column(title="%", cell=lambda limit: "–" if limit.percent is None else str(limit.percent), right=True),
    Column(title="FORECAST", cell=lambda limit: limit.forecast),
)


@dataclass(frozen=True, slots=True)
class ClusterCapacity:
    """The output of `cluster capacity`: the use of each limit of one cluster."""

    cluster_id: str
    limits: tuple[LimitUse, ...]


@verb("capacity", "hsmctl -c prod cluster capacity", "hsmctl -c prod cluster capacity -o nagios", checks=True)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@timeout_option()
def capacity(session: Session, cluster: str | None) -> int:
    """Show how much of each limit is used, and when it will be reached at the current growth.

    Exit code 1: 95 % of a limit are used, or it is reached within 30 days. 6: something is unknown.
    """
    session.check_account()
    selected_cluster = session.connection.account.cluster_or_only(cluster)
    end_if_parked(session, selected_cluster)
    limits = session.connection.use(Capacities).read(selected_cluster, seconds_left())
    code = worst(limit.finding for limit in limits).exit_code
    return session.show(
        CAPACITY, ClusterCapacity(selected_cluster.cluster_id, limits), region=selected_cluster.region, code=code
    )


verbs = (capacity,)


def _capacity_lines(shown: ClusterCapacity, page: Page) -> Iterator[str]:
    lines = table(_COLUMNS, shown.limits, wide=page.wide, width=page.width)
    yield from with_next_steps(lines, [limit.finding.fix for limit in shown.limits])
    if notes := [f"{limit.name}: {limit.note}" for limit in shown.limits if limit.note]:
        yield from ("", *notes)


def _monitoring_result(shown: ClusterCapacity) -> MonitoringResult:
    """Summarize the limits for the monitoring formats, with the used percentage of each as a metric."""
    percentages = {
        limit.name.lower().replace(" ", "_"): limit.percent for limit in shown.limits if limit.percent is not None
    }
    figures = {f"{name}_percent": percent for name, percent in percentages.items()}
    return check_of(
        {shown.cluster_id: [limit.finding for limit in shown.limits]}, "no limit is close to being reached", figures
    )


CAPACITY: View[ClusterCapacity] = View(
    schema="cluster.capacity@1",
    document=ClusterCapacity,
    lines=_capacity_lines,
    names=lambda shown: [limit.name for limit in shown.limits if limit.level is not OK],
    items=lambda shown: shown.limits,
    check=_monitoring_result,
)
