"""Asks for the codes of MFA devices, for all AWS sessions of the process."""

from __future__ import annotations

import re
from collections.abc import Callable
from threading import RLock

from hsmctl.base.errors import HsmctlError, Interrupted, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret


class MfaCodes:
    """Once a device's code was missing or refused, other threads, regions and refreshes do not ask for another."""

    def __init__(self) -> None:
        self.turn = RLock()
        """AWS accepts a code once. So sessions take turns, and the later ones find the role in the cache."""
        self._failures: dict[str, HsmctlError] = {}

    def code(self, device: str, ask: Callable[[Prompt], Secret]) -> str:
        """The code that the user types.

        Raises:
            HsmctlError: there is none, now or at an earlier question.
        """
        if failure := self._failures.get(device):
            raise failure.with_traceback(None)
        prompt = Prompt(PromptKind.MFA_CODE, device)
        try:
            code = "".join(ask(prompt).reveal().split())
            if not re.fullmatch(r"[0-9]{6}", code):
                raise UsageError(prompt, "a code has 6 digits", "type the code that the device shows")
        except HsmctlError as error:
            self.failed(device, error)
            raise
        return code

    def failed(self, device: str, error: HsmctlError) -> None:
        """Give this error instead of asking for the device's code again."""
        self._failures[device] = error

    def raise_if_interrupted(self) -> None:
        """Raise Interrupted if a question was answered with Ctrl-C."""
        for failure in self._failures.values():
            if isinstance(failure, Interrupted):
                raise failure

    def ask_again(self) -> bool:
        """Ask again when a code is needed; returns whether one has failed."""
        has_failed = bool(self._failures)
        self._failures.clear()
        return has_failed


MFA_CODES = MfaCodes()
