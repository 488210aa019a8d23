"""Statements about recovery as text and as a check."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from hsmctl.base.command import advice_lines
from hsmctl.cli.table import wrapped
from hsmctl.cli.view import Case, Check, Page
from hsmctl.recovery.rules.finding import OK, RecoveryFinding, worst

_TOPIC_WIDTH = 20


def finding_lines(findings: Sequence[RecoveryFinding], page: Page) -> Iterator[str]:
    """Each statement behind its mark and topic, with its next step; `-o wide` adds all names."""
    indent = min(_TOPIC_WIDTH, max(len(each.title) for each in findings)) + 6
    for each in findings:
        yield from wrapped(f"  {each.level.mark.glyph} {each.title}  ", each.says.split(), page.width, indent)
        yield from (f"{'':{indent}}{name}" for name in each.names if page.wide)
        if each.fix:
            yield from advice_lines("    next: ", each.fix)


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
