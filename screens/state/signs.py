"""The one way to the sign of a cluster, a tab, an HSM, a client, a key or a user.

A view says what it has seen itself, and draws what `sign_of` returns. `tests/screens/test_signs.py` forbids other ways.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from hsmctl.screens.state.fleet_state import KnownProblems
from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.state.problem_screens import is_subject_of, screen_of

from hsmctl.base.marks import Mark, Tone
from hsmctl.status.rules.problem import Problem, StatusTopic

Subject = Callable[[Problem], bool]
"""Something that has a sign. It tells whether a problem is about it."""
NO_FINDING = Mark.REPORTED
"""What a view passes to `sign_of` if it has seen nothing wrong. It is not for drawing."""


def sign_of(subject: Subject, known: KnownProblems, seen: Mark = NO_FINDING) -> Mark:
    """Return the sign of a subject: that of its worst problem, unless what a view has `seen` of it is worse.

    A tick needs a current list of problems that has none about the subject.
    """
    if problem := deciding_problem(subject, known, seen):
        return problem.mark
    if seen.tone is Tone.GOOD and known.is_old:
        return Mark.UNPROVEN
    return seen


def deciding_problem(subject: Subject, known: KnownProblems, seen: Mark) -> Problem | None:
    """Return the problem that gives a subject its sign. A warning that was `seen` gives way only to a failure."""
    worst = next(filter(subject, known.problems), None)
    if worst is None or seen.tone is Tone.BAD:
        return None
    if worst.mark is Mark.BAD or (seen.tone is not Tone.WARN and rank(worst.mark) < rank(seen)):
        return worst
    return None


def everything(_: Problem) -> bool:
    """Stand for a whole cluster, or for all that are shown."""
    return True


def tab_subject(noun: str) -> Subject:
    """Return all that a screen speaks of."""
    return partial(is_subject_of, noun)


def area_subject(noun: str) -> Subject:
    """Return the subject of the problems whose details are on this screen."""
    return lambda problem: screen_of(problem) == noun


def topic_subject(topic: StatusTopic) -> Subject:
    """Return the subject of one topic of `hsmctl status`."""
    return lambda problem: problem.topic is topic


def hsm_subject(hsm_id: str) -> Subject:
    """Return an HSM. One that a repair replaces has that repair's problem until it is gone."""

    def is_about_hsm(problem: Problem) -> bool:
        repair = problem.remedy.repair
        return problem.concerns(hsm_id) or bool(repair and hsm_id in repair.faulty_ids)

    return is_about_hsm


def hsm_health_subject(hsm_id: str) -> Subject:
    """Return the state and the health of an HSM, without its keys, its users and the paths to it."""
    return lambda problem: problem.topic is StatusTopic.HSM and hsm_id in problem.hsms


def client_subject(name: str) -> Subject:
    """Return a client."""
    return lambda problem: problem.client == name


def user_subject(name: str) -> Subject:
    """Return a user, with the logins that were refused to it."""

    def is_about_user(problem: Problem) -> bool:
        listed_by = problem.sync_finding.listed_by if problem.sync_finding else ""
        return screen_of(problem) == "user" and name in (problem.about, listed_by)

    return is_about_user


def key_subject(name: str, references: Collection[str]) -> Subject:
    """Return a key. Its name counts only where it or a problem has no reference, because labels can be equal."""

    def is_about_key(problem: Problem) -> bool:
        if references and problem.sync_finding and problem.sync_finding.references:
            return any(reference in problem.sync_finding.references for reference in references)
        return problem.about == name and screen_of(problem) == "sync"

    return is_about_key
