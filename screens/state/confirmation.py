"""What an operator types to confirm a change that cannot be undone: the name of the thing that goes."""

from __future__ import annotations

from collections.abc import Collection

from hsmctl.access.actions import AccessAction
from hsmctl.change.rules.plan import Effect, Plan, Step
from hsmctl.cluster.rules.actions import ClusterAction
from hsmctl.key.rules.change_steps import KeyAction


def deleted_name(plan: Plan, done: Collection[int] = (), target: str = "") -> str:
    """Return the id or name of the one thing that the plan deletes, or its target; empty if all can be undone.

    `done` are the numbers of steps that are already done; `target` is the plan's own by default.
    """
    left = [step for number, step in enumerate(plan.steps, 1) if number not in done and step.effect is Effect.DESTROY]
    if not left:
        return ""
    names = {_name(step) for step in left}
    name = names.pop() if len(names) == 1 else ""
    return name if _can_be_typed(name) else target or plan.target


def _name(step: Step) -> str:
    """Return the id or name of what a step deletes; empty if it concerns the whole target."""
    match step.action:
        case ClusterAction.DELETE_HSM:
            return step.inputs.get("hsm", "")
        case AccessAction.DELETE_USER:
            return step.inputs.get("name", "")
        case KeyAction.DELETE_KEY | KeyAction.COPY_KEY:
            return bytes.fromhex(step.inputs.get("label", "")).decode(errors="replace") or step.inputs.get("id", "")
    return ""


def _can_be_typed(name: str) -> bool:
    return bool(name) and name.isascii() and name.isprintable() and name == name.strip()
