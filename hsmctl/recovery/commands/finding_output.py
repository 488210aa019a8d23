"""Statements about recovery as text and as a check."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from hsmctl.base.command import advice_lines
from hsmctl.base.text_format import counted
from hsmctl.cli.table import wrapped
from hsmctl.cli.view import Case, Check, Page
from hsmctl.recovery.rules.finding import OK, RecoveryFinding, worst

_TOPIC_WIDTH = 20


def finding_lines(findings: Sequence[RecoveryFinding], page: Page, answers: Collection[str] = ()) -> Iterator[str]:
    """Yield each statement that needs attention with its next step, and count the others; `-o wide` has them all.

    The topics in `answers` are shown even if they are in order.
    """
    shown = [finding for finding in findings if page.wide or finding.level is not OK or finding.topic in answers]
    indent = min(_TOPIC_WIDTH, max((len(finding.title) for finding in shown), default=0)) + 6
    for finding in shown:
        yield from wrapped(f"  {finding.level.mark.glyph} {finding.title}  ", finding.says.split(), page.width, indent)
        yield from (f"{'':{indent}}{name}" for name in finding.names if page.wide)
        if finding.fix:
            yield from advice_lines("    next: ", finding.fix)
    if passed := len(findings) - len(shown):
        yield f"  {OK.mark.glyph} {counted(passed, 'other check' if shown else 'check')} passed"


def check_of(groups: Mapping[str, Sequence[RecoveryFinding]], fine: str, figures: Mapping[str, int]) -> Check:
    """The verdict for monitoring: the first of the worst statements, or `fine`."""
    every = [(scope, each) for scope, findings in groups.items() for each in findings]
    level = worst(each for _, each in every)
    says = next(f"{scope}: {each.title}: {each.says}" for scope, each in every if each.level is level)
    cases = [
        Case(labels={"scope": scope, "topic": each.topic}, level=each.level.level, says=each.says)
        for scope, each in every
    ]
    return Check(level=level.level, says=fine if level is OK else says, figures=figures, cases=cases)
