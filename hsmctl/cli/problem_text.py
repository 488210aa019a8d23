"""A problem as text: one line that says what and where, a few that say why, and the next step below them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import advice_lines
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark

MORE_IN_WIDE = "Evidence: -o wide"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProblemText:
    """What people read of one problem."""

    mark: Mark
    places: tuple[str, ...] = ()
    """The clusters or hosts that have it."""
    says: str
    notes: tuple[str, ...] = ()
    steps: tuple[Fix, ...] = ()
    """What can be done now."""


def problem_lines(problems: Iterable[ProblemText]) -> Iterator[str]:
    """Yield the problems in their order; one that several places have is written once."""
    for problem in _merge_places(problems):
        headline = problem.says
        if problem.places:
            headline = f"{', '.join(problem.places)}: " + headline
        yield f"{problem.mark.glyph} " + headline
        yield from ("  " + note for note in problem.notes if note)
        yield from _step_lines(problem.steps)


def with_next_steps(table_lines: Sequence[str], steps: Sequence[str | None]) -> Iterator[str]:
    """Yield a table with the next step of each row below it."""
    yield from table_lines[:1]
    for line, step in zip(table_lines[1:], steps, strict=True):
        yield line
        if step:
            yield from advice_lines("   next: ", step)


def _step_lines(steps: Iterable[Fix]) -> Iterator[str]:
    """Yield the steps. A command has its line to itself, below the sentence about it, and is never wrapped."""
    said = ""
    for step in filter(None, steps):
        if step.command and step.says not in ("", said):
            said = step.says
            yield f"  {said[0].upper()}{said[1:].removesuffix('.')}."
        yield from advice_lines("  next: ", step.command or step.says)


def _merge_places(problems: Iterable[ProblemText]) -> Iterable[ProblemText]:
    merged: dict[ProblemText, ProblemText] = {}
    for problem in problems:
        cause = replace(problem, places=(), steps=())
        earlier = merged.get(cause, cause)
        places = dict.fromkeys((*earlier.places, *problem.places))
        steps = dict.fromkeys((*earlier.steps, *problem.steps))
        merged[cause] = replace(cause, places=tuple(places), steps=tuple(steps))
    return merged.values()
