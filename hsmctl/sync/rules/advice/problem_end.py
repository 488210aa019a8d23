"""Chooses the printed end of a stored problem: the test that ends it, where to run that, and when to dismiss it.

    this context can run the test      the test; after a day, or after a pass that has ended nothing, also the dismissal
    it lacks that password             where to run the test, and the dismissal
    it lacks that host                 where to run the test; after a day or such a pass, also the dismissal

A loss that no test can undo has its dismissal among its own steps. A missing key has none while the counts differ.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from hsmctl.base.command import Blank, Command, OptionValue
from hsmctl.cluster.rules.count_gaps import latest_common_counts, select_recent
from hsmctl.host.rules.probe import LOCAL
from hsmctl.state.rules.dismissal_names import advised_name
from hsmctl.state.rules.notes import UNTESTED
from hsmctl.state.rules.observation import RECENT, Observation, Topic
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction

DISMISS = "sync dismiss"


@dataclass(frozen=True, slots=True, kw_only=True)
class ContextReach:
    """What the context that prints the advice can test."""

    clients: Collection[str] = ()
    client_hosts: Collection[str] = ()
    """Those of the clients on which hsmctl can run programs."""
    other_passwords: Collection[str] = ()
    """The users whose password was refused elsewhere, and for whom it has another one."""


@dataclass(frozen=True)
class ProblemEnd:
    """The end of one problem, as one context prints it."""

    problem: OpenProblem
    situation: Situation
    reach: ContextReach = ContextReach()

    def added_to(self, steps: Sequence[NextStep]) -> tuple[NextStep, ...]:
        """Return the problem's steps with its end. Those that this context could not prove are left out."""
        if elsewhere := self._step_elsewhere():
            return (elsewhere,)
        if not self._may_be_over:
            return tuple(steps)
        test = self.test
        steps = [replace(test, due=step.due) if step.command == test.command else step for step in steps] or [test]
        if any(map(is_dismissal, steps)):
            return tuple(replace(step, due=step.due or is_dismissal(step)) for step in steps)
        if self._is_shown_by_counts:
            return tuple(steps)
        says = f"Only if {self._condition}."
        return *steps, NextStep(StepAction.RELEASE, "Dismiss the problem", says, self._dismissal(), due=True)

    @property
    def test(self) -> NextStep:
        """The command whose pass ends the problem."""
        finding = self.problem.finding
        cluster_id = self.situation.cluster.cluster_id
        title = "Check again"
        command = Command("sync check", cluster=cluster_id)
        if finding.subject.topic is Topic.KEYS:
            command = self.situation.key_check
        if finding.subject.topic is Topic.PROBE:
            origin: dict[str, OptionValue] = {"--local": True} if finding.name == LOCAL else {"--client": finding.name}
            command = Command("net probe", cluster=cluster_id, options=origin)
        elif finding.is_about_host:
            command = client_check_command(finding.name, self.reach.client_hosts, cluster_id)
        elif user := self._unchecked_user:
            title += f", on a machine that logs in as {user}"
        return NextStep(StepAction.CHECK, title, "", command, due=True)

    @property
    def is_tested_elsewhere(self) -> bool:
        """Whether this context lacks the host or the password that the problem is about."""
        finding = self.problem.finding
        if finding.is_about_host:
            return finding.name not in {*self.reach.clients, LOCAL}
        return finding.subject.topic is Topic.LOGIN and finding.subject.name in self.reach.other_passwords

    def _step_elsewhere(self) -> NextStep | None:
        """Return the only step if another machine must run the test. A person decides whether there still is one."""
        finding = self.problem.finding
        host = finding.name
        if not self.is_tested_elsewhere:
            return None
        command: str = self._dismissal()
        if finding.machine:
            says = f"check the client on {finding.machine} itself; unless it is found again, this ends after a day."
            says += " If that machine is gone, dismiss it"
        elif not finding.is_about_host:
            says = "This context does not read the refused password. Correct it, and check from a machine that does."
            says += " If that is not possible, or nothing uses it any more, dismiss the problem."
        elif finding.context and not self._may_be_over:
            says = f"this context has no client {host}; check it from a machine that has it"
            command = self.test.command
        else:
            says = f"this context has no client {host}; check it from a machine that has it."
            says += " If that host is gone for good, dismiss its problems"
            command = self._dismissal("retired")
        return NextStep(StepAction.REPAIR, "", says, command, due=True)

    @property
    def _may_be_over(self) -> bool:
        """Whether nothing has confirmed the problem for a day, or a later pass has not ended it."""
        found_in = self.problem.found_in
        if self.situation.now - found_in.at > RECENT:
            return True
        later_notes = (note for note in self.situation.observations if note.position > found_in.position)
        return not self.problem.vanished_in and any(map(self._is_pass, later_notes))

    @property
    def _is_shown_by_counts(self) -> bool:
        """Whether it is about a key that some HSMs lack, and the HSMs still count different numbers of keys."""
        finding = self.problem.finding
        counts = latest_common_counts(select_recent(self.situation.key_counts, self.situation.now))
        return finding.subject.topic is Topic.KEYS and finding.is_partial and len({*counts.values()}) > 1

    def _is_pass(self, note: Observation) -> bool:
        """Return whether it is the kind of check that ends the problem, and has not found it again."""
        finding = self.problem.finding
        if finding.is_about_host:
            untested_ids = UNTESTED.read(note, finding.name)
            return isinstance(untested_ids, tuple) and finding.problem_id in untested_ids
        has_logged_in = finding.subject.topic is Topic.LOGIN and finding.subject in note.scope.subjects
        is_found_again = any(later.problem_id == finding.problem_id for later in note.findings)
        return (has_logged_in or (note.passed and note.has_checked_keys)) and not is_found_again

    @property
    def _condition(self) -> str:
        """When the dismissal is right."""
        finding = self.problem.finding
        if finding.is_about_host:
            return f"{finding.name} is gone for good, or is mended and no check can test that"
        if finding.subject.topic is Topic.LOGIN:
            return "nothing uses the refused password any more"
        if finding.subject.topic is Topic.CHECK:
            return "the machine that could not check no longer needs to"
        return "it is no longer needed, or is mended and no check can test that"

    @property
    def _unchecked_user(self) -> str:
        """The crypto user as whom the test must log in, if this context does not."""
        subject = self.problem.finding.subject
        checked_users = map(str.lower, self.situation.checked_users)
        return subject.name if subject.topic in (Topic.KEYS, Topic.LOGIN) and subject.name not in checked_users else ""

    def _dismissal(self, reason: str = Blank("REASON")) -> Command:
        name = advised_name(self.problem.finding)
        return Command(DISMISS, name, cluster=self.situation.cluster.cluster_id, options={"--reason": reason})


def client_check_command(client: str, client_hosts: Collection[str], cluster_id: str) -> Command:
    """Return the `client check` for a host with a problem. It covers the cluster's other hosts too, if any."""
    is_one_of_several = client in client_hosts and len(client_hosts) > 1
    return Command("client check", *([] if is_one_of_several else [client]), cluster=cluster_id)


def is_dismissal(step: NextStep) -> bool:
    """Return whether the step's command is `sync dismiss`."""
    return isinstance(step.command, Command) and step.command.verb == DISMISS
