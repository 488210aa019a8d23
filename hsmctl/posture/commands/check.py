"""`posture check`: judge clusters and their AWS account by the rules."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import click

from hsmctl.base.command import Advice, Command, advice_lines, commands_in, parts_of
from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import ExitCode
from hsmctl.base.findings import Severity
from hsmctl.base.marks import Mark
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import Completed, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import wrapped
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, Check, Level, Page, View
from hsmctl.posture.commands.check_document import PostureObservationRow, PostureRuleRow, PostureShown
from hsmctl.posture.commands.ocsf import ocsf
from hsmctl.posture.posture import PostureChecks, PostureOptions, PostureReport
from hsmctl.posture.rules.judge import EVERY_RULE, PostureResult
from hsmctl.posture.rules.observation import Observation, PostureOutcome

_NAMED = 10
"""Maximum number of observations listed for one rule; `-o wide` lists all."""
_LONGEST_WITH_DETAILS = 70
_LONGEST_IN_LIST = 100
"""The most characters of an observation in the list of rules: with its details, and without."""
_DETAILS = re.compile(r"; |: (?=\w+:)")
"""What begins a remark, or a list of IAM actions."""
_CHAINED = re.compile(r"(?<= &&) |(?<= \|\|) ")


def document(report: PostureReport) -> PostureShown:
    """Convert the results for output."""
    rows = tuple(map(_row, report.results))
    counts = {str(outcome): sum(row.outcome == outcome for row in rows) for outcome in PostureOutcome}
    return PostureShown(
        says=_summary(rows, counts),
        exit=_exit(rows, counts),
        account=report.account,
        region=report.region,
        at=report.at,
        clusters={cluster.cluster_id: cluster.name for cluster in report.clusters},
        key_scopes=report.key_scopes,
        counts=counts,
        rules=rows,
    )


def _exit(rows: Sequence[PostureRuleRow], counts: Mapping[str, int]) -> ExitCode:
    """Return the exit code: NO if a failed rule is medium or worse, PARTIAL if something is unknown."""
    if any(row.outcome == PostureOutcome.BROKEN and row.severity != Severity.LOW for row in rows):
        return ExitCode.NO
    return ExitCode.PARTIAL if counts[PostureOutcome.UNKNOWN] else ExitCode.OK


def _summary(rows: Sequence[PostureRuleRow], counts: Mapping[str, int]) -> str:
    """Count the results, as in `3 failed (1 critical, 2 high), 1 unknown, 30 passed`."""
    broken = [row.severity for row in rows if row.outcome == PostureOutcome.BROKEN]
    severities = ", ".join(f"{broken.count(each)} {each}" for each in Severity if each in broken)
    told = [f"{len(broken)} failed ({severities})"] if broken else []
    told += [f"{counts[each]} {PostureOutcome(each).word}" for each in ("unknown", "waived", "kept") if counts[each]]
    return ", ".join(told) or "no rule applies"


def _row(result: PostureResult) -> PostureRuleRow:
    rule = result.rule
    return PostureRuleRow(
        rule=rule.rule_id,
        group=rule.group.heading,
        severity=result.severity,
        says=rule.says,
        scope=result.scope,
        outcome=result.outcome,
        why=rule.why,
        basis=rule.basis,
        observations=tuple(map(_observation, result.observations)),
    )


def _observation(seen: Observation) -> PostureObservationRow:
    return PostureObservationRow(
        outcome=seen.outcome,
        says=seen.says,
        about=seen.about or None,
        grade=seen.grade,
        at=seen.at,
        fix=seen.fix or None,
        waiver=seen.waiver or None,
    )


def _list_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield a line for each rule that needs attention; a wide page explains them."""
    if page.wide:
        yield from _explained_lines(shown, page)
        return
    yield from _heading_lines(shown, page)
    failed = [row for row in shown.rules if row.outcome == PostureOutcome.BROKEN]
    for row in failed:
        yield f"{_mark(row).glyph} {row.severity:<8}  {row.rule}  " + _in_brief(row) + _place(row, shown, page)
    unknown = [row for row in shown.rules if row.outcome == PostureOutcome.UNKNOWN]
    yield from _unknown_lines(unknown, shown, page)
    if first := next(iter((*failed, *unknown)), None):
        cluster = first.scope if len(shown.clusters) > 1 and first.scope in shown.clusters else None
        explain = Command("posture check", cluster=cluster, options={"--rule": first.rule}, repeats=cluster is None)
        yield "To see why a rule matters, and its fix:"
        yield "next: " + explain


