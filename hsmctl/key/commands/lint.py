"""The command `key lint`, which checks keys against the rules KY-01 and following.

`AllKeyListings` lists the keys and `KeyLinter` judges them. This file converts the `LintResult` to the JSON document
`KeyLint`.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

import click

from hsmctl.base.asking import Asking, asking
from hsmctl.base.command import change_commands
from hsmctl.base.errors import Conflict, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.findings import RuleSeverity
from hsmctl.cli.parameters import Rare
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import interrupt_after
from hsmctl.cli.verb import verb
from hsmctl.key.commands.key_table import key_row
from hsmctl.key.commands.lint_output import LINT, KeyLint, LintRow, RuleRow, UnjudgedRow, WaivedRow, lint_lines
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.finding.all_users import AllKeyListings
from hsmctl.key.linter import KeyLinter
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.key_age import parse_periods
from hsmctl.key.rules.lint import LintOptions, LintResult, RuleResult, Unjudged
from hsmctl.key.rules.lint_rules import RULES, Violation
from hsmctl.key.rules.sharing import FEW
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.pkcs11_uri import exact_uris

_MAX_EXAMPLES = 3


def lint_document(listing: AllKeys, verdict: LintResult, on: str) -> KeyLint:
    """Build the output document of `key lint`.

    Args:
        on: The value of --on for the suggested commands; empty if they need none.
    """
    uri = exact_uris(listing.inventory.keys)
    return KeyLint(
        replica=listing.replica.name,
        user=listing.inventory.user,
        keys=len(listing.inventory.keys),
        total=listing.inventory.total,
        key_scope=listing.scope,
        findings=tuple(_lint_row(finding, on, listing) for finding in verdict.findings),
        unjudged=(*(_unjudged_row(unjudged, uri) for unjudged in verdict.unjudged), *_unlisted_rows(listing, verdict)),
        waived=tuple(
            WaivedRow(rule=group.rule_id, says=str(group), waiver=group.waiver.terms) for group in verdict.waived
        ),
        rules=tuple(_rule_row(rule, verdict) for rule in verdict.rules),
    )


def _unlisted_rows(listing: AllKeys, verdict: LintResult) -> Iterator[UnjudgedRow]:
    """Yield a row for each rule that cannot pass because some keys could not be listed.

    Such a rule has a `gap`. The number of keys is how many more AWS counts than were listed (`unseen_keys`), or else
    the number of unreadable objects. These rows have no `examples`, which is how the output tells them from the others.
    """
    unlisted_count = len(listing.inventory.unreadable)
    if listing.scope and listing.scope.unseen_keys:
        unlisted_count = listing.scope.unseen_keys
    for result in verdict.rules:
        if result.gap:
            yield UnjudgedRow(
                rule=result.rule.rule_id, keys=unlisted_count, why=result.gap.why, next_step=result.gap.fix, examples=()
            )


def _lint_row(finding: Violation, on: str, listing: AllKeys) -> LintRow:
    """Build the row of one violation.

    The commands of its fix get --on if `on` is set, and --crypto-user if the key's owner is not the user who listed it.
    """
    row = key_row(finding.key, fingerprint=finding.fingerprint)
    rule = finding.rule
    fix = finding.fix
    options = {"--on": on} if on else {}
    if row.owner and row.owner != listing.inventory.user.lower():
        options["--crypto-user"] = row.owner
    if options:
        fix = change_commands(fix, lambda command: command.with_changes(options=options))
    return LintRow(
        rule=rule.rule_id,
        severity=rule.severity,
        key=row.uri,
        label=row.label,
        owner=row.owner,
        reference=finding.reference or None,
        saw=finding.saw,
        why=rule.why,
        rule_says=rule.says,
        fix=fix,
        fix_stops=finding.stops or None,
        basis=rule.basis,
    )


def _unjudged_row(unjudged: Unjudged, uri: Callable[[Key], str]) -> UnjudgedRow:
    return UnjudgedRow(
        rule=unjudged.rule.rule_id,
        keys=len(unjudged.keys),
        why=unjudged.doubt.why,
        next_step=unjudged.doubt.fix,
        examples=tuple(uri(key) for key in unjudged.keys[:_MAX_EXAMPLES]),
    )


def _rule_outcome(result: RuleResult, verdict: LintResult) -> str:
    """Return the one word for a rule's result; the first case that applies decides.

    `beyond` says why the rule does not apply to this token. `broken` and `unjudged` count the keys that violate it or
    could not be checked, and `gap` is set if some keys were not listed at all. `kept` means that the rule passed.
    """
    if result.beyond:
        return "not-applicable"
    if result.broken:
        return "broken"
    if result.unjudged or result.gap:
        return "unjudged"
    if any(group.rule_id == result.rule.rule_id for group in verdict.waived):
        return "waived"
    return "kept"


def _rule_row(result: RuleResult, verdict: LintResult) -> RuleRow:
    return RuleRow(
        rule=result.rule.rule_id,
        severity=result.rule.severity,
        says=result.rule.says,
        outcome=_rule_outcome(result, verdict),
        keys=result.keys,
        findings=result.broken,
        unjudged=result.unjudged,
        why_not=result.beyond or None,
        not_checked=result.is_unchecked,
        note=result.note or None,
    )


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
    cls=Rare,
    multiple=True,
    metavar="[LABEL=]DAYS",
    help="KY-07: maximum age, for all keys or for LABEL. Default: 1,095 days for signing keys, 730 for others.",
)
@click.option(
    "--share-limit",
    cls=Rare,
    type=click.IntRange(0),
    default=FEW,
    show_default=True,
    help="KY-09: maximum number of other users that a key is shared with.",
)
@click.option(
    "--guarded",
    cls=Rare,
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

    On a cluster it checks the keys of every crypto user whose password is stored, or only those of --crypto-user.
    Exit code 1 if a finding is high; otherwise 6 if a rule could not be checked.
    """
    lint_options = LintOptions(
        rules=rules or tuple(RULES), allow=allow, few=share_limit, guarded=guarded, periods=parse_periods(ages)
    )
    try:
        replicas = choice.replicas()
        with asking(Asking.CHECK):
            listing = session.connection.use(AllKeyListings).list(replicas, seconds=choice.seconds)
    except (Conflict, Unreachable, UsageError) as error:
        replicas = ()
        listing = _listing_of_nothing(session, choice, error)
    else:
        choice.note_answer(listing.replica)
    with interrupt_after(choice.seconds):
        verdict = session.connection.use(KeyLinter).judge(listing, replicas, lint_options)
    context = session.connection.context
    token_count = len(context.tokens)
    # Fixes need --on for a token outside a cluster, if there are several. The emulation's HSMs count as one token.
    if context.conveniences.hsms_are_tokens:
        token_count += 1
    token_option = ""
    if token_count > 1 and not listing.replica.cluster_id:
        token_option = listing.replica.name
    view = replace(LINT, lines=partial(lint_lines, names_rules=bool(rules)))
    return session.show(
        view, lint_document(listing, verdict, token_option), code=_exit_code(verdict), warnings=verdict.waiver_warnings
    )


def _listing_of_nothing(session: Session, choice: TokenChoice, error: HsmctlError) -> AllKeys:
    """After a failed listing, return an empty one if no crypto user's keys are required; else raise its error.

    If the cluster is parked, that is, has no HSMs on purpose, exit with code 0.

    The listing may not have been about a cluster at all: if --on named a token (`choice.name`), or if the settings have
    tokens and no cluster was named.
    """
    connection = session.connection
    if choice.name or (connection.context.tokens and not choice.cluster):
        raise error
    with suppress(HsmctlError):  # the listing's own error is then more useful
        cluster = connection.account.cluster_or_only(choice.cluster)
        if not isinstance(error, UsageError):
            end_if_parked(session, cluster)
        may_do_without = not (choice.user or isinstance(error, Unreachable))
        if may_do_without and (empty := connection.use(AllKeyListings).without_login(cluster, seconds=choice.seconds)):
            return empty
    raise error


def _exit_code(verdict: LintResult) -> ExitCode:
    if any(finding.rule.severity is RuleSeverity.HIGH for finding in verdict.findings):
        return ExitCode.NO
    if verdict.unjudged or any(result.gap for result in verdict.rules):
        return ExitCode.PARTIAL
    return ExitCode.OK


verbs = (lint_keys,)
