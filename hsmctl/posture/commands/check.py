"""The command `posture check`, which audits clusters and their AWS account, and the formats of its answer.

The answer has a row for each rule and scope, which is a cluster or the account. By default each failed rule is one
line; `--rule` and `-o wide` add its reasons and fixes.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import click

from hsmctl.base.command import Advice, Command, advice_lines, commands_in, parts_of
from hsmctl.base.csv_text import csv_text
from hsmctl.base.errors import ExitCode
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import and_more
from hsmctl.cli.output import Format
from hsmctl.cli.parameters import Completed, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.table import wrap_words
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.posture.commands.check_document import PostureObservationRow, PostureRuleRow, PostureShown
from hsmctl.posture.commands.ocsf import ocsf
from hsmctl.posture.posture import PostureChecks, PostureOptions, PostureReport
from hsmctl.posture.rules.judge import EVERY_RULE, PostureResult
from hsmctl.posture.rules.observation import NOT_CHECKED, PostureFinding, PostureOutcome

_MAX_LISTED_FINDINGS = 10
"""The most findings that are listed for one rule; `-o wide` lists all."""
_LONGEST_WITH_DETAILS = 70
"""In the one-line list, a finding with more characters loses its details."""
_LONGEST_IN_LIST = 100
"""If the finding then still has more characters than this, the rule's requirement is shown instead."""
_DETAILS = re.compile(r"; |: (?=\w+:)")
"""Matches where the details of a finding begin: a remark, or a list of IAM actions."""
_CHAINED = re.compile(r"(?<= &&) |(?<= \|\|) ")
"""Matches the space after `&&` or `||` in a shell line."""


def document(report: PostureReport) -> PostureShown:
    """Convert the results of a check to the command's answer, with its totals and exit code."""
    rows = tuple(map(_rule_row, report.results))
    counts = {str(outcome): sum(row.outcome == outcome for row in rows) for outcome in PostureOutcome}
    return PostureShown(
        says="; ".join(filter(None, (_summary(rows, counts), report.unseen_keys_text))),
        exit=_exit_code(rows, counts),
        account=report.account,
        region=report.region,
        at=report.at,
        clusters={cluster.cluster_id: cluster.name for cluster in report.clusters},
        key_scopes=report.key_scopes,
        counts=counts,
        rules=rows,
    )


def _exit_code(rows: Sequence[PostureRuleRow], counts: Mapping[str, int]) -> ExitCode:
    """Return the exit code: NO if a failed rule is medium or worse, PARTIAL if something is unknown."""
    if any(row.outcome == PostureOutcome.BROKEN and row.severity != RuleSeverity.LOW for row in rows):
        return ExitCode.NO
    return ExitCode.PARTIAL if counts[PostureOutcome.UNKNOWN] else ExitCode.OK


def _summary(rows: Sequence[PostureRuleRow], counts: Mapping[str, int]) -> str:
    """Count the results, as in `3 failed (1 critical, 2 high), 1 unknown, 30 passed`."""
    broken = [row.severity for row in rows if row.outcome == PostureOutcome.BROKEN]
    severities = ", ".join(f"{broken.count(severity)} {severity}" for severity in RuleSeverity if severity in broken)
    totals = [f"{len(broken)} failed ({severities})"] if broken else []
    totals += [
        f"{counts[outcome]} {PostureOutcome(outcome).word}"
        for outcome in ("unknown", "waived", "kept")
        if counts[outcome]
    ]
    if unchecked := sum(row.not_checked for row in rows):
        totals.append(f"{unchecked} {NOT_CHECKED}")
    return ", ".join(totals) or "no rule applies"


def _rule_row(result: PostureResult) -> PostureRuleRow:
    rule = result.rule
    return PostureRuleRow(
        rule=rule.rule_id,
        group=rule.group.heading,
        severity=result.severity,
        says=rule.says,
        scope=result.scope,
        outcome=result.outcome,
        not_checked=result.is_unchecked,
        why=rule.why,
        basis=rule.basis,
        observations=tuple(map(_finding_row, result.observations)),
    )


def _finding_row(finding: PostureFinding) -> PostureObservationRow:
    return PostureObservationRow(
        outcome=finding.outcome,
        says=finding.says,
        about=finding.about or None,
        grade=finding.grade,
        at=finding.at,
        fix=finding.fix or None,
        waiver=finding.waiver or None,
    )