def _open_observations(row: PostureRuleRow) -> list[PostureObservationRow]:
    return [observation for observation in row.observations if observation.outcome == row.outcome]


def _in_brief(row: PostureRuleRow) -> str:
    """Say what was seen first, without a long list of details."""
    first, *others = dict.fromkeys(observation.says for observation in _open_observations(row))
    if len(first) > _LONGEST_WITH_DETAILS:
        first = _DETAILS.split(first)[0]
    if len(first) > _LONGEST_IN_LIST or commands_in(first):
        return row.says
    if others:
        return first + f", and {len(others)} more"
    return first


def _unknown_lines(rows: Sequence[PostureRuleRow], shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield each reason why rules could not be checked once, with these rules and its next step."""
    rules_by_reason: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        first = _open_observations(row)[0]
        reason = first.says + _place(row, shown, page)
        rules_by_reason.setdefault((reason, first.fix or ""), []).append(row.rule)
    for (reason, fix), rules in rules_by_reason.items():
        yield f"{Mark.UNREADABLE.glyph} {'unknown':<8}  {', '.join(rules)}  " + reason
        if fix:
            yield from advice_lines("  next: ", fix)


def _place(row: PostureRuleRow, shown: PostureShown, page: Page) -> str:
    """Name the rule's cluster, if there are several."""
    if len(shown.clusters) > 1 and row.scope in shown.clusters:
        return f" [{page.clusters.short(row.scope)}]"
    return ""


def _heading_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    worst = shown.rules[0] if shown.rules else None
    yield from wrapped(_mark(worst).glyph if worst else "–", shown.says.split(), page.width, 2)
    yield f"  account {shown.account}, {shown.region}: {_names(shown) or 'no cluster'}"
    for cluster_id, scope in shown.key_scopes.items():
        if len(shown.clusters) == 1:
            yield from wrapped(" ", scope.line.split(), page.width, 2)
        elif page.wide or not scope.complete:
            yield from wrapped(" ", f"{page.clusters.short(cluster_id)}: {scope.line}".split(), page.width, 2)


def _explained_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield each rule that needs attention with its reasons and commands, and then the others."""
    yield from _heading_lines(shown, page)
    open_rows = [row for row in shown.rules if row.outcome in (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)]
    for row in open_rows:
        yield ""
        yield from _rule_lines(row, shown, page)
    yield ""
    for outcome in (PostureOutcome.WAIVED, PostureOutcome.KEPT, PostureOutcome.NOT_APPLICABLE):
        rows = [row for row in shown.rules if row.outcome == outcome]
        if page.wide:
            yield from (f"{_mark(row).glyph} {row.rule} {outcome.word}: {_evidence(row)}" for row in rows)
        elif rows:
            names = dict.fromkeys(row.rule for row in rows)
            yield from wrapped(_mark(rows[0]).glyph, f"{outcome.word}: {', '.join(names)}".split(), page.width, 2)


def _names(shown: PostureShown) -> str:
    return ", ".join(f"{name} ({cluster_id})" if name else cluster_id for cluster_id, name in shown.clusters.items())


def _rule_lines(row: PostureRuleRow, shown: PostureShown, page: Page) -> Iterator[str]:
    """Describe a rule that needs attention: what was seen, why it matters, and the next commands."""
    where = _place(row, shown, page)
    word = row.severity if row.outcome == PostureOutcome.BROKEN else row.outcome
    yield from wrapped(_mark(row).glyph, f"{row.rule} {word}: {row.says}{where}".split(), page.width, 2)
    seen = _open_observations(row)
    listed = seen if page.wide else seen[:_NAMED]
    for says in dict.fromkeys(observation.says for observation in listed):
        words = [says] if commands_in(says) else says.split()  # a command is never wrapped
        yield from wrapped("  –", words, page.width, 4)
    if len(seen) > len(listed):
        yield f"  – and {len(seen) - len(listed)} more (-o wide)"
    for says in dict.fromkeys(each.says for each in row.observations if each.waiver):
        yield from wrapped("  –", f"waived: {says}".split(), page.width, 4)
    if row.outcome == PostureOutcome.BROKEN:
        yield from wrapped("  why", f"{row.why} ({row.basis})".split(), page.width, 8)
    for fix in dict.fromkeys(observation.fix for observation in listed if observation.fix):
        for line in advice_lines("  next: ", fix):
            yield from _one_command_a_line(line)


def _one_command_a_line(line: str) -> Iterator[str]:
    """Break a line after each `&&` and `||` between commands, where a shell goes on reading."""
    current = ""
    for part in parts_of(line):
        if isinstance(part, Advice):
            current += part
            continue
        ending, *beginnings = _CHAINED.split(part)
        current += ending
        for beginning in beginnings:
            yield current
            current = " " * len("  next: ") + beginning
    yield current


def _evidence(row: PostureRuleRow) -> str:
    return "; ".join(f"{each.says} ({each.waiver})" if each.waiver else each.says for each in row.observations)


def _mark(row: PostureRuleRow) -> Mark:
    return PostureOutcome(row.outcome).mark_for(Severity(row.severity))


def level(row: PostureRuleRow) -> Level:
    """Return the level of a rule's result for monitoring."""
    if row.outcome == PostureOutcome.BROKEN:
        return Severity(row.severity).level
    return Level.UNKNOWN if row.outcome == PostureOutcome.UNKNOWN else Level.OK


def _check(shown: PostureShown) -> Check:
    """Return the verdict for monitoring; a failed rule counts more than an unknown one."""
    cases = [
        Case(
            labels={"rule": row.rule, "scope": row.scope, "severity": row.severity},
            level=level(row),
            says="\n".join(each.says for each in row.observations if each.outcome == row.outcome),
        )
        for row in shown.rules
    ]
    levels = {case.level for case in cases}
    worst = next((each for each in (Level.CRITICAL, Level.WARNING, Level.UNKNOWN) if each in levels), Level.OK)
    named = ", ".join(dict.fromkeys(row.rule for row in shown.rules if row.outcome == PostureOutcome.BROKEN))
    says = f"{shown.says}: {named}" if named else shown.says
    return Check(level=worst, says=says, figures=dict(shown.counts), cases=cases)


VIEW: View[PostureShown] = View(
    schema="posture.check@1",
    document=PostureShown,
    lines=_list_lines,
    names=lambda shown: dict.fromkeys(row.rule for row in shown.rules if row.outcome == PostureOutcome.BROKEN),
    items=lambda shown: shown.rules,
    check=_check,
)


posture_timeout = timeout_option(says="Time limit; what is missing then is unknown.")


def posture_checks(session: Session) -> PostureChecks:
    """Return the service, for a command that asks AWS for the caller and the clusters only once."""
    session.account()
    return session.connection.use(PostureChecks)


@verb(
    "check",
    "hsmctl -c prod posture check",
    "hsmctl -c prod posture check cluster-a2b3c4d5e6f --rule NW-01 --rule IA-04",
    "hsmctl -c prod posture check -o nagios",
    checks=True,
    formats=(Format.CSV, Format.OCSF),
)
@click.argument("clusters", type=Completed("cluster"), nargs=-1, metavar="[CLUSTER]...")
@click.option(
    "--rule",
    "rules",
    metavar="RULE",
    multiple=True,
    type=click.Choice(list(EVERY_RULE)),
    help="Check only this rule, such as NW-01, and show its reasons and fix. Can be repeated.",
)
@posture_timeout
def check(session: Session, clusters: tuple[str, ...], rules: tuple[str, ...]) -> int:
    """Audit the security of clusters, users, keys, backups, the network and the AWS account.

    "hsmctl help posture" lists the rules. A finding that is accepted gets a waiver in the configuration. It changes
    nothing and uses no key. What could not be read is unknown.

    Exit code 1: a rule of severity medium or higher failed. 6: something is unknown.

    For a document to hand to an auditor use `posture report`.
    """
    report = posture_checks(session).check(PostureOptions(ids=clusters, rules=rules))
    shown = document(report)
    view = replace(VIEW, exports={Format.CSV: _csv, Format.OCSF: ocsf})
    if rules:
        view = replace(view, lines=_explained_lines)
    return session.show(view, shown, region=shown.region, code=shown.exit, warnings=report.waiver_warnings)


def _csv(shown: PostureShown) -> str:
    rows = (
        (rule.rule, rule.severity, rule.scope, seen.outcome, seen.says, seen.grade or "", seen.waiver or seen.fix or "")
        for rule in shown.rules
        for seen in rule.observations
    )
    return csv_text([("rule", "severity", "scope", "outcome", "evidence", "grade", "fix or waiver"), *rows])
