"""Attaches to each problem of a cluster the steps that the operator should take; `cluster_status` calls it.

`sync/rules/advice/next_steps.py` decides the steps from the cluster's whole *situation*, because they depend on each
other. For a key that is missing on one HSM, for example, they include replacing that HSM and releasing a hold, and
which is *due* depends on what was done already.

This module chooses the rule for each problem, and stores the result as its `Remedy`. A *repair* is the same steps as
the terminal UI shows them.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.command import commands_in
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.user import ADMIN_NAME, as_admin
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.next_steps import (
    Steps,
    changing_cluster_steps,
    failed_hsm_steps,
    growth_step,
    hold_step,
    moving_hsm_step,
    size_steps,
    uncounted_hsm_steps,
    with_next_steps,
    with_resumption,
)
from hsmctl.sync.rules.advice.problem_end import ContextReach, ProblemEnd
from hsmctl.sync.rules.advice.repair_checklist import Repair, checklist_of_steps, repair_of_finding, repair_of_hsm
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction, password_step
from hsmctl.sync.rules.evidence.observed import MOST_DETAILED
from hsmctl.token.rules.login_advice import reset_command


def add_steps(problems: Sequence[Problem], facts: Facts) -> list[Problem]:
    """Return the problems with their steps. A hold gets its step last, because that depends on the keys' steps.

    The findings of sync checks are passed to `with_next_steps` together, which returns them in the same order.
    """
    situation = facts.situation
    admin = _acting_admin(problems)
    problems = [_with_admin(_with_password_step(problem, facts), admin) for problem in problems]
    findings = iter(with_next_steps([problem.sync_finding for problem in problems if problem.sync_finding], situation))
    advised_problems: list[Problem] = []
    for problem in problems:
        if problem.sync_finding:
            finding = next(findings)
            repair = repair_of_finding(finding, situation) if len(advised_problems) < MOST_DETAILED else None
            advised_problems.append(_with_steps(replace(problem, sync_finding=finding), finding.steps, repair))
        else:
            advised_problems.append(_with_hsm_steps(problem, situation, facts))
    advised_problems = [_with_end(problem, facts) for problem in advised_problems]
    key_steps = [problem.remedy.steps for problem in advised_problems if _needs_hold(problem)]
    return [
        _with_steps(problem, (hold_step(situation, key_steps),)) if problem.cause is Cause.HELD else problem
        for problem in advised_problems
    ]


def _acting_admin(problems: Sequence[Problem]) -> str | None:
    """Return the admin whom the last listing of users has chosen to repair the default one; None if none could."""
    for problem in problems:
        finding = problem.sync_finding
        if finding and finding.troubles and finding.name == ADMIN_NAME and finding.steps:
            commands = commands_in(finding.steps[0].command)
            return str(commands[0].options.get("--admin", ADMIN_NAME)) if commands else None
    return ADMIN_NAME


def _with_admin(problem: Problem, admin: str | None) -> Problem:
    """Name that admin in a remedy that was made without a listing of users."""
    remedy = problem.remedy
    if admin == ADMIN_NAME:
        return problem

    def name_admin(fix: Fix) -> Fix:
        if admin is None and (advice := as_admin(str(fix), None)) != str(fix):
            return Fix(says=advice)
        return replace(fix, says=as_admin(fix.says, admin), command=as_admin(fix.command, admin))

    steps = tuple(replace(step, command=as_admin(step.command, admin)) for step in remedy.steps)
    if steps != remedy.steps:
        remedy = replace(remedy, steps=steps, repair=checklist_of_steps(steps))
    return replace(
        problem, remedy=replace(remedy, fix=name_admin(remedy.fix), suggestion=name_admin(remedy.suggestion))
    )


def _with_password_step(problem: Problem, facts: Facts) -> Problem:
    """Update the stored advice for a refused password, because the settings may have changed since.

    The stored steps begin with correcting the password. The last step is always a new check, because only that closes
    the problem. `facts.refused_passwords` says where the settings read the password now, for the user in `listed_by`.

    If there is a command that corrects it there, it replaces the first step. If there is none but the stored step had
    one, the source has changed, and only the check is left. If the stored step had none either, it is done by hand, and
    is merged with the check.
    """
    finding = problem.sync_finding
    if problem.cause is not Cause.LOGIN_REFUSED or finding is None or len(finding.steps) < 2:
        return problem
    first_step, *_, check = finding.steps
    if first_step.command == reset_command(finding.listed_by):  # the password may be right
        return problem
    stored_password = facts.refused_passwords.get(finding.listed_by)
    if stored_password and stored_password.fix.command:
        finding = replace(finding, steps=(replace(password_step(stored_password), title=first_step.title), check))
    elif stored_password and first_step.command:
        effect = "Its keys were not checked. The source of its password has changed since."
        finding = replace(finding, effect=effect, steps=(check,))
    elif not first_step.command:  # whether the operator has stored another password is not known here
        manual_step = replace(first_step, says=first_step.says + "; then check again.", command=check.command)
        finding = replace(finding, steps=(manual_step,))
    return replace(problem, sync_finding=finding)


def _with_end(problem: Problem, facts: Facts) -> Problem:
    """Add the end of a stored problem. A dismissal is a person's decision, so it never becomes the `fix`."""
    if problem.stored is None or problem.severity in (StatusSeverity.OK, StatusSeverity.PENDING):
        return problem
    reach = ContextReach(clients=facts.clients, client_hosts=facts.client_hosts, other_passwords=facts.other_passwords)
    end = ProblemEnd(problem.stored, facts.situation, reach)
    remedy = problem.remedy
    own_steps = remedy.steps
    if not own_steps and problem.next_step.command != end.test.command:
        own_steps = (NextStep(StepAction.REPAIR, "", problem.next_step.says, problem.next_step.command, due=True),)
    steps = end.added_to(own_steps)
    if steps == own_steps:
        return problem
    if end.is_tested_elsewhere:
        remedy = Remedy(suggestion=Fix(says=steps[0].says.removesuffix("."), command=steps[0].command))
    elif not remedy.steps:  # a page shows only this
        dismissal = steps[-1]
        says = dismissal.says.removesuffix(".") + ", run " + dismissal.command + "; otherwise"
        remedy = replace(remedy, suggestion=Fix(says=says, command=steps[0].command))
    if remedy.repair and not remedy.repair.title:
        remedy = replace(remedy, repair=checklist_of_steps(steps))
    finding = problem.sync_finding and replace(problem.sync_finding, steps=steps)
    return replace(problem, remedy=replace(remedy, steps=steps), sync_finding=finding)


