"""Shortens a plan about many keys for display, by merging steps and checks of the same kind.

A plan that deletes 500 keys has 500 steps. Each has the same `group`, a description without the key's name, so they are
shown as one line with their number and the first few labels. Checks are merged only if they also have the same result,
so a failure is never hidden among passes.
"""

from collections.abc import Sequence
from dataclasses import replace

from hsmctl.base.text_format import join_first_names, pluralize, short_label
from hsmctl.change.rules.plan import Plan, Precondition, Step

_MOST_LISTED = 10
"""Up to this many steps about single keys are listed one by one."""
_MOST_NAMED = 5
"""The most labels that a merged line names."""


def is_summarized(plan: Plan) -> bool:
    """Return whether the plan has too many steps about single keys to list them."""
    return sum(bool(step.group) for step in plan.steps) > _MOST_LISTED


def summarize_plan(plan: Plan) -> Plan:
    """Return the plan to show; it must not be run. A short plan is returned unchanged."""
    if not is_summarized(plan):
        return plan
    steps_by_group: dict[str | int, list[Step]] = {}
    for number, step in enumerate(plan.steps):
        steps_by_group.setdefault(step.group or number, []).append(step)
    checks_by_group: dict[object, list[Precondition]] = {}
    for number, check in enumerate(plan.preconditions):
        checks_by_group.setdefault((check.group or number, check.holds, check.is_partial, check.waived), []).append(
            check
        )
    return replace(
        plan,
        steps=tuple(map(_merge_steps, steps_by_group.values())),
        preconditions=tuple(map(_merge_checks, checks_by_group.values())),
    )


def _merge_steps(steps: Sequence[Step]) -> Step:
    first = steps[0]
    if len(steps) == 1:
        return first
    says = f"{first.group} ({pluralize(len(steps), 'key')}): {_first_labels([step.key_label for step in steps])}"
    preconditions = tuple(check for step in steps for check in step.preconditions)
    return replace(first, says=says, short="", preconditions=preconditions)


def _merge_checks(checks: Sequence[Precondition]) -> Precondition:
    """Merge checks with the same result. If their fixes differ, that of the first is shown with its key's label.

    The result is the same if the checks agree in whether they pass (`holds`), whether they pass without having been
    fully made (`is_partial`), and the operator's reason for overriding them (`waived`). The merged check has the
    group's text as its requirement (`what`) and its error (`problem`), and the keys' labels as its details (`why`).
    """
    first = checks[0]
    if len(checks) == 1:
        return first
    statement = f"{first.group} ({pluralize(len(checks), 'key')})"
    fix = first.fix
    if any(check.fix != fix for check in checks):
        fix = f"for {first.key_label}: " + fix
    labels = _first_labels([check.key_label for check in checks])
    return replace(first, what=statement, problem=statement, unknown=first.is_partial, why=labels, fix=fix)


def _first_labels(labels: Sequence[str]) -> str:
    return join_first_names(list(map(short_label, sorted(labels))), _MOST_NAMED)
