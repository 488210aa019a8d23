"""Reports for `status` the keys that `sync check --baseline` or `kms key list --compare` has found to be lost."""

from collections.abc import Iterator, Sequence

from hsmctl.base.command import Command
from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import list_names
from hsmctl.state.rules.lost_keys import ExpectedBy, is_lost_key, source_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.status.rules.facts import Facts
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.sync.rules.advice.repair_checklist import checklist_of_steps
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep, StepAction


def judge_lost_keys(facts: Facts) -> Iterator[Problem]:
    """Yield one problem for each baseline and key store with lost keys. It stays critical, however old it is."""
    losses_by_source: dict[str, list[OpenProblem]] = {}
    for problem in facts.open_problems:
        if is_lost_key(problem.finding) and problem.finding.cause != ExpectedBy.LISTING:
            losses_by_source.setdefault(source_of(problem.finding), []).append(problem)
    cluster_id = facts.cluster.cluster_id
    for source, losses in losses_by_source.items():
        if losses[0].finding.cause == ExpectedBy.BASELINE:
            check = Command("sync check", cluster=cluster_id, options={"--baseline": source})
            yield _loss_problem(losses, StatusTopic.KEYS, check, cluster_id)
        elif _may_use_cluster(source, facts):
            check = Command("kms key list", source, cluster=None, options={"--compare": True})
            yield _loss_problem(losses, StatusTopic.KMS, check, cluster_id)


def _may_use_cluster(store_id: str, facts: Facts) -> bool:
    """Return False if the key store is known to be deleted, or to have moved to another cluster."""
    if not isinstance(facts.stores, Ok):
        return True
    return (store_id, facts.cluster.cluster_id) in ((store.store_id, store.cluster_id) for store in facts.stores.value)


def _loss_problem(losses: Sequence[OpenProblem], topic: StatusTopic, check: Command, cluster_id: str) -> Problem:
    first, *others = {loss.finding.name: loss.finding for loss in losses}.values()
    says = first.says
    if others:
        says += f" (also {list_names([other.name for other in others])})"
    backups = Command("backup list", cluster=cluster_id)
    dismiss = Command("sync dismiss", str(first.cause), cluster=cluster_id, options={"--reason": "it is not needed"})
    steps = (
        NextStep(StepAction.REPAIR, "Find a backup that has it", "See hsmctl help recovery.", backups, due=True),
        NextStep(StepAction.CHECK, "Compare again once it is back", "", check, due=True),
        NextStep(StepAction.RELEASE, "Dismiss the problem", "Only if it is no longer needed.", dismiss, due=True),
    )
    return Problem(
        topic=topic,
        severity=StatusSeverity.CRITICAL,
        cause=Cause.MISSING,
        brief="key gone",
        says=says,
        about=first.subject.name,
        as_of=losses[0].found_in.at,
        remedy=Remedy(fix=steps[0].fix, steps=steps, repair=checklist_of_steps(steps)),
    )
