"""Decides from whose a finding is who sees it, and what closes it.

A finding of the cluster or of a client host goes to the whole team, and anybody's passed test closes it.

Two kinds *belong to this machine*: its own lack of access, and a fault of the host `local`. Only this machine's checks
close them, and the team's file does not get them. For `local` it gets a *notice* instead: a finding about a host with
this machine's name. No check covers that host, also none of release 0.7.0, so the notice stays until this machine takes
it back. A CI runner never returns, so a notice lapses after a day. If a new machine has only failed to connect, the
fault was probably not its own, and anybody's next connection to every HSM ends the notice.

The cause of a silent host cannot be told, and earlier releases did not say whose a finding is. For those, `is_excused`
weighs what other machines have seen.
"""

from collections.abc import Callable, Collection
from dataclasses import replace
from datetime import datetime, timedelta

from hsmctl.state.rules.observation import HOST_TOPICS, RECENT, Observation, StoredFinding, Subject, Topic, Whose

TRUSTED_FOR = timedelta(hours=1)
"""How long a check that saw enough outweighs that another machine got no answer."""
FROM_NEW_MACHINE = "new machine"
"""The cause of the notice that a new state folder has only failed to connect."""
OTHER_MACHINES = "other-machines"
"""The name that dismisses all notices."""
_LOCAL = "local"
"""The name under which the settings of every machine can list that machine as a client host."""


def belongs_to_this_machine(finding: StoredFinding) -> bool:
    """Return whether a finding is about this machine's access, or about this machine as a client host."""
    return finding.whose is Whose.OBSERVER or _is_about_local(finding)


def _is_about_local(finding: StoredFinding) -> bool:
    return finding.whose is Whose.HOST and finding.subject.topic in HOST_TOPICS and finding.subject.name == _LOCAL


def _stays_here(finding: StoredFinding) -> bool:
    """Return whether the machine that has made a finding keeps its own copy, whatever the team's file has."""
    return finding.whose.may_be_observers or _is_about_local(finding)


def may_close(observation: Observation, finding: StoredFinding) -> bool:
    """Return whether what an observation has seen counts against an earlier finding."""
    return not (observation.is_received and belongs_to_this_machine(finding))


def may_replace(observation: Observation, finding: StoredFinding, found_in: Observation) -> bool:
    """Return whether an observation's finding takes the place of an earlier one with the same id.

    A silence that this machine has met itself must not become a colleague's, which would be excused.
    """
    return not observation.is_received or found_in.is_received or not _stays_here(finding)


def failed_attempt(subject: Subject) -> Subject:
    """Return what a check covers instead of a source that it could not read, perhaps by its own fault.

    Such a check has seen nothing there. It only replaces what this machine's last attempt has found.
    """
    return Subject(subject.topic, f"attempt at {subject.name}")


def covers(observation: Observation, finding: StoredFinding) -> bool:
    """Return whether an observation would have reported the finding again, if it were still true."""
    subjects = observation.scope.subjects
    if finding.subject in subjects:
        return True
    is_own_attempt = finding.whose.may_be_observers and not observation.is_received
    return is_own_attempt and failed_attempt(finding.subject) in subjects


def was_found_here(finding: StoredFinding, found_in: Observation, context: str) -> bool:
    """Return whether this machine has made a finding, with the settings of the context that has this name."""
    return not found_in.is_received and bool(finding.context) and finding.context == context


def is_of_retired_host(finding: StoredFinding, found_in: Observation, context: str, clients: Collection[str]) -> bool:
    """Return whether the settings that have found a host's problem no longer give that host to the cluster."""
    return finding.is_about_host and finding.name not in clients and was_found_here(finding, found_in, context)


def password_name(user: str) -> str:
    """Return the name that dismisses a user's refused password, and none of the user's other problems."""
    return f"password:{user}"


def has_lapsed(finding: StoredFinding, age: timedelta) -> bool:
    """Return whether a finding is another machine's notice about itself that nobody has confirmed for a day."""
    return bool(finding.machine) and age > RECENT


def is_excused(
    finding: StoredFinding, found_in: Observation, last_sufficient: Observation | None, now: datetime
) -> bool:
    """Return whether another machine could not use a source that has just served a check, and may only lack access.

    Args:
        last_sufficient: The newest check that has listed all required keys.
    """
    if not found_in.is_received or last_sufficient is None or now - last_sufficient.at > TRUSTED_FOR:
        return False
    if finding.whose is Whose.UNSAID:  # earlier releases named a finding about a whole source after that source
        return finding.subject == Subject(Topic.CHECK, finding.name) and bool(finding.name)
    return finding.whose is Whose.HOST_OR_OBSERVER


def for_team(observation: Observation, machine: str, *, is_new: bool = False) -> Observation:
    """Return an observation as the team's file gets it from the machine with this name.

    Args:
        is_new: Whether the machine's state folder was new, and had never connected to the cluster.
    """
    shared = [finding for finding in observation.findings if not belongs_to_this_machine(finding)]
    notices = [_notice(finding, machine, is_new=is_new) for finding in observation.findings if _is_about_local(finding)]
    return replace(observation, findings=(*shared, *notices))


def _notice(finding: StoredFinding, machine: str, *, is_new: bool) -> StoredFinding:
    host = f"{_LOCAL}@{machine}"
    return replace(
        finding,
        subject=Subject(finding.subject.topic, host),
        problem_id=f"{finding.problem_id}@{machine}",
        says=f"on {machine}, {finding.says}",
        name=host,
        cause=FROM_NEW_MACHINE if is_new and finding.is_about_connection else finding.cause,
        machine=machine,
    )


def own_findings(observation: Observation) -> tuple[StoredFinding, ...]:
    """Return the findings of one of this machine's observations for which the team's file is not enough."""
    return tuple(filter(_stays_here, observation.findings))


def back_from_team(shared: Observation, own: Observation) -> Observation:
    """Undo `for_team`. The team's copy of an observation is `shared`, and knows which other problems have ended."""
    findings = (finding for finding in shared.findings if not (finding.machine or _stays_here(finding)))
    return replace(shared, findings=(*findings, *own_findings(own)))


def as_received(shared: Observation, machine: Callable[[], str]) -> Observation:
    """Return one of the team's observations that this machine has not made, or no longer keeps.

    Its own notice in such an observation has ended here, and only a failed write has left it in the team's file.
    """
    findings = (finding for finding in shared.findings if not finding.machine or finding.machine != machine())
    return replace(shared, findings=tuple(findings), is_received=True)
