"""Finds the secrets that an operation would prompt for, and collects and tests them before it starts.

The terminal UI asks for all its secrets in advance: it shows `PlanSecrets.questions`, passes the answers to `accept`,
and then runs the operation with `playbook`.

This module calls `StepSecret.read` twice with a stand-in for `connection.ask`. The first stand-in raises an exception,
which reveals the prompt. The second returns the operator's answer, which the connection then caches for the step.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import HsmctlError
from hsmctl.base.secret import Prompt, PromptKind, Secret
from hsmctl.base.time_limit import seconds_left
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


class _Unanswered(Exception):
    """Raised instead of prompting, to find out which prompt a secret needs."""

    def __init__(self, prompt: Prompt) -> None:
        super().__init__()
        self.prompt = prompt


class PlanSecrets:
    """The secrets of one operation. They are cached separately, so no other change uses or clears them."""

    def __init__(self, connection: Connection, operation: Operation) -> None:
        """Copy the connection, with the secrets that were typed while the plan was made."""
        self._ask = connection.ask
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
            self._connection.ask = partial(self._answer, answer)
            try:
                self._secrets[question].read()
            except HsmctlError as error:
                return RefusedAnswer(question=question, error=error)
            finally:
                self._connection.ask = self._ask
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
        self._connection.ask = partial(self._answer, None)
        try:
            secret.read()
        except _Unanswered as unanswered:
            return unanswered.prompt
        except HsmctlError:  # an earlier step may create what is missing; else its own step reports this
            return None
        finally:
            self._connection.ask = self._ask
        return None

    def _answer(self, answer: Secret | None, prompt: Prompt) -> Secret:
        """Stand in for the prompt function: return `answer`, or raise `_Unanswered` if it is None."""
        if prompt.kind is PromptKind.MFA_CODE:  # it belongs to the AWS session, and expires in 30 seconds
            return self._ask(prompt)
        if answer is None:
            raise _Unanswered(prompt)
        return answer

    def _needed_secrets(self) -> Iterator[StepSecret]:
        """Yield the secrets of the unfinished steps, and for a resumed operation the logins to its tokens.

        Steps that an earlier version of hsmctl stored are upgraded first. A step that was interrupted, and may have
        taken effect (`changed`), gets no test login. Only an operation that was started before has an id.
        """
        operation = self.playbook.upgrade_steps(self._operation)
        for record in operation.left:
            for secret in self.playbook.secrets(record.step, operation):
                if record.changed:  # the step may have changed this password, and a login would count as a failure
                    yield replace(secret, test=lambda: None)
                else:
                    yield secret
        is_resumed = bool(operation.operation_id)
        if is_resumed:  # a new plan has logged in to its tokens already
            token_names = {name for uses in self.playbook.uses(operation) for name in uses.tokens if name}
            yield from map(self._token_login, sorted(token_names))

    def _token_login(self, name: str) -> StepSecret:
        """Return the password of the token with this name as a secret that a login tests."""
        connection = self._connection
        replica = partial(connection.replicas.planned, name, self._operation.plan.cluster_id)
        # The test opens the token, which logs in, and does no work on it.
        return StepSecret(
            read=lambda: connection.logins.get(replica()),
            test=lambda: connection.token_opener.read([replica()], seconds_left(), lambda _, __: None),
        )
