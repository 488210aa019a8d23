"""Summarizes the results of `key lint` and `key inventory` for the terminal UI.

`key_results.py` calls it with a command's result, and the UI lays out the returned `ResultSummary`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from hsmctl.app.form_fields import ResultSummary
from hsmctl.base.command import commands_in
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import count_of_total, list_names, pluralize, short_label, user_names
from hsmctl.key.commands.inventory_output import KeyInventory
from hsmctl.key.commands.lint_output import KeyLint, LintRow


def inventory_summary(inventory: KeyInventory) -> ResultSummary:
    """Return the objects counted by type, the most frequent first."""
    counts = Counter((key.algorithm, key.object_class) for key in inventory.keys)
    extractable = Counter(
        (key.algorithm, key.object_class) for key in inventory.keys if "extractable" in key.attributes
    )
    table: list[Sequence[str | int]] = [("Type", "Class", "Objects", "Extractable")]
    for (algorithm, object_class), count in counts.most_common():
        table.append((algorithm, object_class.replace("-", " "), count, extractable[algorithm, object_class]))
    is_whole = inventory.key_scope is None or inventory.key_scope.complete
    return ResultSummary(
        mark=Mark.REPORTED if is_whole else Mark.UNPROVEN,
        headline=f"Counted {count_of_total(len(inventory.keys), inventory.total, 'object')}",
        facts=_scope_facts(inventory),
        table=table if counts else (),
    )


def lint_summary(lint: KeyLint) -> ResultSummary:
    """Return the findings as advice in words, as the screen Keys shows them, then what could not be checked.

    Keys that break a rule in the same way are one piece of advice. A rule counts as passed if its outcome is "kept".
    """
    rows_by_finding: dict[tuple[str, str], list[LintRow]] = defaultdict(list)
    for row in lint.findings:
        rows_by_finding[row.rule, row.saw].append(row)
    findings = [*map(_advice, rows_by_finding.values()), *_unchecked_rules(lint), *_accepted_findings(lint)]
    passed_count = sum(rule.outcome == "kept" for rule in lint.rules)
    facts = [
        ("Checked", count_of_total(lint.keys, lint.total, "object")),
        *_scope_facts(lint),
        ("Passed", f"{passed_count} of {pluralize(len(lint.rules), 'rule')}"),
    ]
    if lint.findings:
        headline = f"Advice on {pluralize(len({row.key for row in lint.findings}), 'key')}"
        notes = ["In the list of keys, f fixes a finding and w accepts it."]
        return ResultSummary(mark=Mark.ATTENTION, headline=headline, facts=facts, findings=findings, notes=notes)
    if lint.unjudged:
        headline = "No findings, but not everything was checked"
        return ResultSummary(mark=Mark.UNPROVEN, headline=headline, facts=facts, findings=findings)
    return ResultSummary(headline="No findings", facts=facts, findings=findings)


def _scope_facts(report: KeyInventory | KeyLint) -> list[tuple[str, str]]:
    scope = report.key_scope
    users = scope.listed_by if scope else [report.user]
    facts = [("Read on", f"{report.replica} as {user_names(users)}")]
    if scope and not scope.complete:
        facts.append(("Scope", scope.line))
    return facts


def _advice(rows: Sequence[LintRow]) -> ResultSummary:
    """Return one finding, which all these rows have."""
    names = [short_label(row.label or row.key) for row in rows]
    finding = rows[0]
    if len(rows) == 1:
        facts = [("Why", finding.why), ("Next", finding.fix)]
        return ResultSummary(mark=Mark.ATTENTION, headline=f"{names[0]} {finding.saw}", facts=facts)
    headline = f"Each of {pluralize(len(rows), 'key')} {finding.saw}"
    return ResultSummary(
        mark=Mark.ATTENTION, headline=headline, facts=[("Keys", list_names(names)), ("Why", finding.why)]
    )


def _unchecked_rules(lint: KeyLint) -> Iterator[ResultSummary]:
    """Yield a note for each rule against which listed keys could not be checked, then one for unlisted keys.

    A row without `examples` is about keys that were not listed at all. Only the first such row is shown.
    """
    requirements = {rule.rule: rule.says for rule in lint.rules}
    for row in lint.unjudged:
        if row.examples:
            headline = f"Not checked for {pluralize(row.keys, 'key')}: {requirements[row.rule]}"
            facts = [("Why", row.why), ("Next", _without_waivers(row.next_step))]
            yield ResultSummary(mark=Mark.UNPROVEN, headline=headline, facts=facts)
    unlisted = next((row for row in lint.unjudged if not row.examples), None)
    if unlisted:
        facts = [("Why", unlisted.why), ("Next", unlisted.next_step)]
        yield ResultSummary(mark=Mark.UNPROVEN, headline="No rule can pass without all keys", facts=facts)


def _without_waivers(steps: str) -> str:
    """Leave out the `config set` of a waiver, which names a rule by its id."""
    for command in commands_in(steps):
        if command.verb == "config set":
            steps = steps.replace("; " + command, "")
    return steps


def _accepted_findings(lint: KeyLint) -> Iterator[ResultSummary]:
    for row in lint.waived:
        yield ResultSummary(headline=f"Accepted: {row.says}", facts=[("Waiver", row.waiver)])
