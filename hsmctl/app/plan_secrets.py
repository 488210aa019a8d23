"""Finds the secrets that an operation would prompt for, and collects and tests them before it starts.

The terminal UI asks for all its secrets in advance: it shows `PlanSecrets.questions`, passes the answers to `accept`,
and then runs the operation with `playbook`.

`StepSecret.read` is called twice: once to find its prompt, and once with the operator's answer, which the connection
then caches for the step.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from hsmctl.app.plans import playbook_of
from hsmctl.app.step_prompts import answering, prompt_of, token_logins
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Prompt, Secret
from hsmctl.change.operations import Playbook
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.step_secret import StepSecret
from hsmctl.connection import Connection
from hsmctl.key.planned_tokens import PlannedTokens


@dataclass(frozen=True, slots=True, kw_only=True)
class SecretQuestion:
    """A secret that must be typed."""

    prompt: Prompt
    is_new: bool = False
    """Whether it is a new secret, which must be typed twice."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RefusedAnswer:
    """Why the answer to a question was not accepted."""

    question: SecretQuestion
    error: HsmctlError


class PlanSecrets:
    """The secrets of one operation. They are cached separately, so no other change uses or clears them."""

    def __init__(self, connection: Connection, operation: Operation) -> None:
        """Copy the connection, with the secrets that were typed while the plan was made."""
        self._connection = connection.for_change()
        self._connection.use(PlannedTokens).use_planned_host(operation.plan)
        self._operation = operation
        self._secrets: dict[SecretQuestion, StepSecret] = {}
        self.playbook: Playbook = playbook_of(self._connection, operation.plan.noun)
        """Runs the operation with the accepted answers."""

    def questions(self) -> tuple[SecretQuestion, ...]:
        """Return a question for each secret that the unfinished steps would prompt for."""
        for secret in self._needed_secrets():
            prompt = self._prompt_of(secret)
            is_known = any(question.prompt == prompt for question in self._secrets)
            if prompt is not None and not is_known:
                self._secrets[SecretQuestion(prompt=prompt, is_new=secret.is_new)] = secret
        return tuple(self._secrets)

    def accept(self, answers: Mapping[SecretQuestion, Secret]) -> RefusedAnswer | None:
        """Keep the answers for the operation and return None, or discard them and return the first refusal.

        No login is tried until every answer has been read without an error. After a refusal, the answers are removed
        from both of the connection's caches: `answers` for changes, and `passwords` for reading.
        """
        refusal = self._read_answers(answers) or self._test_answers(answers)
        if refusal:
            self._connection.logins.discard(answers.values())
        return refusal

    def _read_answers(self, answers: Mapping[SecretQuestion, Secret]) -> RefusedAnswer | None:
        """Read each secret with its answer in place of the prompt, which caches it; return the first refusal."""
        for question, answer in answers.items():
            try:
                with answering(self._connection, partial(_same_answer, answer)):
                    self._secrets[question].read()
            except HsmctlError as error:
                return RefusedAnswer(question=question, error=error)
        return None

    def _test_answers(self, answers: Mapping[SecretQuestion, Secret]) -> RefusedAnswer | None:
        """Test each secret, for example by a login, and return the first refusal."""
        for question in answers:
            try:
                self._secrets[question].test()
            except HsmctlError as error:
                return RefusedAnswer(question=question, error=error)
        return None

    def _prompt_of(self, secret: StepSecret) -> Prompt | None:
        """Return the prompt that reading a secret would show; None if it shows none or fails before."""
        try:
            return prompt_of(self._connection, secret)
        except HsmctlError:  # its own step reports this
            return None

    def _needed_secrets(self) -> Iterator[StepSecret]:
        """Yield the secrets of the unfinished steps, and for a resumed operation the logins to its tokens.

        Steps that an earlier version of hsmctl stored are upgraded first. A step that was interrupted, and may have
        taken effect (`changed`), gets no test login.
        """
        operation = self.playbook.upgrade_steps(self._operation)
        for record in operation.left:
            for secret in self.playbook.secrets(record.step, operation):
                if record.changed:  # the step may have changed this password, and a login would count as a failure
                    yield replace(secret, test=lambda: None)
                else:
                    yield secret
        yield from token_logins(self._connection, operation, self.playbook)


def _same_answer(answer: Secret, _: Prompt) -> Secret:
    """Answer a prompt, and also its repetition."""
    return answer
