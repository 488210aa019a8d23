"""`key lint`: check keys against rules."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import click

from hsmctl.base.errors import ExitCode
from hsmctl.base.findings import Severity
from hsmctl.base.marks import Mark
from hsmctl.base.settings import ContextKind
from hsmctl.base.text_format import brief, counted, counted_of, shell_word, user_names
from hsmctl.cli.parameters import Rare
from hsmctl.cli.session import Session
from hsmctl.cli.table import wrapped
from hsmctl.cli.time_limit import ended_after
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.key.commands.key_table import key_row
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.keys import Keys, Listing
from hsmctl.key.lint import KeyLinter
from hsmctl.key.rules.key_age import parse_periods
from hsmctl.key.rules.lint import LintOptions, LintResult, RuleResult, Unjudged
from hsmctl.key.rules.lint_rules import RULES, Violation
from hsmctl.key.rules.sharing import FEW
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.pkcs11_uri import exact_uris

_MARKS = {Severity.HIGH: Mark.BAD, Severity.MEDIUM: Mark.ATTENTION, Severity.LOW: Mark.ATTRIBUTES}
_LEVELS = {Severity.HIGH: Level.CRITICAL, Severity.MEDIUM: Level.WARNING, Severity.LOW: Level.OK}
_NAMED = 12
"""Maximum number of keys listed for one finding; `-o wide` lists all."""
_EXAMPLES = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class LintRow:
    """A key that violates a rule."""

    rule: str
    severity: str
    key: str
    """Its URI."""
    label: str
    saw: str
    """The violation, such as `is extractable`."""
    why: str
    """The possible consequence."""
    rule_says: str
    fix: str
    """The next command."""
    basis: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UnjudgedRow:
    """Keys that could not be checked against a rule."""

    rule: str
    keys: int
    why: str
    next_step: str
    examples: tuple[str, ...]
    """URIs of some of them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleRow:
    """The result of one rule."""

    rule: str
    severity: str
    says: str
    outcome: str
    """`broken`, `unjudged`, `kept`, or `not-applicable` if the rule does not apply to this token."""
    keys: int
    """Number of keys that the rule applies to."""
    findings: int
    unjudged: int
    why_not: str | None
    """Why the rule does not apply."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLint:
    """The result for one replica."""

    replica: str
    user: str
    keys: int
    """Objects that this user sees; others are not checked."""
    total: int | None
    findings: tuple[LintRow, ...]
    unjudged: tuple[UnjudgedRow, ...]
    rules: tuple[RuleRow, ...]


def lint_document(listing: Listing, verdict: LintResult, on: str) -> KeyLint:
    """The document; `on` names the token in commands, where the context has several."""
    uri = exact_uris(listing.inventory.keys)
    return KeyLint(
        replica=listing.replica.name,
        user=listing.inventory.user,
        keys=len(listing.inventory.keys),
        total=listing.inventory.total,
        findings=tuple(_lint_row(each, on) for each in verdict.findings),
        unjudged=tuple(_unjudged_row(each, uri) for each in verdict.unjudged),
        rules=tuple(map(_rule_row, verdict.rules)),
    )


def _lint_row(finding: Violation, on: str) -> LintRow:
    shown = key_row(finding.key, fingerprint=finding.fingerprint)
    rule = finding.rule
    return LintRow(
        rule=rule.rule_id,
        severity=rule.severity,
        key=shown.uri,
        label=shown.label,
        saw=finding.saw,
        why=rule.why,
        rule_says=rule.says,
        fix=re.sub(r"hsmctl key \w+", lambda command: command[0] + f" --on {shell_word(on)}" * bool(on), finding.fix),
        basis=rule.basis,
    )


def _unjudged_row(each: Unjudged, uri: Callable[[Key], str]) -> UnjudgedRow:
    return UnjudgedRow(
        rule=each.rule.rule_id,
        keys=len(each.keys),
        why=each.doubt.why,
        next_step=each.doubt.fix,
        examples=tuple(uri(key) for key in each.keys[:_EXAMPLES]),
    )


def _rule_row(judged: RuleResult) -> RuleRow:
    kept = "unjudged" if judged.unjudged else "kept"
    return RuleRow(
        rule=judged.rule.rule_id,
        severity=judged.rule.severity,
        says=judged.rule.says,
        outcome="not-applicable" if judged.beyond else "broken" if judged.broken else kept,
        keys=judged.keys,
        findings=judged.broken,
        unjudged=judged.unjudged,
        why_not=judged.beyond or None,
    )


def _lint_lines(found: KeyLint, page: Page) -> Iterator[str]:
    for rule in found.rules:
        broken = [shown for shown in found.findings if shown.rule == rule.rule]
        if broken:
            yield from _violation_lines(rule, broken, page)
            yield ""
    for each in found.unjudged:
        says = f"{each.rule} could not be checked for {counted(each.keys, 'key')}: {each.why}"
        yield from wrapped(Mark.UNPROVEN.glyph, says.split(), page.width, 2)
        yield from _step_lines(each.next_step)
        yield ""
    kept = [rule.rule for rule in found.rules if rule.outcome == "kept"]
    if kept:
        yield f"{Mark.REPORTED.glyph} passed: {', '.join(kept)}"
    for rule in found.rules:
        if rule.why_not:
            yield from wrapped("–", f"{rule.rule} does not apply: {rule.why_not}".split(), page.width, 2)
    yield from wrapped(_mark(found).glyph, _summary(found).split(), page.width, 2)


def _violation_lines(rule: RuleRow, broken: Sequence[LintRow], page: Page) -> Iterator[str]:
    """One rule with the keys that violate it, grouped by violation."""
    yield f"{_MARKS[Severity(rule.severity)].glyph} {rule.rule} {rule.severity}: {rule.says}"
    alike: dict[str, list[LintRow]] = defaultdict(list)
    for shown in broken:
        alike[shown.saw].append(shown)
    for saw, rows in alike.items():
        names = [shown.label or shown.key for shown in rows]
        names = names if page.wide else [*map(brief, names)]
        few = names if page.wide else names[:_NAMED]
        more = [f"and {len(names) - len(few):,} more (-o wide)"] if len(names) > len(few) else []
        says = [names[0], *saw.split()] if len(names) == 1 else [f"{len(names):,} keys, each {saw}:", *few, *more]
        yield from wrapped(" ", says, page.width, 2)
    yield from wrapped("  why", f"{broken[0].why} ({broken[0].basis})".split(), page.width, 8)
    for step in dict.fromkeys(_shared_step(rule, rows) for rows in alike.values()):
        yield from _step_lines(step)


def _step_lines(steps: str) -> Iterator[str]:
    """Each step on its own line, not wrapped, so that it can be copied."""
    for number, step in enumerate(steps.split("; ")):
        yield f"{'        ' if number else '  next  '}{step}"


def _shared_step(rule: RuleRow, rows: Sequence[LintRow]) -> str:
    """The next step that these keys share, or the rule's own with KEY as a placeholder."""
    steps = {shown.fix for shown in rows}
    if len(steps) == 1:
        return steps.pop()
    return RULES[rule.rule].fix


