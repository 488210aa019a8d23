"""`cluster capacity`: the used part of each limit, with a forecast."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import click

from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, timeout_option
from hsmctl.cli.problem_text import with_next_steps
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Check, Page, View
from hsmctl.recovery.capacity import Capacities
from hsmctl.recovery.commands.finding_output import check_of
from hsmctl.recovery.rules.capacity import LimitUse
from hsmctl.recovery.rules.finding import OK, worst

_COLUMNS: tuple[Column[LimitUse], ...] = (
    Column(title="", cell=lambda each: each.level.mark.glyph),
    Column(title="WHAT", cell=lambda each: each.name),
    Column(title="USED", cell=lambda each: "–" if each.used is None else f"{each.used:,}", right=True),
    Column(title="LIMIT", cell=lambda each: f"{each.limit:,}", right=True),
    Column(title="%", cell=lambda each: "–" if each.percent is None else str(each.percent), right=True),
    Column(title="FORECAST", cell=lambda each: each.forecast),
)


@dataclass(frozen=True, slots=True)
class ClusterCapacity:
    """The limits of one cluster."""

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
    chosen = session.connection.account.only(cluster)
    session.end_if_parked(session, chosen)
    found = session.connection.use(Capacities).read(chosen, seconds_left())
    code = worst(each.finding for each in found).exit_code
    return session.show(CAPACITY, ClusterCapacity(chosen.cluster_id, found), region=chosen.region, code=code)


verbs = (capacity,)


def _lines(shown: ClusterCapacity, page: Page) -> Iterator[str]:
    lines = table(_COLUMNS, shown.limits, wide=page.wide, width=page.width)
    yield from with_next_steps(lines, [limit.finding.fix for limit in shown.limits])
    if notes := [f"{each.name}: {each.note}" for each in shown.limits if each.note]:
        yield from ("", *notes)


def _check(shown: ClusterCapacity) -> Check:
    known = {each.name.lower().replace(" ", "_"): each.percent for each in shown.limits if each.percent is not None}
    figures = {f"{name}_percent": percent for name, percent in known.items()}
    return check_of(
        {shown.cluster_id: [each.finding for each in shown.limits]}, "no limit is close to being reached", figures
    )


CAPACITY: View[ClusterCapacity] = View(
    schema="cluster.capacity@1",
    document=ClusterCapacity,
    lines=_lines,
    names=lambda shown: [each.name for each in shown.limits if each.level is not OK],
    items=lambda shown: shown.limits,
    check=_check,
)