def _needs_hold(problem: Problem) -> bool:
    return problem.topic is StatusTopic.KEYS and problem.severity is not StatusSeverity.OK


def _with_hsm_steps(problem: Problem, situation: Situation, facts: Facts) -> Problem:
    """Add the steps for a failed or changing HSM or, if the problem is not about one HSM, for the cluster.

    `with_resumption` makes resuming an interrupted operation the due step, if that operation blocks a change of HSMs.
    """
    hsm = next((hsm for hsm in situation.cluster.hsms if hsm.hsm_id == problem.about), None)
    if hsm is None or problem.topic is not StatusTopic.HSM:
        return _with_steps(problem, with_resumption(_cluster_steps(problem, situation, facts), situation))
    steps: Steps = ()
    if hsm in situation.failed_hsms:
        steps = with_resumption(failed_hsm_steps(hsm, situation), situation)
    elif problem.cause is Cause.NO_METRIC and problem.severity is StatusSeverity.UNKNOWN:
        steps = with_resumption(uncounted_hsm_steps(situation), situation)
    elif problem.severity is StatusSeverity.PENDING and not hsm.state.settled:
        steps = (moving_hsm_step(hsm, situation),)
    return _with_steps(problem, steps, repair_of_hsm(hsm, steps, situation))


def _cluster_steps(problem: Problem, situation: Situation, facts: Facts) -> Steps:
    """Return the steps for a small or degraded cluster. A failed HSM comes first, because it blocks `hsm add`."""
    if problem.cause is Cause.TOO_FEW and problem.topic is StatusTopic.KMS:  # no setting changes what KMS needs
        return changing_cluster_steps(situation) or (growth_step(situation, IntendedSize()),)
    if problem.cause is Cause.TOO_FEW and problem.severity is StatusSeverity.PENDING and facts.planned:
        return changing_cluster_steps(situation)  # the running operation decides the size
    if problem.cause is Cause.TOO_FEW:
        return changing_cluster_steps(situation) or size_steps(situation, facts.size, facts.section)
    is_degraded = problem.topic is StatusTopic.STATE and problem.cause is Cause.STATE and situation.failed_hsms
    if is_degraded and situation.cluster.state.in_service:
        return changing_cluster_steps(situation)
    return ()


def _with_steps(problem: Problem, steps: Sequence[NextStep], repair: Repair | None = None) -> Problem:
    """Make these steps the problem's remedy; without steps, return the problem unchanged.

    Args:
        repair: What the terminal UI shows; by default it is built from the steps.
    """
    if not steps:
        return problem
    due_steps = [step for step in steps if step.due]
    return replace(
        problem,
        remedy=Remedy(
            steps=tuple(steps),
            repair=repair or checklist_of_steps(steps),
            fix=next((step.fix for step in due_steps if step.action is not StepAction.REPLACE), NO_FIX),
            suggestion=next((step.fix for step in due_steps if step.action is StepAction.REPLACE), NO_FIX),
        ),
    )
