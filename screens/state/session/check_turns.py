"""Runs the sync checks of one cluster, or of a context's tokens, one after the other."""

from asyncio import Lock
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from hsmctl.screens.state.facts.sync_check import CheckOptions, SyncCheck


class CheckTurns:
    """The check that is running, and those that the operator has asked for meanwhile.

    A running check may have read a key before it went missing, so it does not answer a later request.
    """

    def __init__(self, last_check: Callable[[], SyncCheck]) -> None:
        self._last_check = last_check
        self._lock = Lock()
        self._waiting: list[CheckOptions | None] = []

    @property
    def is_busy(self) -> bool:
        """Whether a check is running, or is about to."""
        return self._lock.locked() or bool(self._waiting)

    async def run(
        self, check: Callable[[], Awaitable[bool]], options: CheckOptions | None, *, is_requested: bool
    ) -> bool:
        """Run a check now, or after the running one; return whether it has run.

        A check does not wait if it is automatic, or if an equal one already does. One that has waited is left out after
        a refused login, because five wrong passwords lock a user.

        Args:
            check: Runs the check, and returns whether it could.
            is_requested: Whether the operator has asked for it. Only the operator gives `options`.
        """
        is_automatic = options is None and not is_requested
        has_to_wait = self.is_busy
        if (has_to_wait and is_automatic) or options in self._waiting:
            return False
        self._waiting.append(options)
        try:
            await self._lock.acquire()
        finally:
            self._waiting.remove(options)
        try:
            if has_to_wait and self._last_check().login_refused:
                return False
            return await check()
        finally:
            self._lock.release()
