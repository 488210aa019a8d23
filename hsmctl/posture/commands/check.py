"""`posture check`: judge clusters and their AWS account by the rules."""

from __future__ import annotations

from dataclasses import replace

import click

from hsmctl.base.csv_text import csv_text
from hsmctl.cli.output import Format
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Seconds, verb
from hsmctl.posture.commands.check_output import VIEW, PostureShown, document
from hsmctl.posture.posture import PostureOptions
from hsmctl.posture.rules.judge import EVERY_RULE


@verb(
    "check",
    "hsmctl -c prod posture check",
    "hsmctl -c prod posture check cluster-a2b3c4d5e6f --rule NW-01 --rule IA-04",
    "hsmctl -c prod posture check -o nagios",
    checks=True,
    formats=(Format.CSV, Format.OCSF),
)
@click.argument("clusters", nargs=-1, metavar="[CLUSTER]...")
@click.option(
    "--rule",
    "rules",
    metavar="RULE",
    multiple=True,
    type=click.Choice(list(EVERY_RULE)),
    help="Check only this rule, such as NW-01. Can be repeated.",
)
@click.option(
    "--timeout",
    "deadline",
    type=Seconds(),
    default="60s",
    show_default=True,
    help="Time limit; what is missing then is unknown.",
)
def check(session: Session, clusters: tuple[str, ...], rules: tuple[str, ...], deadline: float) -> int:
    """Check clusters, their users, keys, backups and network, and the AWS account, against the rules of auditors.

    "hsmctl help posture" lists the rules. A finding that is accepted gets a waiver in the configuration. It changes
    nothing and uses no key. What could not be read is unknown.

    Exit code 1: a rule of severity medium or higher is broken. 6: something is unknown.
    """
    report = session.hsmctl.posture.check(PostureOptions(ids=clusters, rules=rules, seconds=deadline))
    shown = document(report)
    view = replace(VIEW, exports={Format.CSV: _csv, Format.OCSF: _ocsf})
    return session.show(view, shown, region=shown.region, code=shown.exit)


def _ocsf(shown: PostureShown) -> str:
    from hsmctl.posture.commands.ocsf import ocsf

    return ocsf(shown)


def _csv(shown: PostureShown) -> str:
    rows = (
        (rule.rule, rule.severity, rule.scope, seen.outcome, seen.says, seen.grade or "", seen.waiver or seen.fix or "")
        for rule in shown.rules
        for seen in rule.observations
    )
    return csv_text([("rule", "severity", "scope", "outcome", "evidence", "grade", "fix or waiver"), *rows])
