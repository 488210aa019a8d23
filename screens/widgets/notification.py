"""A notification whose toast never gets a timer in the past."""

from __future__ import annotations

from textual.notifications import Notification

_SHORTEST_SECONDS = 0.1


class TimelyNotification(Notification):
    """Textual makes a toast some time after it has checked the expiry, and a negative timer then loops forever."""

    @property
    def time_left(self) -> float:
        """The seconds for the toast's timer."""
        return max(_SHORTEST_SECONDS, super().time_left)

    @property
    def has_expired(self) -> bool:
        """Whether its own time is up."""
        return super().time_left <= 0
