"""Reports for `status` a new password that may not have reached every HSM."""

from hsmctl.base.command import Command
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.repair_checklist import checklist_of_steps
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction


def partial_password_problem(stored: OpenProblem, cluster_id: str) -> Problem:
    """Return the warning, which does not age: no check could confirm it."""
    user = stored.finding.name
    change = Command("user change-password", user, cluster=cluster_id)
    dismiss = Command("sync dismiss", user, cluster=cluster_id, options={"--reason": "that HSM was replaced"})
    steps = (
        NextStep(StepAction.REPAIR, "Change it again once every HSM answers", "", change, due=True),
        NextStep(StepAction.RELEASE, "Dismiss the problem", "Only if that HSM was replaced.", dismiss, due=True),
    )
    return Problem(
        topic=StatusTopic.USERS,
        severity=StatusSeverity.WARNING,
        cause=Cause.DIFFERS,
        brief="old password",
        says=stored.finding.says,
        about=stored.finding.subject.name,
        as_of=stored.found_in.at,
        remedy=Remedy(suggestion=steps[0].fix, steps=steps, repair=checklist_of_steps(steps)),
    )
