"""Prompts for the MFA codes with which AWS profiles assume their roles.

`sign_in.py` calls it. One process can have many AWS sessions, such as one for each region, and all share `MFA_CODES`,
so that the operator does not get a prompt from each.
"""

import re
from collections.abc import Callable
from threading import RLock

from hsmctl.base.errors import Denied, HsmctlError, Interrupted, UsageError
from hsmctl.base.secret import Prompt, PromptKind, Secret


class SignInNotAsked(Denied):
    """The UI waits for a key press before it shows the prompt. Work that one has started may still ask."""

    def __init__(self, prompt: Prompt) -> None:
        super().__init__("not signed in to AWS", f"the {prompt.kind} must be typed", "press r to enter it")


class MfaCodes:
    """Prompts for MFA codes, and remembers failures by device.

    Once a device's code was missing or refused, other threads, regions and refreshes get the same error instead of
    another prompt.
    """

    def __init__(self) -> None:
        self.turn = RLock()
        """AWS accepts a code once. So sessions take turns, and the later ones find the role in the cache."""
        self._failures: dict[str, HsmctlError] = {}

    def code(self, device: str, ask: Callable[[Prompt], Secret]) -> str:
        """Prompt for the device's code and return it.

        Raises an HsmctlError if no valid code is entered, or if an earlier attempt for this device has failed.
        """
        failure = self._failures.get(device)
        if failure and not isinstance(failure, SignInNotAsked):
            raise failure.with_traceback(None)
        prompt = Prompt(PromptKind.MFA_CODE, device)
        try:
            code = "".join(ask(prompt).reveal().split())
            if not re.fullmatch(r"[0-9]{6}", code):
                raise UsageError(prompt, "a code has 6 digits", "type the code that the device shows")
        except HsmctlError as error:
            self.record_failure(device, error)
            raise
        return code

    def record_failure(self, device: str, error: HsmctlError) -> None:
        """Remember the error, and raise it from now on instead of prompting for the device's code."""
        self._failures[device] = error

    def raise_if_interrupted(self) -> None:
        """Raise Interrupted if the operator pressed Ctrl-C at a prompt for a code."""
        for failure in self._failures.values():
            if isinstance(failure, Interrupted):
                raise failure

    def ask_again(self) -> bool:
        """Forget all failures, so that codes are prompted for again. Return whether there were any."""
        has_failed = bool(self._failures)
        self._failures.clear()
        return has_failed


MFA_CODES = MfaCodes()
