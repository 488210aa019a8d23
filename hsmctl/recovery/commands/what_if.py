"""The command `cluster what-if`, which shows what the loss of an HSM, a zone or the region would mean.

`WhatIfs` reads the cluster's keys, clients and KMS key stores once. `rules/what_if.py` then works out a `LossOutcome`
for each assumed loss, and this module prints their findings. Nothing is changed.
"""

from collections.abc import Iterator, Sequence

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import UsageError
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import MonitoringResult, Page, View
from hsmctl.recovery.commands.finding_output import check_of, finding_lines
from hsmctl.recovery.rules.finding import BAD, RecoveryFinding, worst
from hsmctl.recovery.rules.what_if import Loss, LossOutcome, losses, simulate_loss
from hsmctl.recovery.what_if import WhatIfs


def _select_region(ctx: click.Context, _: click.Parameter, region: str | None) -> str | None:
    """Make this command's own `--region` also select the AWS region, as the global option does."""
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
        cluster = session.connection.account.cluster_of_hsm(hsm, cluster).cluster_id
    selected_cluster = session.connection.account.cluster_or_only(cluster)
    if lost_region and lost_region != selected_cluster.region:
        raise UsageError(
            f"--region {lost_region}",
            f"{selected_cluster.cluster_id} is in {selected_cluster.region}",
            "give that region",
        )
    if lost_region and zone is None and hsm is None:
        outcomes = _simulate_region_loss(session, selected_cluster, seconds_left())
    else:
        # A parked cluster is kept without HSMs on purpose; the command then says so and ends here.
        end_if_parked(session, selected_cluster)
        outcomes = _simulate_losses(session, selected_cluster, losses(selected_cluster, zone, hsm), via, seconds_left())
    return session.show(
        WHAT_IF, outcomes, region=selected_cluster.region, code=worst(_all_findings(outcomes)).exit_code
    )


verbs = (what_if,)


def _simulate_losses(
    session: Session, cluster: Cluster, assumed_losses: Sequence[Loss], via: str | None, seconds: float
) -> tuple[LossOutcome, ...]:
    """Read the cluster once, and return the outcome of each assumed loss.

    Args:
        via: The evidence about keys: `control` for AWS's key counts alone, `login` to require a listing by the crypto
            users too and ask for their passwords as `sync check` does, or None for the best that is available.
    """
    with asking(Asking.CHECK | Asking.KEYS if via == "login" else Asking.CHECK):
        facts = session.connection.use(WhatIfs).facts(cluster, seconds, via=via)
    return tuple(simulate_loss(facts, loss) for loss in assumed_losses)


def _simulate_region_loss(session: Session, cluster: Cluster, seconds: float) -> tuple[LossOutcome, ...]:
    """Return the outcome of losing the region, with findings on whether another region could take over."""
    from hsmctl.recovery.report import RecoveryReports

    connection = session.connection
    facts = connection.use(WhatIfs).facts(cluster, seconds / 2, via="control")
    standby = connection.use(RecoveryReports).report(cluster, seconds=seconds / 2).standby
    return (simulate_loss(facts, Loss("region", cluster.region), standby),)


def _all_findings(outcomes: Sequence[LossOutcome]) -> list[RecoveryFinding]:
    return [finding for outcome in outcomes for finding in outcome.findings]


_ALWAYS_SHOWN_TOPICS = ("HSMs", "capacity", "keys", "backup copy", "clone")
"""The topics that say what would remain. They answer the operator's question, so they are shown even if OK."""


def _outcome_lines(outcomes: tuple[LossOutcome, ...], page: Page) -> Iterator[str]:
    for outcome in outcomes:
        yield f"{outcome.level.mark.glyph} {page.clusters.short(outcome.cluster_id)}: if {outcome.loss.name} fails"
        yield from finding_lines(outcome.findings, page, _ALWAYS_SHOWN_TOPICS)


def _monitoring_result(outcomes: tuple[LossOutcome, ...]) -> MonitoringResult:
    groups = {f"without {outcome.loss.name}": outcome.findings for outcome in outcomes}
    fewest = min(len(outcome.hsms_left) for outcome in outcomes)
    return check_of(groups, f"at least {fewest} HSMs would remain", {"hsms_left": fewest})


WHAT_IF: View[tuple[LossOutcome, ...]] = View(
    schema="cluster.what-if@1",
    document=tuple[LossOutcome, ...],
    lines=_outcome_lines,
    names=lambda shown: [outcome.loss.name for outcome in shown if outcome.level is BAD],
    items=lambda shown: shown,
    check=_monitoring_result,
)
