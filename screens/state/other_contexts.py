"""Other contexts and regions that the UI can switch to. The caller of the UI provides them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from hsmctl.base.errors import Conflict
from hsmctl.connection import Connection


class OtherContexts(Protocol):
    """Opens contexts and regions by name."""

    def contexts(self) -> Sequence[str]:
        """Return the names of the contexts."""
        ...

    def regions(self) -> Sequence[str]:
        """Return the regions named in the configuration; others can be typed."""
        ...

    def open(self, context: str | None, region: str | None) -> Connection:
        """Return the services for another context or region; None means the current one.

        Raises:
            HsmctlError: it does not exist, or its configuration is invalid.
        """
        ...


class NoOtherContexts:
    """Nothing to switch to."""

    def contexts(self) -> Sequence[str]:
        """Return no name."""
        return ()

    def regions(self) -> Sequence[str]:
        """Return no region."""
        return ()

    def open(self, context: str | None, region: str | None) -> Connection:
        """Refuse."""
        raise Conflict(
            context or region or "nothing", "no other context or region is available here", "hsmctl config show"
        )
