"""The answer of `key lint`: its JSON document and its lines."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hsmctl.base.command import Advice, Blank, Command, change_commands, parts_of
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.text_format import and_more, count_of_total, pluralize, short_label, user_names
from hsmctl.cli.table import wrap_words
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.key.rules.lint_rules import RULES
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.key_name import name_with_reference
from hsmctl.token.rules.pkcs11_uri import SCHEME

_MAX_NAMED_KEYS = 12
"""Maximum number of keys listed for one finding; `-o wide` lists all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LintRow:
    """A key that violates a rule."""

    rule: str
    severity: str
    key: str
    """The key's URI."""
    label: str
    owner: str | None = None
    """The crypto user that owns it; null if that is unknown."""
    saw: str
    """The violation, such as `is extractable`."""
    why: str
    """The possible consequence."""
    rule_says: str
    """The rule as a sentence."""
    fix: str
    """The command or advice that fixes the violation."""
    reference: str | None = None
    """The key-reference, if it is known and the label does not identify the key."""
    fix_stops: str | None = None
    """What no longer works after the fix."""
    basis: str
    """The standard or guidance on which the rule is based."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnjudgedRow:
    """Keys that could not be checked against a rule."""

    rule: str
    keys: int
    why: str
    next_step: str
    examples: tuple[str, ...]
    """URIs of some of them; none if they were not listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WaivedRow:
    """A finding that a waiver accepts."""

    rule: str
    says: str
    waiver: str
    """Why it is accepted, and until when."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleRow:
    """The result of one rule."""

    rule: str
    severity: str
    says: str
    outcome: str
    """`broken`, `unjudged`, `waived`, `kept`, or `not-applicable` if the rule does not apply to this token."""
    keys: int
    """Number of keys that the rule applies to."""
    findings: int
    unjudged: int
    why_not: str | None
    """Why the rule does not apply."""
    not_checked: bool = False
    """Whether it does not apply only because the keys that it is about were not listed."""
    note: str | None = None
    """What the rule is about, but did not find or could not look for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLint:
    """The output of `key lint` for one HSM or token."""

    replica: str
    user: str
    keys: int
    """The number of objects that were checked."""
    total: int | None
    """The number of all objects on the token; null if it does not report that."""
    key_scope: KeyScope | None = None
    """Whose keys were checked; null for a token that is no cluster."""
    findings: tuple[LintRow, ...]
    unjudged: tuple[UnjudgedRow, ...]
    waived: tuple[WaivedRow, ...] = ()
    rules: tuple[RuleRow, ...]


def lint_lines(document: KeyLint, page: Page, *, names_rules: bool = False) -> Iterator[str]:
    """Yield the result as text.

    Args:
        names_rules: The operator chose rules with --rule. As with `-o wide`, the reasons for rules and the names of
            passed rules are then shown.
    """
    explains = page.wide or names_rules
    for rule in document.rules:
        broken = [row for row in document.findings if row.rule == rule.rule]
        if broken:
            yield from _violation_lines(rule, broken, document.user.lower(), page, explains=explains)
            yield ""
    for unjudged in (row for row in document.unjudged if row.examples):
        says = f"{unjudged.rule} could not be checked for {pluralize(unjudged.keys, 'key')}: {unjudged.why}"
        yield from wrap_words(Mark.UNPROVEN.glyph, says.split(), page.width, 2)
        yield from _step_lines(unjudged.next_step)
        yield ""
    if unlisted := next((row for row in document.unjudged if not row.examples), None):
        says = f"No rule can pass without all keys. {unlisted.why}"
        yield from wrap_words(Mark.UNPROVEN.glyph, says.split(), page.width, 2)
        if unlisted.next_step:
            yield from _step_lines(unlisted.next_step)
        yield ""
    for row in document.waived:
        yield from wrap_words("–", f"{row.rule} waived ({row.waiver}): {row.says}".split(), page.width, 2)
    passed = [rule.rule for rule in document.rules if rule.outcome == "kept"]
    if passed and explains:
        yield f"{Mark.REPORTED.glyph} passed: {', '.join(passed)}"
    elif passed:
        yield f"{Mark.REPORTED.glyph} {pluralize(len(passed), 'rule')} passed"
    if unchecked := [rule for rule in document.rules if rule.not_checked]:
        says = f"{', '.join(rule.rule for rule in unchecked)} not checked: {unchecked[0].why_not}"
        yield from wrap_words(Mark.UNPROVEN.glyph, says.split(), page.width, 2)
    for rule in document.rules:
        if rule.why_not and not rule.not_checked:
            yield from wrap_words("–", f"{rule.rule} does not apply: {rule.why_not}".split(), page.width, 2)
        elif rule.note and explains and rule.outcome == "kept":
            yield from wrap_words("–", f"{rule.rule}: {rule.note}".split(), page.width, 2)
    yield from wrap_words(_summary_mark(document).glyph, _summary(document).split(), page.width, 2)
    # Say whose keys were checked if that was not all of them (`complete`), unless a line above has said so.
    if document.key_scope and not unlisted and (explains or not document.key_scope.complete):
        yield from wrap_words(" ", document.key_scope.line.split(), page.width, 2)


