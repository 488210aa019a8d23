"""Words how a change has ended, for the lines that stay above the keys until they are dismissed.

They offer keys only. Shell commands and their options are left to Operations, which `x` opens.
"""

import re
from itertools import takewhile
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.access.proof_result import LOGIN_WORKS, PASSWORD_TEST
from hsmctl.base.command import Advice, parts_of
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import clip_long_words, printable
from hsmctl.change.rules.event import SUMMARY
from hsmctl.change.rules.outcome import ChangeState, outcome_text
from hsmctl.screens.state.words.capitals import capital

if TYPE_CHECKING:
    from hsmctl.app.form_fields import ResultSummary
    from hsmctl.screens.state.facts.running_change import RunningChange

_OPTION = re.compile(r"(?<![\w-])--[a-z]")
_MAIN_FACTS = ("Type", "Check value", "Present on")


class ChangeNotice(NamedTuple):
    """The result of one change."""

    mark: Mark
    verdict: str
    lines: tuple[str, ...] = ()
    """What was done, what is left, why, and what ends that. Each may begin with a mark."""
    is_resumable: bool = False


def notice_of_run(run: RunningChange) -> ChangeNotice:
    """Return the result of a plan. A danger or doubt that it has left comes first, and decides the mark."""
    mark = run.change_state.mark
    lines = []
    if (test := run.results.get(PASSWORD_TEST, LOGIN_WORKS)) != LOGIN_WORKS and not run.error:
        mark = Mark.ATTENTION
        lines.append(f"The password is set; {test}")
    if run.risk:
        mark = Mark.BAD
        lines.insert(0, run.risk)
    lines.append(capital(run.results.get(SUMMARY, "")))
    if run.was_stopped:
        lines += (run.billing, "" if run.is_resumable else run.how_to_continue)
    elif run.error:
        cause = run.error.what if run.change_state is ChangeState.PARTLY_DONE else _in_words(str(run.error))
        lines += (capital(cause or run.error.what), capital(_in_words(run.error.hint)))
    if run.recorded:
        lines.append(". ".join(map(capital, run.recorded.step_lines)))
    shown_lines = tuple(clip_long_words(line) for line in lines if line)
    return ChangeNotice(mark, clip_long_words(run.outcome), shown_lines, run.is_resumable)


def notice_of_summary(summary: ResultSummary) -> ChangeNotice:
    """Return the result of a change that needs no plan, such as a new key."""
    facts = " · ".join(f"{name} {value}" for name, value in summary.facts if value and name in _MAIN_FACTS)
    warnings = [note for note in summary.notes if note.startswith((Mark.ATTENTION.glyph, Mark.BAD.glyph))]
    # A warning that cannot be said without its command is shown whole.
    notes = [_in_words(note) or (note if note in warnings else "") for note in summary.notes]
    return ChangeNotice(
        Mark.ATTENTION if warnings else summary.mark,
        printable(outcome_text(ChangeState.DONE, summary.headline)),
        tuple(filter(None, (printable(facts), *notes))),
    )


def _in_words(text: str) -> str:
    """Return the clauses of a text that need no command and no option."""
    words = "".join(takewhile(lambda part: not isinstance(part, Advice), parts_of(text)))
    words = _OPTION.split(words, maxsplit=1)[0]
    if words == text:
        return text
    whole, _, last = words.rpartition("; ")
    # A clause before a colon is advice by itself, unless it only introduces the command.
    is_advice = last.endswith(": ") and not last.startswith(("to ", "or ", "if "))
    return words.removesuffix(": ") if is_advice else whole