def _list_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield the default answer, with a line for each rule that needs attention; `-o wide` explains each rule."""
    if page.wide:
        yield from _explained_lines(shown, page)
        return
    yield from _heading_lines(shown, page)
    failed = [row for row in shown.rules if row.outcome == PostureOutcome.BROKEN]
    for row in failed:
        yield (
            f"{_mark(row).glyph} {row.severity:<8}  {row.rule}  " + _brief_text(row) + _cluster_suffix(row, shown, page)
        )
    unknown = [row for row in shown.rules if row.outcome == PostureOutcome.UNKNOWN]
    yield from _unknown_lines(unknown, shown, page)
    if first := next(iter((*failed, *unknown)), None):
        cluster = first.scope if len(shown.clusters) > 1 and first.scope in shown.clusters else None
        explain = Command("posture check", cluster=cluster, options={"--rule": first.rule}, repeats=cluster is None)
        yield "To see why a rule matters, and its fix:"
        yield "next: " + explain


def _deciding_findings(row: PostureRuleRow) -> list[PostureObservationRow]:
    """Return the findings that have the same outcome as their rule."""
    return [observation for observation in row.observations if observation.outcome == row.outcome]


def _brief_text(row: PostureRuleRow) -> str:
    """Return the rule's first finding for the one-line list, shortened if it is long."""
    first, *others = dict.fromkeys(observation.says for observation in _deciding_findings(row))
    if len(first) > _LONGEST_WITH_DETAILS:
        first = _DETAILS.split(first)[0]
    if len(first) > _LONGEST_IN_LIST or commands_in(first):
        return row.says
    if others:
        return first + f", {and_more(len(others))}"
    return first


