"""What is truly wrong with a cluster, and when the manual's schedule can show that it is over."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from support.model.cloudwatch import LATEST
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import TrueCluster

TICK = 5 * MINUTE
CRON = "cron"
EXPORTER = "exporter"
"""Like `CRON`, the topic of a page that is only a failed job."""
CHECKS = frozenset((CRON, EXPORTER, "keys", "users"))
"""The topics under which a failed or incomplete sync check shows."""
NEVER = float("inf")
_HOUR_OF_CLIENT_CHECKS = 6
_ACCUSED_ITEM = re.compile(r"\bkek-\d|\bUser cu_")


class Page(NamedTuple):
    cluster_id: str
    topic: str
    about: str
    says: str

    @property
    def identity(self):
        return self.cluster_id, self.topic, self.about


def next_tick(at):
    """The first time, from `at` on, at which cron and Nagios run."""
    return -(-at // TICK) * TICK


def next_counts(at):
    """The first tick at which CloudWatch must have the counts of `at`, even if one minute's value never arrives."""
    return next_tick(at + LATEST + MINUTE)


def next_client_check(at):
    offset = _HOUR_OF_CLIENT_CHECKS * HOUR
    return -(-(at - offset) // DAY) * DAY + offset


@dataclass(eq=False, kw_only=True)
class Trouble:
    """Something that the monitors may page about."""

    cluster: TrueCluster
    lasts: Callable[[], bool]
    name: str = ""
    """The key, user, HSM or host, or the words of one finding. Each page that has it is explained."""
    topics: frozenset[str] = frozenset()
    """The topics of the pages that it causes without being named."""
    can_be_checked: Callable[[], bool] = lambda: True
    """False while something else that is true keeps the scheduled checks from testing it."""
    proof_after: Callable[[float], float] = next_tick
    """The time of the first scheduled check that can prove a cure."""
    proof_due: float = NEVER

    @property
    def is_daily(self):
        return self.proof_after is next_client_check

    def is_its_turn(self, at):
        """Whether the check that tests it runs at this time."""
        tick = at // TICK * TICK
        return not self.is_daily or tick == next_client_check(tick)

    def is_proved_at(self, tick):
        """Whether it is over, and the checks of this tick can show that."""
        return self.proof_due <= tick and self.is_its_turn(tick) and self.can_be_checked()

    def explains(self, page):
        """A page that accuses a key or user needs a fault of that very one."""
        is_named = self.name and re.search(rf"\b{self.name}\b", f"{page.about} {page.says}")
        accuses_item = page.topic in CHECKS and _ACCUSED_ITEM.search(page.says)
        is_side_effect = page.topic in self.topics and not accuses_item
        return page.cluster_id == self.cluster.cluster_id and (is_named or is_side_effect)


@dataclass(eq=False, kw_only=True)
class Fault(Trouble):
    """Something that the monitors must page about."""

    says: str
    """A pattern that its own page has."""
    limit: float
    """The seconds from its beginning, or from the next morning's check if it `is_daily`, to the latest page."""
    mend: Callable[[], object]
    """What somebody does by hand, or AWS Support."""
    shows: Callable[[], bool] = lambda: True
    """False if a check that can test it would find nothing."""
    is_remembered: bool = True
    """Whether its page must stay while it is hidden."""
    may_take_key: bool = False
    """Whether nobody can prove afterwards that no key has gone with an HSM that leaves meanwhile."""
    machine: object = None
    """The machine on which it must be repaired, if that is not the operator's."""
    kind: str = ""
    began_at: float = 0.0
    page_due: float = NEVER
    was_hidden: bool = False
    is_paged: bool = False
    is_judged: bool = False

    def start_clock(self, at):
        self.page_due = (next_client_check(at) if self.is_daily else at) + self.limit

    def is_hidden(self):
        return not (self.can_be_checked() and self.shows())

    def has_page(self, pages):
        return any(page.cluster_id == self.cluster.cluster_id and re.search(self.says, page.says) for page in pages)
