"""Finds out, without asking anybody, which prompts the steps of an operation would show."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.time_limit import seconds_left
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.connection import Connection

if TYPE_CHECKING:
    from hsmctl.change.playbook import Playbook

type Answerer = Callable[[Prompt], Secret | None]
"""Returns the answer to a prompt if that is at hand."""


class _Unanswered(Exception):
    """Raised instead of prompting, to find out which prompt a secret needs."""

    def __init__(self, prompt: Prompt) -> None:
        super().__init__()
        self.prompt = prompt


@contextmanager
def answering(connection: Connection, answerer: Answerer) -> Iterator[None]:
    """Let `answerer` stand in for the prompts of a connection."""
    ask = connection.ask

    def answer(prompt: Prompt) -> Secret:
        if prompt.kind is PromptKind.MFA_CODE:  # it belongs to the AWS session, and expires in 30 seconds
            return ask(prompt)
        if (secret := answerer(prompt)) is None:
            raise _Unanswered(prompt)
        return secret

    connection.ask = answer
    try:
        yield
    finally:
        connection.ask = ask


def prompt_of(connection: Connection, secret: StepSecret, at_hand: Answerer = lambda _: None) -> Prompt | None:
    """Read a secret up to its prompt, and return that; None if it needs none. Raises what reading it raises."""
    try:
        with answering(connection, at_hand):
            secret.read()
    except _Unanswered as unanswered:
        return unanswered.prompt
    return None


def token_logins(connection: Connection, operation: Operation, playbook: Playbook) -> Iterator[StepSecret]:
    """Yield the passwords of the tokens that a resumed operation uses. A new plan has logged in to them already."""
    if operation.operation_id:
        names = {name for uses in playbook.uses(operation) for name in uses.tokens if name}
        yield from (_token_login(connection, name, operation.plan.cluster_id) for name in sorted(names))


def _token_login(connection: Connection, name: str, cluster_id: str | None) -> StepSecret:
    replica = partial(connection.replicas.planned, name, cluster_id)
    # The test opens the token, which logs in, and does no work on it.
    return StepSecret(
        read=lambda: connection.logins.get(replica()),
        test=lambda: connection.token_opener.read([replica()], seconds_left(), lambda _, __: None),
    )
