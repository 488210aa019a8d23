"""Chooses the *sign* (the status symbol, a `Mark`) of a cluster, tab, HSM, client, key or user.

A view passes `sign_of` what it has read itself, and draws the result. That result also reflects the problems known from
all other sources, so no screen shows ✓ for something that another screen shows as broken. `tests/screens/test_signs.py`
forbids other ways to a sign.

The thing that gets the sign is a `Subject`: a predicate that selects the problems about it. The `…_subject` functions
build these predicates.
"""

from collections.abc import Callable, Collection
from functools import partial

from hsmctl.base.marks import Mark, Tone
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.verdicts.problem_screens import is_subject_of, screen_of
from hsmctl.status.rules.problem import Cause, Problem, StatusTopic

type Subject = Callable[[Problem], bool]
"""A predicate that tells whether a problem is about the thing that gets a sign."""
NO_FINDING = Mark.REPORTED
"""What a view passes to `sign_of` if it has seen nothing wrong. It is not for drawing."""


def sign_of(subject: Subject, known: KnownProblems, seen: Mark = NO_FINDING) -> Mark:
    """Return the sign of the subject's worst problem, or the view's own result `seen` if that is worse.

    A good sign requires a current list of problems; with an outdated one it becomes "unproven".
    """
    if problem := deciding_problem(subject, known, seen):
        return problem.mark
    if seen.tone is Tone.GOOD and known.is_old:
        return Mark.UNPROVEN
    return seen


def deciding_problem(subject: Subject, known: KnownProblems, seen: Mark) -> Problem | None:
    """Return the problem that determines the subject's sign, or None if the view's own result `seen` does.

    `known.problems` is sorted worst first.
    """
    worst = next(filter(subject, known.problems), None)
    if worst is None or seen.tone is Tone.BAD:
        return None
    if worst.mark is Mark.BAD or (seen.tone is not Tone.WARN and rank(worst.mark) < rank(seen)):
        return worst
    return None


def everything(_: Problem) -> bool:
    """Accept every problem; the subject for a whole cluster, or for all clusters."""
    return True


def tab_subject(noun: str) -> Subject:
    """Select the problems whose topic the screen `noun` covers."""
    return partial(is_subject_of, noun)


def area_subject(noun: str) -> Subject:
    """Select the problems whose details are on the screen `noun`."""
    return lambda problem: screen_of(problem) == noun


def topic_subject(topic: StatusTopic) -> Subject:
    """Select the problems of one topic of `hsmctl status`."""
    return lambda problem: problem.topic is topic


def hsm_subject(hsm_id: str) -> Subject:
    """Select the HSM's own problems, including one whose repair is going to replace it.

    A failed connection test names its HSMs too, but is a problem of the client.
    """

    def is_about_hsm(problem: Problem) -> bool:
        repair = problem.remedy.repair
        is_own = problem.concerns(hsm_id) and problem.cause is not Cause.PROBE_FAILED
        return is_own or bool(repair and hsm_id in repair.faulty_ids)

    return is_about_hsm


def hsm_health_subject(hsm_id: str) -> Subject:
    """Select the problems with an HSM's state and health, but not with its keys, users or network paths."""
    return lambda problem: problem.topic is StatusTopic.HSM and hsm_id in problem.hsms


def client_subject(name: str) -> Subject:
    """Select the problems of the client with this name."""
    return lambda problem: name in (problem.client, *problem.outage_hosts)


def user_subject(name: str) -> Subject:
    """Select the problems of an HSM user, including its refused logins."""

    def is_about_user(problem: Problem) -> bool:
        listed_by = problem.sync_finding.listed_by if problem.sync_finding else ""
        return screen_of(problem) == "user" and name in (problem.about, listed_by)

    return is_about_user


def key_subject(name: str, references: Collection[str]) -> Subject:
    """Select the problems of a key by its key references, or by its name if either side has none.

    The name is only the fallback, because several keys can have the same label.
    """

    def is_about_key(problem: Problem) -> bool:
        if references and problem.sync_finding and problem.sync_finding.references:
            return any(reference in problem.sync_finding.references for reference in references)
        return problem.about == name and screen_of(problem) == "sync"

    return is_about_key
