"""Makes sure that a change has all that it needs before its first step, and names all that it lacks in one error.

A change needs its safety checks to pass, its confirmation, and the passwords and key files of its steps. Nobody is
asked for anything while one of these is known to be lacking.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hsmctl.app.step_prompts import prompt_of, token_logins
from hsmctl.base.errors import HsmctlError, Interrupted, PinError
from hsmctl.base.lacking import one_error
from hsmctl.base.secret import Prompt
from hsmctl.change.rules.operation import Operation
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.step_secret import PROMPT_SECONDS, StepSecret
from hsmctl.cli.confirmation import Confirmation
from hsmctl.cli.output import Format
from hsmctl.cli.secret_prompt import NoTerminal
from hsmctl.cli.session import Session

if TYPE_CHECKING:
    from hsmctl.change.playbook import Playbook


def meet_needs(
    session: Session,
    operation: Operation,
    playbook: Playbook,
    failed_checks: Sequence[Precondition],
    confirmation: Confirmation | None,
) -> bool:
    """Ask for the confirmation and the typed secrets of an operation, and return whether that has taken time.

    Raises the error of the first thing that it lacks and that cannot be asked for, with the others as `also`.

    Args:
        failed_checks: The plan, which was printed, has shown all of them but the first.
    """
    connection = session.connection
    began = connection.clock.monotonic()
    is_plan_read = session.out.format in (Format.TABLE, Format.WIDE)
    errors: list[HsmctlError] = [check.error for check in (failed_checks[:1] if is_plan_read else failed_checks)]
    if confirmation and (refusal := confirmation.refusal()):
        errors.append(refusal)
    secrets = _Secrets(session, operation, playbook)
    typed_logins = _typed_logins(session, operation, playbook)
    errors += (error for error in secrets.errors if not any(str(error) in check.why for check in failed_checks))
    if errors:
        if not sys.stdin.isatty():
            errors += (*map(session.no_terminal_error, typed_logins), *secrets.without_terminal)
        raise one_error(errors)
    if confirmation:
        confirmation.obtain()
    for login in typed_logins.values():
        with _left_to_its_step():
            login.read()
    secrets.ask()
    was_asked = confirmation is not None and confirmation.typed is None
    return was_asked or connection.clock.monotonic() - began > PROMPT_SECONDS


def _typed_logins(session: Session, operation: Operation, playbook: Playbook) -> dict[Prompt, StepSecret]:
    """Return the passwords to type for the tokens of a resumed operation. Its steps may not log in to all of them."""
    logins = {}
    for login in token_logins(session.connection, operation, playbook):
        with _left_to_its_step():
            if prompt := prompt_of(session.connection, login):
                logins[prompt] = login
    return logins


@contextmanager
def _left_to_its_step() -> Iterator[None]:
    """Ignore an error other than Ctrl-C; a step that needs the login reports it."""
    try:
        yield
    except Interrupted:
        raise
    except HsmctlError:
        return


class _Secrets:
    """The secrets of an operation, sorted by reading each as far as that needs no prompt."""

    def __init__(self, session: Session, operation: Operation, playbook: Playbook) -> None:
        self.errors: list[HsmctlError] = []
        """Why secrets cannot be used, such as a key file that is missing."""
        self.without_terminal: list[HsmctlError] = []
        """For each secret that must be typed, the error that says how else to give it."""
        self._typed: list[StepSecret] = []
        opened_keys: set[tuple[str, int]] = set()  # a plan for many keys names the admin's key in each step
        try:
            for secret in _needed_secrets(operation, playbook):
                if (secret.key, secret.turn) not in opened_keys:
                    self._read(session, secret)
                if secret.key:
                    opened_keys.add((secret.key, secret.turn))
        except HsmctlError as error:
            self._note(error)

    def _read(self, session: Session, secret: StepSecret) -> None:
        try:
            prompt = prompt_of(session.connection, secret, session.given_secret)
        except PinError:  # a later secret may log in to the same token
            raise
        except HsmctlError as error:
            self._note(error)
        else:
            if prompt is not None:
                self._typed.append(secret)
                self.without_terminal.append(session.no_terminal_error(prompt))

    def _note(self, error: HsmctlError) -> None:
        if isinstance(error, Interrupted):
            raise error
        self.errors.append(error)

    def ask(self) -> None:
        """Prompt for those that must be typed."""
        for secret in self._typed:
            try:
                secret.read()
            except NoTerminal:
                raise one_error(self.without_terminal) from None


def _needed_secrets(operation: Operation, playbook: Playbook) -> Iterator[StepSecret]:
    """Yield the secrets of the unfinished steps, in the order in which the steps would ask.

    A resumed operation does not wait for the secrets of a step that only reads, nor for any while it leaves a danger.
    It may have a cluster to activate or to delete first.
    """
    is_resumed = bool(operation.operation_id)
    operation = playbook.upgrade_steps(operation)
    if is_resumed and playbook.risk(operation):
        return
    for record in operation.left:
        if not is_resumed or playbook.impact(record.step):
            yield from sorted(playbook.secrets(record.step, operation), key=lambda secret: secret.turn)
