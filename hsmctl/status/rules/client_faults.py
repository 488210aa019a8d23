"""Chooses the problems of `status` that lie in a client itself, which is the first hop of its paths."""

from collections.abc import Iterable
from dataclasses import replace

from hsmctl.base.command import Command
from hsmctl.base.fix import Fix
from hsmctl.cluster.rules.host_tests import CLI, HostTest
from hsmctl.host.rules.client_check import ClientAspect
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity


def client_faults(problems: Iterable[Problem], cluster_id: str) -> dict[str, Problem]:
    """Return each client's worst problem, by its name. Of equally bad ones, a cause wins over a failed connection."""
    faults = [
        problem
        for problem in problems
        if problem.cause in (Cause.CLIENT_SETUP, Cause.NOT_CONNECTED)
        and problem.severity not in (StatusSeverity.OK, StatusSeverity.PENDING)
    ]
    worst: dict[str, Problem] = {}
    for problem in sorted(faults, key=lambda problem: (problem.severity.rank, is_failed_connection(problem))):
        for client in filter(None, (problem.client, *problem.outage_hosts)):
            worst.setdefault(client, _with_repair(problem, client, cluster_id))
    return worst


def is_failed_connection(problem: Problem) -> bool:
    """Return whether a problem only says that a client misses HSMs, which a fault of its path would explain."""
    return problem.cause is Cause.NOT_CONNECTED or bool(problem.stored and problem.stored.finding.is_about_connection)


def has_wrong_ca(problem: Problem) -> bool:
    """Return whether a problem says that cloudhsm-cli has the wrong CA, whether it was found now or stored."""
    if problem.severity is not StatusSeverity.CRITICAL:
        return False
    if problem.stored:
        stored = problem.stored.finding
        return stored.problem_id == HostTest(stored.name, CLI, ClientAspect.CA).problem_id
    return isinstance(problem.discriminator, tuple) and problem.discriminator[:2] == (ClientAspect.CA, CLI)


def _with_repair(problem: Problem, client: str, cluster_id: str) -> Problem:
    """Offer the repair of a wrong CA at once, instead of the check that would name it."""
    if not (problem.stored and problem.stored.finding.name == client and has_wrong_ca(problem)):
        return problem
    install = Command("client install-ca", client, cluster=cluster_id)
    return replace(problem, remedy=Remedy(fix=Fix(command=install, title="Install the CA")))
