"""The true time of the model, in seconds since NOW, and the clocks that machines have."""

from datetime import timedelta
from heapq import heappop, heappush
from itertools import count

from support.sample_cluster import NOW

MINUTE = 60
HOUR = 3600
DAY = 86_400
LONG_AGO = -3 * DAY


def moment(seconds):
    return NOW + timedelta(seconds=seconds)


class Timeline:
    """Time passes only while somebody sleeps; whatever is due meanwhile happens at its time."""

    def __init__(self):
        self.now = 0.0
        self.wakes_at = 0.0
        self._due = []
        self._order = count()

    def later(self, seconds, event):
        heappush(self._due, (self.now + seconds, next(self._order), event))

    def sleep(self, seconds):
        self.wakes_at = self.now + seconds
        while self._due and self._due[0][0] <= self.wakes_at:
            self.now, _, event = heappop(self._due)
            event()
        self.now = self.wakes_at


class MachineClock:
    """Implements Clock; it is `ahead` of the true time by so many seconds."""

    def __init__(self, timeline, ahead=0):
        self._timeline = timeline
        self.ahead = ahead

    def now(self):
        return moment(self._timeline.now + self.ahead)

    def monotonic(self):
        return self._timeline.now

    def sleep(self, seconds):
        self._timeline.sleep(seconds)
