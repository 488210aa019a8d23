"""Gives every dry run the refusals of input files that only running the steps would bring.

A planner reads the input files that its plan depends on. Private keys are the exception, because a step opens them
when it signs. A dry run opens them too, as far as that needs no prompt, and says what it has left unchecked.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from hsmctl.app.step_prompts import prompt_of
from hsmctl.base.errors import Unreachable
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Plan, Precondition
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.cli.session import Session

if TYPE_CHECKING:
    from hsmctl.change.playbook import Playbook


def with_opened_keys(session: Session, plan: Plan, operation: Operation, playbook: Playbook) -> Plan:
    """Return the plan with a `?` for each private key that was not checked; raises what its step would raise.

    Args:
        operation: Has the steps of the plan that are still to run.
    """
    if plan.unmet:  # no step would run
        return plan
    unchecked = {}
    for secret in _key_secrets(operation, playbook):
        if why := _open(session, secret):
            what = f"the key {secret.key} can be used"
            unchecked[secret.key] = Precondition(what=what, holds=True, unknown=True, why=f"not checked: {why}")
    return replace(plan, preconditions=(*plan.preconditions, *unchecked.values()))


def _key_secrets(operation: Operation, playbook: Playbook) -> Iterator[StepSecret]:
    for record in playbook.upgrade_steps(operation).left:
        yield from (secret for secret in playbook.secrets(record.step, operation) if secret.key)


def _open(session: Session, secret: StepSecret) -> str:
    """Open a key without a prompt. Return why that was impossible; empty if it has worked."""
    if secret.is_on_token:
        return "a dry run does not log in to its token"
    try:
        prompt = prompt_of(session.connection, secret, session.given_secret)
    except Unreachable as error:
        return str(error)
    return "" if prompt is None or secret.is_new else "it is encrypted, and a dry run asks for no passphrase"
