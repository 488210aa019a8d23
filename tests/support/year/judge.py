"""Counts what went wrong in a year. It knows the model and what was printed, and imports nothing of hsmctl."""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from support.model.timeline import MINUTE

FALSE_PAGES = "pages without a fault"
MISSED_FAULTS = "faults without a page within 30 minutes"
EARLY_ENDS = "problems that ended while the fault lasted"
LOST_KEYS = "keys that hsmctl lost"
UNNAMED_HSMS = "HSMs that stayed billed unnamed"
COUNTS = (FALSE_PAGES, MISSED_FAULTS, EARLY_ENDS, LOST_KEYS, UNNAMED_HSMS)
PATIENCE = 30 * MINUTE
"""How long a fault may go unreported, and how long a page may outlast its fault."""


class Page(NamedTuple):
    cluster_id: str
    about: str
    says: str
    is_unknown: bool = False


def _was_harmed_in_silence(cluster, name, hsm_id):
    """A dead HSM publishes no count that could show the surplus which it gets when the others lose a key."""
    hsm = cluster.hsms[hsm_id]
    return hsm.is_dead and cluster.harmed_at[name] >= min(at for at, counts in hsm.counts if counts is None)


class YearJudge:
    def __init__(self, timeline):
        self.verdicts = []
        """The count, the day and the evidence of everything that went wrong."""
        self.faults = []
        self._timeline = timeline
        self._troubled_at = {}
        self._visible_since = {}
        self._paged = set()
        self._judged = set()
        self._false_pages = set()

    @property
    def counts(self):
        return Counter(count for count, _, _ in self.verdicts)

    def note_trouble(self, cluster):
        """Something is wrong with a cluster now, or the operator is still at its repair."""
        self._troubled_at[cluster.cluster_id] = self._timeline.now

    def follow_faults(self):
        for fault in self.faults:
            self.note_trouble(fault.cluster)
            if fault.is_visible():
                self._visible_since.setdefault(fault, self._timeline.now)
            else:
                self._visible_since.pop(fault, None)
        self.faults = [fault for fault in self.faults if fault.lasts()]

    def judge_pages(self, pages):
        """A page that lasts is counted once."""
        self.follow_faults()
        now = self._timeline.now
        false_pages = [page for page in pages if now - self._troubled_at.get(page.cluster_id, -PATIENCE) > PATIENCE]
        for page in false_pages:
            if page[:2] not in self._false_pages:
                self._count(FALSE_PAGES, page.says)
        self._false_pages = {page[:2] for page in false_pages}
        for fault in self.faults:
            if fault not in self._judged:
                self._judge_fault(fault, [page for page in pages if page.cluster_id == fault.cluster.cluster_id])

    def _judge_fault(self, fault, pages):
        evidence = f"{fault.kind} {fault.names[0]}: {[page.says for page in pages]}"
        if any(name in f"{page.about} {page.says}" for page in pages for name in fault.names):
            if fault.is_visible():  # otherwise the page is about something else of that host or HSM
                self._paged.add(fault)
        elif fault in self._paged and (fault.is_visible() or not any(page.is_unknown for page in pages)):
            self._count(EARLY_ENDS, evidence)
            self._judged.add(fault)
        elif self._timeline.now - self._visible_since.get(fault, self._timeline.now) >= PATIENCE:
            self._count(MISSED_FAULTS, evidence)
            self._judged.add(fault)

    def judge_deletion(self, cluster, hsm_id):
        """The last HSM of a cluster that is parked leaves its keys in a backup."""
        if len(cluster.hsms) > 1:
            for name in cluster.last_copies(hsm_id):
                if not _was_harmed_in_silence(cluster, name, hsm_id):
                    self._count(LOST_KEYS, f"{name} with {hsm_id}")

    def judge_bill(self, surplus, bought_ids, printed):
        """A cluster has more HSMs than before a repair, and the operator has nothing left to paste."""
        if not any(hsm_id in printed for hsm_id in bought_ids):
            for hsm_id in bought_ids[:surplus]:
                self._count(UNNAMED_HSMS, f"{hsm_id}: {printed}")

    def _count(self, count, evidence):
        self.verdicts.append((count, round(self._timeline.now / MINUTE / 60 / 24, 3), evidence))
