"""`cluster what-if`: what the loss of an HSM, a zone or the region would mean."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import UsageError
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Check, Page, View
from hsmctl.recovery.commands.finding_output import check_of, finding_lines
from hsmctl.recovery.rules.finding import BAD, RecoveryFinding, worst
from hsmctl.recovery.rules.what_if import Loss, LossOutcome, after, losses
from hsmctl.recovery.what_if import WhatIfs


def _select_region(ctx: click.Context, _: click.Parameter, region: str | None) -> str | None:
    """Let --region also do what it does for every command."""
    if region:
        ctx.ensure_object(Session).typed["region"] = region
    return region


@verb(
    "what-if",
    "hsmctl -c prod cluster what-if",
    "hsmctl -c prod cluster what-if --zone eu-central-1a",
    "hsmctl -c prod cluster what-if --region eu-central-1",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option("--zone", metavar="ZONE", help="Availability Zone that is lost. Default: each zone in turn.")
@click.option("--hsm", type=Completed("hsm"), metavar="HSM", help="HSM that is lost, by id or address.")
@click.option(
    "--region",
    "lost_region",
    metavar="NAME",
    callback=_select_region,
    help="The cluster's region; lost without --zone or --hsm.",
)
@click.option(
    "--via",
    cls=Rare,
    type=click.Choice(["control", "login"]),
    help="Evidence about keys: AWS's counts (control), plus the crypto users (login). Default: login, or each lab HSM.",
)
@timeout_option()
def what_if(
    session: Session,
    cluster: str | None,
    zone: str | None,
    hsm: str | None,
    lost_region: str | None,
    via: str | None,
) -> int:
    """Show what the loss of a zone, an HSM or the region would mean for keys, clients and KMS key stores.

    It changes nothing and uses no key. Exit code 1: something would be lost or stop. 6: something is unknown.
    """
    if zone is not None and hsm is not None:
        raise UsageError("cluster what-if", "give either --zone or --hsm", f"--zone {zone}")
    session.check_account()
    if hsm is not None:
        cluster = session.connection.account.with_hsm(hsm, cluster).cluster_id
    chosen = session.connection.account.only(cluster)
    if lost_region and lost_region != chosen.region:
        raise UsageError(f"--region {lost_region}", f"{chosen.cluster_id} is in {chosen.region}", "give that region")
    if lost_region and zone is None and hsm is None:
        found = _without_region(session, chosen, seconds_left())
    else:
        session.end_if_parked(session, chosen)
        found = _without(session, chosen, losses(chosen, zone, hsm), via, seconds_left())
    return session.show(WHAT_IF, found, region=chosen.region, code=worst(_findings(found)).exit_code)


verbs = (what_if,)


def _without(
    session: Session, cluster: Cluster, lost: Sequence[Loss], via: str | None, seconds: float
) -> tuple[LossOutcome, ...]:
    facts = session.connection.use(WhatIfs).facts(cluster, seconds, via=via, may_prompt=True)
    return tuple(after(facts, loss) for loss in lost)


def _without_region(session: Session, cluster: Cluster, seconds: float) -> tuple[LossOutcome, ...]:
    from hsmctl.recovery.report import RecoveryReports

    connection = session.connection
    facts = connection.use(WhatIfs).facts(cluster, seconds / 2, via="control")
    standby = connection.use(RecoveryReports).report(cluster, seconds=seconds / 2).standby
    return (after(facts, Loss("region", cluster.region), standby),)


def _findings(shown: Sequence[LossOutcome]) -> list[RecoveryFinding]:
    return [finding for each in shown for finding in each.findings]


_ANSWERS = ("HSMs", "capacity", "keys", "backup copy", "clone")
"""The topics that say what is left, which is what was asked."""


def _lines(shown: tuple[LossOutcome, ...], page: Page) -> Iterator[str]:
    for each in shown:
        yield f"{each.level.mark.glyph} {page.clusters.short(each.cluster_id)}: if {each.loss.name} fails"
        yield from finding_lines(each.findings, page, _ANSWERS)


def _check(shown: tuple[LossOutcome, ...]) -> Check:
    groups = {f"without {each.loss.name}": each.findings for each in shown}
    fewest = min(len(each.hsms_left) for each in shown)
    return check_of(groups, f"at least {fewest} HSMs would remain", {"hsms_left": fewest})


WHAT_IF: View[tuple[LossOutcome, ...]] = View(
    schema="cluster.what-if@1",
    document=tuple[LossOutcome, ...],
    lines=_lines,
    names=lambda shown: [each.loss.name for each in shown if each.level is BAD],
    items=lambda shown: shown,
    check=_check,
)
