"""Decides which background work may open a password window: only that which a key press has started for a purpose.

A window that opens by itself would take the operator's next keystrokes as the password. So no worker may ask until
`allow_asking` names it, and the workers that it starts in turn inherit nothing.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from textual.worker import Worker, active_worker

from hsmctl.base.errors import UsageError
from hsmctl.base.secret import Prompt


class NotAsked(UsageError):
    """Work that the UI has started by itself needs a password that is not at hand."""

    def __init__(self, prompt: Prompt) -> None:
        super().__init__(prompt, "it must be typed", "press r to type it, or c for a check")


@dataclass(frozen=True, slots=True)
class AskingPermit:
    """Lets one worker ask for passwords."""

    purpose: str
    """Completes "Needed to", such as `check orders`."""
    declined: set[Prompt] = field(default_factory=set)
    """The prompts that the operator has cancelled, which this worker does not show again."""


_PERMITS: WeakKeyDictionary[Worker[Any], AskingPermit] = WeakKeyDictionary()
_SIGNING_IN: WeakSet[Worker[Any]] = WeakSet()
DECLINED_SIGN_INS: set[Prompt] = set()
"""The prompts of a sign-in that were cancelled since the last permit was given. No worker shows them again."""


def allow_asking(purpose: str, worker: Worker[Any] | None = None) -> None:
    """Let a worker that was just started, or else the current one, ask for passwords."""
    _PERMITS[worker or active_worker.get()] = AskingPermit(purpose)
    DECLINED_SIGN_INS.clear()


def allow_sign_in(worker: Worker[Any] | None = None) -> None:
    """Like `allow_asking`, but only for the sign-in to AWS."""
    _SIGNING_IN.add(worker or active_worker.get())
    DECLINED_SIGN_INS.clear()


def may_sign_in(workers: Iterable[Worker[Any]]) -> bool:
    """Return whether one of the running workers may ask. All share one sign-in, whichever of them begins it."""
    return any(worker in _PERMITS or worker in _SIGNING_IN for worker in workers)


def permit_of(worker: Worker[Any] | None) -> AskingPermit | None:
    """Return the worker's permit; None if it may not ask."""
    return _PERMITS.get(worker) if worker else None
