"""`key lint`: check keys against rules."""

from __future__ import annotations

import click

from hsmctl.base.errors import ExitCode
from hsmctl.base.settings import ContextKind
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import ended_after
from hsmctl.cli.verb import verb
from hsmctl.key.commands.lint_view import LINT, lint_document
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.rules.key_age import parse_periods
from hsmctl.key.rules.lint import LintOptions
from hsmctl.key.rules.lint_rules import RULES, RuleSeverity
from hsmctl.key.rules.sharing import FEW


@verb(
    "lint",
    "hsmctl key lint",
    "hsmctl key lint --allow 'backup-*' --rule KY-01 --rule KY-05 -o nagios",
    "hsmctl key lint --max-age 'root-*=7300' --max-age 365 --guarded 'kek-*' --share-limit 1",
    checks=True,
)
@click.option(
    "--allow",
    multiple=True,
    metavar="LABEL",
    help="Labels of keys that may be extractable; * and ? match any text. Can be repeated.",
)
@click.option(
    "--rule",
    "rules",
    metavar="RULE",
    multiple=True,
    type=click.Choice(list(RULES)),
    help="Check only this rule, such as KY-01. Can be repeated.",
)
@click.option(
    "--max-age",
    "ages",
    multiple=True,
    metavar="[LABEL=]DAYS",
    help="KY-07: maximum age, for all keys or for LABEL. Default: 1,095 days for signing keys, 730 for others.",
)
@click.option(
    "--share-limit",
    type=click.IntRange(0),
    default=FEW,
    show_default=True,
    help="KY-09: maximum number of other users that a key is shared with.",
)
@click.option(
    "--guarded",
    multiple=True,
    metavar="LABEL",
    help="KY-09: labels of keys that need approvals, in addition to CA keys.",
)
@with_token_options
def lint_keys(
    session: Session,
    choice: TokenChoice,
    allow: tuple[str, ...],
    rules: tuple[str, ...],
    ages: tuple[str, ...],
    share_limit: int,
    guarded: tuple[str, ...],
) -> int:
    """Check keys for weak types, unsafe attributes, age and sharing.

    Exit code 1 if a finding is high; otherwise 6 if a rule could not be checked.
    """
    wanted = LintOptions(
        rules=rules or tuple(RULES), allow=allow, few=share_limit, guarded=guarded, periods=parse_periods(ages)
    )
    replicas = choice.replicas()
    listing = session.hsmctl.key.list(replicas, seconds=choice.seconds)
    with ended_after(choice.seconds):
        verdict = session.hsmctl.keys.lint.judge(listing, replicas, wanted)
    high = any(finding.rule.severity is RuleSeverity.HIGH for finding in verdict.findings)
    open_ = ExitCode.PARTIAL if verdict.unjudged else ExitCode.OK
    context = session.hsmctl.context
    several = len(context.tokens) + (context.kind is ContextKind.LAB) > 1 and not listing.replica.realm
    return session.show(
        LINT,
        lint_document(listing, verdict, listing.replica.name if several else ""),
        code=ExitCode.NO if high else open_,
    )


verbs = (lint_keys,)