def _unknown_lines(rows: Sequence[PostureRuleRow], shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield each reason why rules could not be checked only once, with the ids of these rules and the next step."""
    rules_by_reason: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        first = _deciding_findings(row)[0]
        reason = first.says + _cluster_suffix(row, shown, page)
        rules_by_reason.setdefault((reason, first.fix or ""), []).append(row.rule)
    for (reason, fix), rules in rules_by_reason.items():
        yield f"{Mark.UNREADABLE.glyph} {'unknown':<8}  {', '.join(rules)}  " + reason
        if fix:
            yield from advice_lines("  next: ", fix)


def _cluster_suffix(row: PostureRuleRow, shown: PostureShown, page: Page) -> str:
    """Return the name of the rule's cluster in brackets if several clusters were checked, else an empty string."""
    if len(shown.clusters) > 1 and row.scope in shown.clusters:
        return f" [{page.clusters.short(row.scope)}]"
    return ""


def _heading_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield the totals, the account and clusters that were checked, and whose keys were checked.

    The rules are sorted worst first. With several clusters and without `-o wide`, the line about keys is printed only
    for a cluster of which some keys may not have been listed (`scope.complete` is false).
    """
    worst = shown.rules[0] if shown.rules else None
    if worst and worst.outcome == PostureOutcome.KEPT:
        worst = next((row for row in shown.rules if row.not_checked), worst)
    yield from wrap_words(_mark(worst).glyph if worst else "–", shown.says.split(), page.width, 2)
    yield f"  account {shown.account}, {shown.region}: {_cluster_names(shown) or 'no cluster'}"
    for cluster_id, scope in shown.key_scopes.items():
        if len(shown.clusters) == 1:
            yield from wrap_words(" ", scope.line.split(), page.width, 2)
        elif page.wide or not scope.complete:
            yield from wrap_words(" ", f"{page.clusters.short(cluster_id)}: {scope.line}".split(), page.width, 2)


def _explained_lines(shown: PostureShown, page: Page) -> Iterator[str]:
    """Yield each rule that needs attention with its reasons and commands, and then the others."""
    yield from _heading_lines(shown, page)
    open_rows = [row for row in shown.rules if row.outcome in (PostureOutcome.BROKEN, PostureOutcome.UNKNOWN)]
    for row in open_rows:
        yield ""
        yield from _rule_lines(row, shown, page)
    yield ""
    rows_by_word: dict[str, list[PostureRuleRow]] = {}
    for row in shown.rules:
        if row not in open_rows:
            word = NOT_CHECKED if row.not_checked else PostureOutcome(row.outcome).word
            rows_by_word.setdefault(word, []).append(row)
    for word, rows in rows_by_word.items():
        if page.wide:
            yield from (f"{_mark(row).glyph} {row.rule} {word}: {_evidence(row)}" for row in rows)
        else:
            names = dict.fromkeys(row.rule for row in rows)
            yield from wrap_words(_mark(rows[0]).glyph, f"{word}: {', '.join(names)}".split(), page.width, 2)


def _cluster_names(shown: PostureShown) -> str:
    return ", ".join(f"{name} ({cluster_id})" if name else cluster_id for cluster_id, name in shown.clusters.items())


def _rule_lines(row: PostureRuleRow, shown: PostureShown, page: Page) -> Iterator[str]:
    """Describe a rule that needs attention: what was seen, why it matters, and the next commands."""
    where = _cluster_suffix(row, shown, page)
    word = row.severity if row.outcome == PostureOutcome.BROKEN else row.outcome
    yield from wrap_words(_mark(row).glyph, f"{row.rule} {word}: {row.says}{where}".split(), page.width, 2)
    findings = _deciding_findings(row)
    listed = findings if page.wide else findings[:_MAX_LISTED_FINDINGS]
    for says in dict.fromkeys(observation.says for observation in listed):
        words = [says] if commands_in(says) else says.split()  # a command is never wrapped
        yield from wrap_words("  –", words, page.width, 4)
    if len(findings) > len(listed):
        yield f"  – {and_more(len(findings) - len(listed))} (-o wide)"
    for says in dict.fromkeys(finding.says for finding in row.observations if finding.waiver):
        yield from wrap_words("  –", f"waived: {says}".split(), page.width, 4)
    if row.outcome == PostureOutcome.BROKEN:
        yield from wrap_words("  why", f"{row.why} ({row.basis})".split(), page.width, 8)
    for fix in dict.fromkeys(observation.fix for observation in listed if observation.fix):
        for line in advice_lines("  next: ", fix):
            yield from _split_chained_commands(line)


def _split_chained_commands(line: str) -> Iterator[str]:
    """Break a line after each `&&` and `||` between commands, where a shell goes on reading.

    `parts_of` splits the line into plain text and suggested commands (`Advice`); a command itself is never broken.
    """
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
    return "; ".join(
        f"{finding.says} ({finding.waiver})" if finding.waiver else finding.says for finding in row.observations
    )


def _mark(row: PostureRuleRow) -> Mark:
    return PostureOutcome(row.outcome).mark_for(RuleSeverity(row.severity))


def level(row: PostureRuleRow) -> NagiosState:
    """Return the level of a rule's result for monitoring."""
    if row.outcome == PostureOutcome.BROKEN:
        return RuleSeverity(row.severity).level
    return NagiosState.UNKNOWN if row.outcome == PostureOutcome.UNKNOWN else NagiosState.OK


def _monitoring_verdict(shown: PostureShown) -> MonitoringResult:
    """Return the verdict for monitoring; a failed rule counts more than an unknown one."""
    cases = [
        Case(
            labels={"rule": row.rule, "scope": row.scope, "severity": row.severity},
            level=level(row),
            says="\n".join(finding.says for finding in row.observations if finding.outcome == row.outcome),
        )
        for row in shown.rules
    ]
    levels = {case.level for case in cases}
    worst = next(
        (
            candidate
            for candidate in (NagiosState.CRITICAL, NagiosState.WARNING, NagiosState.UNKNOWN)
            if candidate in levels
        ),
        NagiosState.OK,
    )
    failed_ids = ", ".join(dict.fromkeys(row.rule for row in shown.rules if row.outcome == PostureOutcome.BROKEN))
    says = f"{shown.says}: {failed_ids}" if failed_ids else shown.says
    return MonitoringResult(level=worst, says=says, figures=dict(shown.counts), cases=cases)


VIEW: View[PostureShown] = View(
    schema="posture.check@1",
    document=PostureShown,
    lines=_list_lines,
    names=lambda shown: dict.fromkeys(row.rule for row in shown.rules if row.outcome == PostureOutcome.BROKEN),
    items=lambda shown: shown.rules,
    check=_monitoring_verdict,
)


posture_timeout = timeout_option(says="Time limit; what is missing then is unknown.")


def posture_checks(session: Session) -> PostureChecks:
    """Return the service that runs the check. It asks AWS for the caller and the clusters only once."""
    session.account()
    return session.connection.use(PostureChecks)


class _RuleId(click.Choice[str]):
    """The id of a rule. Loading the rules is slow, so help does without them."""

    def __init__(self) -> None:
        self.case_sensitive = True

    @property
    def choices(self) -> Sequence[str]:  # type: ignore[override]
        """Return the ids of all rules."""
        return tuple(EVERY_RULE)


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
    type=_RuleId(),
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
    warnings = report.waiver_warnings
    if not report.clusters:
        location = session.connection.account.location()
        view = view.without_clusters(location)
        warnings += (f"no clusters in {location}, so only the account was checked",)
    return session.show(view, shown, region=shown.region, code=shown.exit, warnings=warnings)


def _csv(shown: PostureShown) -> str:
    rows = (
        (
            rule.rule,
            rule.severity,
            rule.scope,
            finding.outcome,
            finding.says,
            finding.grade or "",
            finding.waiver or finding.fix or "",
        )
        for rule in shown.rules
        for finding in rule.observations
    )
    return csv_text([("rule", "severity", "scope", "outcome", "evidence", "grade", "fix or waiver"), *rows])
