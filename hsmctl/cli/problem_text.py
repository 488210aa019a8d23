"""Formats the problems that checks find, in the same way for every command.

A command converts each finding to a `ProblemText` and passes them to `problem_lines`. Each gets a headline that says
what is wrong and where, indented notes that say why, and the next steps.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Advice, advice_lines, join_text, parts_of
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark

MORE_IN_WIDE = "Evidence: -o wide"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProblemText:
    """The parts of the text about one problem."""

    mark: Mark
    """The symbol for its severity, which begins the headline."""
    places: tuple[str, ...] = ()
    """The clusters or hosts that have it."""
    says: str
    """The headline, which says what is wrong."""
    notes: tuple[str, ...] = ()
    """Further lines that explain it."""
    steps: tuple[Fix, ...] = ()
    """The next steps, each a command, a sentence or both."""


def problem_lines(problems: Iterable[ProblemText]) -> Iterator[str]:
    """Yield the lines of the problems in their order; a problem of several places is written once."""
    for problem in _merge_places(problems):
        headline = problem.says
        if problem.places:
            headline = f"{', '.join(problem.places)}: " + headline
        yield f"{problem.mark.glyph} " + headline
        yield from ("  " + note for note in problem.notes if note)
        yield from _step_lines(problem.steps)


def with_next_steps(table_lines: Sequence[str], steps: Sequence[str | None]) -> Iterator[str]:
    """Yield the lines of a table, with each row's next step below the row.

    Args:
        table_lines: The heading, then one line for each row.
    """
    yield from table_lines[:1]
    for line, step in zip(table_lines[1:], steps, strict=True):
        yield line
        if step:
            yield from advice_lines("   next: ", step)


def _step_lines(steps: Iterable[Fix]) -> Iterator[str]:
    """Yield the next steps. A command gets its own line below its explanation, and is never wrapped."""
    explanation = ""
    for step in filter(None, steps):
        if step.command and step.says not in ("", explanation):
            explanation = step.says
            yield from _sentence_lines(explanation)
        yield from advice_lines("  next: ", step.command or step.says)


def _sentence_lines(explanation: str) -> list[str]:
    """Return an explanation as a sentence, in which each command ends its line and gets no capital or period."""
    parts = list(parts_of(explanation))
    if not isinstance(parts[0], Advice):
        parts[0] = parts[0][:1].upper() + parts[0][1:]
    if not isinstance(parts[-1], Advice) and (words := parts.pop().removesuffix(".")):
        parts.append(f"{words}.")
    return advice_lines("  ", join_text("", parts))


def _merge_places(problems: Iterable[ProblemText]) -> Iterable[ProblemText]:
    """Merge the problems that differ only in their places and next steps."""
    merged: dict[ProblemText, ProblemText] = {}
    for problem in problems:
        merge_key = replace(problem, places=(), steps=())
        earlier = merged.get(merge_key, merge_key)
        places = dict.fromkeys((*earlier.places, *problem.places))
        steps = dict.fromkeys((*earlier.steps, *problem.steps))
        merged[merge_key] = replace(merge_key, places=tuple(places), steps=tuple(steps))
    return merged.values()