def _mark(found: KeyLint) -> Mark:
    worst = next((_MARKS[Severity(shown.severity)] for shown in found.findings), None)
    return worst or (Mark.UNPROVEN if found.unjudged else Mark.REPORTED)


def _summary(found: KeyLint) -> str:
    """A summary in one line."""
    counts = {each: sum(shown.severity == each for shown in found.findings) for each in Severity}
    bad = ", ".join(f"{count:,} {each}" for each, count in counts.items() if count)
    rules = ", ".join(dict.fromkeys(shown.rule for shown in found.findings))
    open_ = ", ".join(dict.fromkeys(each.rule for each in found.unjudged))
    scope = f"{counted_of(found.keys, found.total, 'object')} as {user_names([found.user])} on {found.replica}"
    what = f"{counted(len(found.findings), 'finding')} ({bad}; {rules})" if found.findings else "No findings"
    return f"{what}. Checked {scope}{f'; incomplete: {open_}' if open_ else ''}"


def _lint_check(found: KeyLint) -> Check:
    """All findings and unjudged rules. The level is UNKNOWN if a rule is unjudged and no finding is medium or high."""
    cases = [
        Case(labels={"rule": each.rule, "key": each.key}, level=_LEVELS[Severity(each.severity)], says=each.saw)
        for each in found.findings
    ]
    doubts: dict[str, list[UnjudgedRow]] = defaultdict(list)
    for each in found.unjudged:
        doubts[each.rule].append(each)
    for rule, rows in doubts.items():
        says = "\n".join(f"{counted(each.keys, 'key')} could not be checked: {each.why}" for each in rows)
        cases.append(Case(labels={"rule": rule, "key": ""}, level=Level.UNKNOWN, says=says))
    worst = max((case.level for case in cases if case.level is not Level.UNKNOWN), default=Level.OK)
    unknown = worst is Level.OK and bool(doubts)
    figures = {str(each): sum(shown.severity == each for shown in found.findings) for each in Severity}
    figures["unjudged"] = sum(each.keys for each in found.unjudged)
    return Check(level=Level.UNKNOWN if unknown else worst, says=_summary(found), figures=figures, cases=cases)


LINT: View[KeyLint] = View(
    schema="key.lint@1",
    document=KeyLint,
    lines=_lint_lines,
    names=lambda found: [shown.key for shown in found.findings],
    items=lambda found: (*found.findings, *found.unjudged),
    check=_lint_check,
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

    Exit code 1 if a finding is high; otherwise 6 if a rule could not be checked.
    """
    wanted = LintOptions(
        rules=rules or tuple(RULES), allow=allow, few=share_limit, guarded=guarded, periods=parse_periods(ages)
    )
    replicas = choice.replicas()
    listing = session.connection.use(Keys).list(replicas, seconds=choice.seconds)
    with ended_after(choice.seconds):
        verdict = session.connection.use(KeyLinter).judge(listing, replicas, wanted)
    high = any(finding.rule.severity is Severity.HIGH for finding in verdict.findings)
    open_ = ExitCode.PARTIAL if verdict.unjudged else ExitCode.OK
    context = session.connection.context
    several = len(context.tokens) + (context.kind is ContextKind.LAB) > 1 and not listing.replica.cluster_id
    return session.show(
        LINT,
        lint_document(listing, verdict, listing.replica.name if several else ""),
        code=ExitCode.NO if high else open_,
    )


verbs = (lint_keys,)
