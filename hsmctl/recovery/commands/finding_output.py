"""Formats the findings of `recovery report`, `cluster what-if` and `cluster capacity`."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from hsmctl.base.command import advice_lines
from hsmctl.base.text_format import pluralize
from hsmctl.cli.table import wrap_words
from hsmctl.cli.view import Case, MonitoringResult, Page
from hsmctl.recovery.rules.finding import OK, RecoveryFinding, worst

_TOPIC_WIDTH = 20


def finding_lines(findings: Sequence[RecoveryFinding], page: Page, always_shown: Collection[str] = ()) -> Iterator[str]:
    """Yield each finding that needs attention with its fix, and count the others; `-o wide` shows them all.

    Args:
        always_shown: The topics that are shown even if their check passed.
    """
    shown = [finding for finding in findings if page.wide or finding.level is not OK or finding.topic in always_shown]
    indent = min(_TOPIC_WIDTH, max((len(finding.title) for finding in shown), default=0)) + 6
    for finding in shown:
        yield from wrap_words(
            f"  {finding.level.mark.glyph} {finding.title}  ", finding.says.split(), page.width, indent
        )
        yield from (f"{'':{indent}}{name}" for name in finding.names if page.wide)
        if finding.fix:
            yield from advice_lines("    next: ", finding.fix)
    if passed := len(findings) - len(shown):
        yield f"  {OK.mark.glyph} {pluralize(passed, 'other check' if shown else 'check')} passed"


def check_of(
    groups: Mapping[str, Sequence[RecoveryFinding]], ok_message: str, figures: Mapping[str, int]
) -> MonitoringResult:
    """Summarize findings for monitoring: the worst level, the first message with it, and a case for each finding.

    Args:
        groups: The findings by what they are about, such as a cluster id.
        ok_message: The message if all checks passed.
        figures: The metrics to report, by name.
    """
    scoped_findings = [(scope, finding) for scope, findings in groups.items() for finding in findings]
    level = worst(finding for _, finding in scoped_findings)
    worst_message = next(
        f"{scope}: {finding.title}: {finding.says}" for scope, finding in scoped_findings if finding.level is level
    )
    cases = [
        Case(labels={"scope": scope, "topic": finding.topic}, level=finding.level.level, says=finding.says)
        for scope, finding in scoped_findings
    ]
    return MonitoringResult(
        level=level.level, says=ok_message if level is OK else worst_message, figures=figures, cases=cases
    )