def _violation_lines(
    rule: RuleRow, broken: Sequence[LintRow], user: str, page: Page, *, explains: bool
) -> Iterator[str]:
    """Yield one rule with the keys that violate it, grouped by violation and by owners other than `user`."""
    yield f"{RuleSeverity(rule.severity).mark.glyph} {rule.rule} {rule.severity}: {rule.says}"
    rows_by_violation: dict[tuple[str, str], list[LintRow]] = defaultdict(list)
    for row in broken:
        other_owner = row.owner if row.owner and row.owner != user else ""
        rows_by_violation[row.saw, other_owner].append(row)
    for (saw, owner), rows in rows_by_violation.items():
        yield from wrap_words(" ", _violation_words(saw, owner, rows, page), page.width, 2)
    if explains:
        yield from wrap_words("  why", f"{broken[0].why} ({broken[0].basis})".split(), page.width, 8)
    for step in dict.fromkeys(_common_fix(rule, owner, rows) for (_, owner), rows in rows_by_violation.items()):
        yield from _step_lines(step)
    for stops in dict.fromkeys(row.fix_stops for row in broken):
        if stops:
            yield from wrap_words("  then", stops.split(), page.width, 8)


def _violation_words(violation: str, owner: str, rows: Sequence[LintRow], page: Page) -> list[str]:
    """Return the keys with one violation, as words between which a line may break."""
    names = []
    for row in rows if page.wide else rows[:_MAX_NAMED_KEYS]:
        name = row.label if row.label or row.reference else row.key
        names.append(name_with_reference(name if page.wide else short_label(name), row.reference or ""))
    of_owner = f" of {owner}" if owner else ""
    if len(rows) == 1:
        return [names[0] + of_owner, *violation.split()]
    words = [f"{len(rows):,} keys{of_owner}, each {violation}:", *names]
    if len(rows) > len(names):
        words.append(f"{and_more(len(rows) - len(names))} (-o wide)")
    return words


def _step_lines(steps: str) -> Iterator[str]:
    """Yield each step on its own line, not wrapped, so that it can be copied.

    `steps` consists of commands (`Advice`) and the plain text between them. A new line begins at each "; " in the plain
    text, and at a ", " that directly follows a command.
    """
    line = "  next  "
    for part in parts_of(steps):
        if isinstance(part, Advice):  # a command stays whole, so that it gets its context when it is written
            line += part
            continue
        ending, *beginnings = re.split("^, |; ", part)
        line += ending
        for beginning in beginnings:
            yield line
            line = "        " + beginning
    yield line


