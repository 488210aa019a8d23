"""Checks the excuses of `causes.py` against the problems and steps that `status` really gives."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import pytest
from support.advice.causes import EXCUSED_CHANGES, REASONS, WITHOUT_POSTURE_RULE
from support.verb_table import CHANGES

from hsmctl.base.command import commands_in
from hsmctl.posture.rules.status_findings import has_posture_rule
from hsmctl.status.rules import status
from hsmctl.status.rules.problem import Problem

_CHANGING_VERBS = {
    *(verb for verb, _ in CHANGES),
    *("config init", "config set", "config setup", "config unset", "config use-context"),
    *("login reset", "sync hold release", "sync hold set", "team online"),
}
"""Also those that change only hsmctl's own settings and state, because that can end an alarm."""


def unexcused_changes(problems: Iterable[Problem]) -> Iterator[str]:
    for problem in problems:
        if problem.cause in REASONS:
            steps = (problem.remedy.fix, problem.remedy.suggestion, *problem.remedy.steps)
            texts = (text for step in steps for text in (step.command, step.says))
            verbs = {command.verb for text in texts for command in commands_in(text)}
            for verb in _CHANGING_VERBS.intersection(verbs).difference(EXCUSED_CHANGES.get(problem.cause, ())):
                yield f"{problem.cause.name} prints `{verb}`, but has no scene because: {REASONS[problem.cause]}"


def unexcused_omissions(problems: Iterable[Problem]) -> Iterator[str]:
    for problem in problems:
        if not has_posture_rule(problem) and (problem.topic, problem.cause) not in WITHOUT_POSTURE_RULE:
            yield f"no posture rule takes {problem.cause.name} of {problem.topic.name}"


@contextmanager
def checking_excuses() -> Iterator[None]:
    """Watch the last stage of each `cluster_status`, and fail at the end if a reason was untrue."""
    link_consequences = status.link_consequences
    faults = set()

    def watch(problems, facts):
        faults.update(unexcused_changes(problems), unexcused_omissions(problems))
        return link_consequences(problems, facts)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(status, "link_consequences", watch)
        yield
    assert not faults, "\n".join([*sorted(faults), "see `hsmctl help recipes`, Adding a check of status"])
