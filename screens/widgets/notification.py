"""Works around an endless loop in Textual's notifications.

Textual creates a toast some time after it has checked the notification's expiry. If that has passed meanwhile, the
toast's timer is negative and loops forever. `BaseApp` therefore replaces each notification with a `TimelyNotification`.
"""

from textual.notifications import Notification

_SHORTEST_SECONDS = 0.1


class TimelyNotification(Notification):
    """A notification whose remaining time is always positive."""

    @property
    def time_left(self) -> float:
        """The seconds for the toast's timer."""
        return max(_SHORTEST_SECONDS, super().time_left)

    @property
    def has_expired(self) -> bool:
        """Whether the real remaining time, without the minimum, is used up."""
        return super().time_left <= 0
