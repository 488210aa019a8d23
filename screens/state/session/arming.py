"""The UI's safety switch: changes are forbidden at first, and allowed for ten minutes after `:arm`.

The `ContextSession` of each context has one `Arming`. While it is not armed, a command that changes anything first asks
the user to allow changes. This only prevents accidents; on a real cluster the protection is IAM.

A context with the setting `protect` allows changes only with a reason. Arming stores it in `connection.break_glass`, as
the option `--break-glass` does in a shell.
"""

from datetime import datetime, timedelta
from math import ceil

from hsmctl.base.errors import Denied
from hsmctl.base.settings import check_may_write
from hsmctl.connection import Connection

ARMED_DURATION = timedelta(minutes=10)


class Arming:
    """Whether changes are allowed in one context."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._until: datetime | None = None

    @property
    def armed(self) -> bool:
        """Whether changes are allowed now."""
        return self.minutes > 0

    @property
    def minutes(self) -> int:
        """The minutes for which changes remain allowed, rounded up; 0 if they are forbidden."""
        if self._until is None:
            return 0
        time_left = self._until - self._connection.clock.now()
        return max(0, ceil(time_left / timedelta(minutes=1)))

    @property
    def needs_reason(self) -> bool:
        """Whether the context has the setting `protect`, so that allowing changes requires a reason."""
        context = self._connection.context
        return bool(context.name and not context.read_only and context.protect)

    def arm(self, reason: str = "") -> None:
        """Allow changes. A protected context needs a reason, which is written to the journal with each change.

        Raises:
            Denied: the context is read-only, or it is protected and no reason is given.
        """
        context = self._connection.context
        if self.needs_reason and reason in ("", "REASON"):
            raise Denied(f"context {context.name}", "it is protected and needs a reason", ":arm REASON")
        check_may_write(context, reason)
        self._connection.break_glass = reason if context.protect else ""
        self._until = self._connection.clock.now() + ARMED_DURATION

    def disarm(self) -> None:
        """Forbid changes; running ones continue."""
        self._until = None
        self._connection.break_glass = ""
