"""Chooses the stored problems of client hosts that `status` reports."""

from collections.abc import Iterator

from hsmctl.base.evidence import value_or
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.host_tests import (
    FAILED_CHECK,
    every_hsm_test,
    is_shown_by,
    keeps_from_connecting,
    needs_hsms,
)
from hsmctl.state.rules.observation import HOST_TOPICS, RECENT, Topic, cut_off_id
from hsmctl.state.rules.open_problems import OpenProblem, ProblemStanding
from hsmctl.state.rules.ownership import is_of_retired_host
from hsmctl.status.rules.facts import Facts
from hsmctl.sync.rules.advice.problem_end import client_check_command


def host_problems(facts: Facts) -> Iterator[OpenProblem]:
    """Yield the open problems of the cluster's hosts. A fault that several components share is yielded once.

    Those that only HSMs can settle wait while the cluster has none.
    """
    problems = [
        problem
        for problem in facts.open_problems
        if problem.finding.subject.topic in HOST_TOPICS and not is_host_gone(problem, facts)
    ]
    sentences = set()
    for problem in problems:
        stored = problem.finding
        if needs_hsms(stored) and not facts.cluster.active_hsms:
            continue
        if _is_in_this_check(problem, facts) or _is_symptom(problem, problems) or _is_failed_check(problem, facts):
            continue
        if (stored.name, stored.says) not in sentences:
            sentences.add((stored.name, stored.says))
            yield problem


def is_host_gone(problem: OpenProblem, facts: Facts) -> bool:
    """Return whether a stored problem of a host no longer concerns this cluster.

    That is so if the host now belongs to another cluster, or if the settings that have found the problem have retired
    it. Other settings may never have had the host, so a problem ends there after a day only if it is unknown which
    settings have found it.
    """
    stored = problem.finding
    if stored.name in facts.clients:
        return False
    if stored.name in facts.context_clients:
        return True
    if is_of_retired_host(stored, problem.found_in, facts.context_name, facts.clients):
        return True
    return not stored.context and facts.at - problem.found_in.at > RECENT


def _is_in_this_check(problem: OpenProblem, facts: Facts) -> bool:
    """Return whether the client check that `status --all` has just run reports the problem itself."""
    outcome = (facts.client_checks or {}).get(problem.finding.name)
    return any(is_shown_by(problem.finding, finding) for finding in value_or(outcome, ()))


def _is_symptom(problem: OpenProblem, problems: list[OpenProblem]) -> bool:
    """Return whether a host does not connect, and a recent fault of its cloudhsm-cli says why."""
    stored = problem.finding
    if not stored.is_about_connection:
        return False
    own_ids = (stored.problem_id, every_hsm_test(stored.name).problem_id)
    recent = (other.finding for other in problems if other.standing is ProblemStanding.CURRENT)
    others = (other for other in recent if other.subject == stored.subject and other.problem_id not in own_ids)
    return any(keeps_from_connecting(other) for other in others if not other.whose.may_be_observers)


def _is_failed_check(problem: OpenProblem, facts: Facts) -> bool:
    """Return whether only a sync check has found the problem, and its own failure is still reported."""
    stored = problem.finding
    is_old_form = not stored.needs_sighting and stored.problem_id == cut_off_id(stored.name)
    if stored.cause != FAILED_CHECK and not is_old_form:
        return False
    if facts.is_only_counted or (problem.standing is ProblemStanding.OLD and not facts.clients):
        return False  # a monitor without hosts leaves out the check's failure
    of_same_check = (other for other in facts.open_problems if other.found_in is problem.found_in)
    return any(other.finding.subject.topic is Topic.CHECK for other in of_same_check)


def check_fix(facts: Facts, client: str) -> Fix:
    """Return the `client check` for a host with a problem."""
    return Fix(command=client_check_command(client, facts.client_hosts, facts.cluster.cluster_id))