def _common_fix(rule: RuleRow, owner: str, rows: Sequence[LintRow]) -> str:
    """Return the next step that these keys share, or else the rule's own; KEY stands for several keys."""
    for steps in ({row.fix for row in rows}, set(map(_fix_for_any_key, rows))):
        if len(steps) == 1:
            return steps.pop()
    return change_commands(RULES[rule.rule].fix, lambda command: command.with_changes(options={"--crypto-user": owner}))


def _fix_for_any_key(row: LintRow) -> str:
    def without_name(command: Command) -> Command:
        return command.with_changes(
            *(Blank("KEY") if word == row.reference or word.startswith(SCHEME) else word for word in command.arguments)
        )

    return change_commands(row.fix, without_name)


def _summary_mark(document: KeyLint) -> Mark:
    if document.findings:
        return RuleSeverity(document.findings[0].severity).mark  # the most severe is first
    if document.unjudged or any(rule.not_checked for rule in document.rules):
        return Mark.UNPROVEN
    return Mark.REPORTED


def _severity_counts(document: KeyLint) -> dict[str, int]:
    return {str(severity): sum(row.severity == severity for row in document.findings) for severity in RuleSeverity}


def _summary(document: KeyLint) -> str:
    """Return a summary in one line."""
    summary = "No findings"
    if document.findings:
        severities = ", ".join(
            f"{count:,} {severity}" for severity, count in _severity_counts(document).items() if count
        )
        rules = ", ".join(dict.fromkeys(row.rule for row in document.findings))
        summary = f"{pluralize(len(document.findings), 'finding')} ({severities}; {rules})"
    if waived := ", ".join(dict.fromkeys(row.rule for row in document.waived)):
        summary += f"; waived: {waived}"
    users = document.key_scope.listed_by if document.key_scope else [document.user]
    objects = count_of_total(document.keys, document.total, "object")
    summary += f". Checked {objects} as {user_names(users)}" if users else ". Checked no keys"
    summary += f" on {document.replica}"
    if unchecked := sum(rule.not_checked for rule in document.rules):
        summary += f"; {pluralize(unchecked, 'rule')} not checked"
    if incomplete := ", ".join(dict.fromkeys(row.rule for row in document.unjudged)):
        summary += f"; incomplete: {incomplete}"
    return summary


def _monitoring_result(document: KeyLint) -> MonitoringResult:
    """Convert the result for monitoring. It is UNKNOWN if a rule is unjudged and no finding is medium or high."""
    cases = [
        Case(
            labels={"rule": finding.rule, "key": finding.key},
            level=RuleSeverity(finding.severity).level,
            says=finding.saw,
        )
        for finding in document.findings
    ]
    doubts: dict[str, list[UnjudgedRow]] = defaultdict(list)
    for unjudged in document.unjudged:
        doubts[unjudged.rule].append(unjudged)
    for rule, rows in doubts.items():
        says = "\n".join(map(_unjudged_text, rows))
        cases.append(Case(labels={"rule": rule, "key": ""}, level=NagiosState.UNKNOWN, says=says))
    level = max((case.level for case in cases if case.level is not NagiosState.UNKNOWN), default=NagiosState.OK)
    if level is NagiosState.OK and doubts:
        level = NagiosState.UNKNOWN
    figures = _severity_counts(document)
    figures["unjudged"] = sum(unjudged.keys for unjudged in document.unjudged)
    says = _summary(document)
    if document.key_scope and not document.key_scope.complete:
        says += f". {document.key_scope.line}"
    return MonitoringResult(level=level, says=says, figures=figures, cases=cases)


def _unjudged_text(row: UnjudgedRow) -> str:
    if not row.examples:
        return row.why
    return f"{pluralize(row.keys, 'key')} could not be checked: {row.why}"


LINT: View[KeyLint] = View(
    schema="key.lint@1",
    document=KeyLint,
    lines=lint_lines,
    names=lambda document: [row.key for row in document.findings],
    items=lambda document: (*document.findings, *document.unjudged),
    check=_monitoring_result,
)
