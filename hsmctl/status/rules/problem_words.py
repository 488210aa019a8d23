"""Words a problem for somebody who is paged: what is wrong and where, how urgent that is, and what to run where."""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import dropwhile

from hsmctl.base.command import (
    Command,
    ShellContext,
    advice_lines,
    change_commands,
    commands_in,
    for_cluster,
    in_context,
    join_text,
)
from hsmctl.base.text_format import list_names, printable
from hsmctl.host.rules.probe import LOCAL
from hsmctl.status.rules.problem import Cause, Problem
from hsmctl.status.rules.sync_findings import LAST_CHECK
from hsmctl.sync.rules.advice.next_steps import ATTACH_EVIDENCE
from hsmctl.sync.rules.advice.problem_end import is_dismissal
from hsmctl.sync.rules.evidence.cluster_evidence import StepAction
from hsmctl.token.rules.login_advice import reset_command

UNNAMED_CONTEXT = "default"
"""The label `context` without a context. Prometheus drops an empty label, and a dashboard could not choose it."""
_STEPS_WITH_A_REASON = (StepAction.EVIDENCE, StepAction.RELEASE, StepAction.REPLACE)
"""The steps whose sentence says how urgent they are, why they name another HSM, or when not to take them."""
_VERBS_THAT_END_STORED_PROBLEMS = (
    "backup drill",
    "client check",
    "login reset",
    "net probe",
    "operation abandon",
    "operation resume",
    "sync dismiss",
    "sync hold release",
)
"""They end a problem only in the state that they run with. An exporter repeats `sync check` itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExporterHome:
    """Where an exporter runs, and how a command gets its settings and state."""

    place: str = "where the exporter runs"
    prefix: str = ""
    """What precedes `hsmctl` in such a command."""
    shared_contexts: frozenset[str] = frozenset()
    """The contexts with shared state, by their label."""


def what_is_wrong(problem: Problem) -> str:
    """Return the problem's sentence in one line, with its HSMs and its client if it does not name them."""
    sentence = problem.says.removesuffix(".")
    places = []
    if problem.client and problem.client not in sentence:
        places.append(problem.client)
    if not any(hsm_id in sentence for hsm_id in problem.hsms):
        places += problem.hsms
    if places:
        sentence += f" ({list_names(places)})"
    return printable(sentence)


def what_is_at_stake(problem: Problem) -> str:
    """Return `what_is_wrong`, followed by its caution, and what its due steps say about their urgency and conditions.

    The due steps before the next one are alternatives, which a page does not offer.
    """
    sentences = [what_is_wrong(problem)]
    if problem.sync_finding and problem.sync_finding.caution:
        sentences.append(problem.sync_finding.caution.removesuffix("."))
    for step in dropwhile(lambda step: step.fix != problem.next_step, problem.remedy.steps):
        adds_reason = step.says.removesuffix(ATTACH_EVIDENCE) not in str(problem.next_step)
        if step.due and step.action in _STEPS_WITH_A_REASON and adds_reason:
            sentences.append(step.sentence.removesuffix(ATTACH_EVIDENCE).rstrip(". "))
    return printable(". ".join(sentences))


def what_to_do(problem: Problem, labels: Mapping[str, str], home: ExporterHome) -> str:
    """Return the problem's next step. Each command ends a line, and runs on any machine unless the line says where.

    Args:
        labels: The labels of the problem's region, whose context and region each command gets.
    """
    cluster_id = problem.cluster.cluster_id if problem.cluster else None
    has_own_state = labels.get("context", UNNAMED_CONTEXT) not in home.shared_contexts or problem.client == LOCAL

    def runnable(advice: str) -> str:
        return in_context(for_cluster(advice, cluster_id), _shell_context(labels))

    advice = runnable(_advice(problem, cluster_id))
    is_of_exporter = problem.client == LOCAL or problem.about == LAST_CHECK
    if is_of_exporter or (has_own_state and any(map(_ends_stored_problem, commands_in(advice)))):
        advice = f"{home.place}: " + _at_home(advice, home)
    elif has_own_state and problem.cause is Cause.CLIENT_SETUP and problem.as_of:
        check = runnable(Command("client check", problem.client, cluster=cluster_id))
        advice += f", then {home.place}: " + _at_home(check, home)
    return "\n".join(map(printable, advice_lines("", advice)))


def _advice(problem: Problem, cluster_id: str | None) -> str:
    """Return the next step. If that has no command, it ends with `status`.

    No check tries a refused password again, even if the HSMs have since been given that very password. A dismissal is
    advised only for a password that the exporter does not read.
    """
    if problem.cause is Cause.LOGIN_REFUSED:
        first_step = next(iter(problem.remedy.steps), None)
        if first_step and is_dismissal(first_step):
            return join_text(": ", (first_step.says.removesuffix("."), first_step.command))
        user = problem.sync_finding.listed_by if problem.sync_finding else ""
        return "give the exporter the current password; if it has that already, allow a retry: " + reset_command(user)
    step = problem.next_step
    if step.shell_line:
        return str(step)
    return join_text("; see ", (step.says.removesuffix("."), Command("status", cluster=cluster_id)))


def _ends_stored_problem(command: Command) -> bool:
    return command.verb in _VERBS_THAT_END_STORED_PROBLEMS


def _at_home(advice: str, home: ExporterHome) -> str:
    return change_commands(advice, lambda command: home.prefix + command)


def _shell_context(labels: Mapping[str, str]) -> ShellContext:
    context = labels.get("context", UNNAMED_CONTEXT)
    region = {"--region": labels.get("region", "")}
    if context == UNNAMED_CONTEXT:
        return ShellContext(options=region, aws_options=region)
    return ShellContext(options={"--context": context, **region}, aws_options=region)
