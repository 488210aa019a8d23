"""Counts what went wrong in a year. It believes only the simulation, and imports nothing of hsmctl."""

from collections import Counter, defaultdict
from typing import NamedTuple

from support.model.cloudwatch import LATEST
from support.model.timeline import DAY, MINUTE
from support.model.true_cluster import UNLISTED_OWNER, is_key
from support.year.troubles import CHECKS, CRON, EXPORTER, NEVER, TICK, Fault

FALSE_PAGES = "false pages"
LATE_PAGES = "faults without a page within their limit"
EARLY_ENDS = "problems that ended while the fault lasted"
LOST_KEYS = "keys that hsmctl lost"
UNNAMED_HSMS = "billed HSMs that status did not name"
COUNTS = (FALSE_PAGES, LATE_PAGES, EARLY_ENDS, LOST_KEYS, UNNAMED_HSMS)
DECLARED_LOSSES = "losses that the manual's limits declare"
HIDDEN_FAULTS = "faults that something else hid for a time"
UNPAGED_FAULTS = "faults that ended before a page was due"
DISMISSALS = "pages that awaited a dismissal"
NEEDLESS_DISMISSALS = "of these, pages without any fault of a key or user"
JOB_DISMISSALS = "jobs that needed a dismissal after a fault"
COUNTED_APART = (DECLARED_LOSSES, HIDDEN_FAULTS, UNPAGED_FAULTS, DISMISSALS, NEEDLESS_DISMISSALS, JOB_DISMISSALS)


class Verdict(NamedTuple):
    count: str
    kind: str
    """The kind of fault, or the topic of a false page."""
    day: float
    evidence: str


class YearJudge:
    def __init__(self, cloud):
        self.verdicts = []
        self.counts = Counter()
        self.delays = defaultdict(list)
        """By kind, the seconds from each fault that nothing hid to its page."""
        self.hidden_delays = []
        """The same for the faults that something else hid for a time."""
        self.paged_kinds = Counter()
        self.troubles = []
        """Those that last, and those whose cure no scheduled check has had to prove yet."""
        self.conditions = []
        """The troubles that can come at any time."""
        self._timeline = cloud.timeline
        self._clusters = cloud.true
        self._doubted_at = {}
        """By cluster, when there last was a fault during which an HSM left that may have had a key of its own."""
        self._undismissed_counts = Counter()
        self._awaiting_pages = set()
        self._false_pages = set()
        self._unnamed_ids = set()

    def add(self, fault):
        fault.began_at = self._timeline.now
        fault.start_clock(fault.began_at)
        self.troubles.append(fault)
        self._undismissed_counts[fault.cluster] += 1

    def judge_dismissal(self, cluster, refusal):
        """A routine job may ask for one dismissal for each fault that its cluster has had."""
        self.counts[JOB_DISMISSALS] += 1
        self._undismissed_counts[cluster] -= 1
        if self._undismissed_counts[cluster] < 0:
            self._count(FALSE_PAGES, "dismissal", refusal)

    @property
    def faults(self):
        return [trouble for trouble in self.troubles if isinstance(trouble, Fault)]

    @property
    def lasting_faults(self):
        return [fault for fault in self.faults if fault.proof_due == NEVER]

    def follow(self):
        """Note which troubles have begun, are hidden, or have ended."""
        now = self._timeline.now
        for condition in self.conditions:
            if condition.lasts():
                condition.proof_due = NEVER
                self.troubles += [] if condition in self.troubles else [condition]
        for trouble in self.troubles:
            if trouble.proof_due == NEVER and not trouble.lasts():
                trouble.proof_due = trouble.proof_after(now)
        for fault in self.lasting_faults:
            if not fault.is_paged and now <= fault.page_due and fault.is_its_turn(now) and fault.is_hidden():
                self.counts[HIDDEN_FAULTS] += not fault.was_hidden
                fault.was_hidden = True
                fault.start_clock(now + TICK)
        for fault in self.faults:
            left_at = max((hsm.left_at for hsm in fault.cluster.former_hsms.values()), default=-NEVER)
            if fault.may_take_key and fault.began_at <= left_at:
                self._doubted_at[fault.cluster.cluster_id] = now

    def awaits_look(self, tick):
        """Whether this tick may be the first to page a fault, or must prove a cure."""
        waiting = (fault for fault in self.lasting_faults if not (fault.is_paged or fault.is_judged))
        is_proof_due = any(trouble.is_proved_at(tick) for trouble in self.troubles)
        return is_proof_due or any(not (fault.is_daily or fault.is_hidden()) for fault in waiting)

    def judge_pages(self, tick, pages):
        self.follow()
        self._end_proved_troubles(tick)
        self.judge_reasons(pages)
        for fault in self.lasting_faults:
            if not fault.is_judged:
                self._judge_fault(fault, [page for page in pages if page.cluster_id == fault.cluster.cluster_id])

    def judge_reasons(self, pages):
        """Count the pages that no trouble explains, each once for as long as it lasts."""
        unexplained = [page for page in pages if not any(trouble.explains(page) for trouble in self.troubles)]
        to_dismiss = [page for page in unexplained if self._awaits_dismissal(page)]
        failing_ids = {page.cluster_id for page in pages if self._awaits_dismissal(page)}
        false_pages = [
            page
            for page in unexplained
            if page not in to_dismiss and not (page.topic in (CRON, EXPORTER) and page.cluster_id in failing_ids)
        ]
        for page in to_dismiss:
            if page.identity not in self._awaiting_pages:
                self.counts[DISMISSALS] += 1
                self.counts[NEEDLESS_DISMISSALS] += self._harmed_at(page.cluster_id) < self._timeline.now - 2 * DAY
        for page in false_pages:
            if page.identity not in self._false_pages:
                self._count(FALSE_PAGES, page.topic, page.says)
        self._awaiting_pages = {page.identity for page in to_dismiss}
        self._false_pages = {page.identity for page in false_pages}

    def _awaits_dismissal(self, page):
        """The operator dismisses it within two days, so after those it is false too."""
        is_in_doubt = self._timeline.now - self._doubted_at.get(page.cluster_id, -NEVER) < 2 * DAY
        return is_in_doubt and page.topic in ("keys", "users") and "may be lost" in page.says

    def _harmed_at(self, cluster_id):
        return max(self._clusters[cluster_id].harmed_at.values(), default=-NEVER)

    def _end_proved_troubles(self, tick):
        proved = [trouble for trouble in self.troubles if trouble.is_proved_at(tick)]
        self.troubles = [trouble for trouble in self.troubles if trouble not in proved]
        for fault in proved:
            self.counts[UNPAGED_FAULTS] += isinstance(fault, Fault) and not (fault.is_paged or fault.is_judged)

    def _judge_fault(self, fault, pages):
        """The limit of a fault that was hidden counts from when it came to light."""
        delay = self._timeline.now - fault.began_at
        evidence = f"{fault.says}, after {delay / MINUTE:.0f} minutes: {[page.says for page in pages]}"
        if fault.is_paged:
            may_be_silent = not fault.cluster.hsms or (fault.is_hidden() and not fault.is_remembered)
            if not fault.has_page(pages) and not may_be_silent:
                fault.is_judged = True
                self._count(EARLY_ENDS, fault.kind, evidence)
        elif self._timeline.now > fault.page_due:
            fault.is_judged = True
            self._count(LATE_PAGES, fault.kind, evidence)
        elif fault.has_page(pages):
            fault.is_paged = True
            self.paged_kinds[fault.kind] += 1
            (self.hidden_delays if fault.was_hidden else self.delays[fault.kind]).append(delay)

    def judge_deletion(self, cluster, hsm_id):
        """A copy on a dead HSM is none. The last HSM of a cluster that is parked leaves its keys in a backup."""
        if len(cluster.hsms) == 1:
            return
        for name in cluster.items:
            holders = {holder for holder, copy in cluster.copies(name).items() if not is_key(name) or copy.is_genuine}
            if hsm_id not in holders or holders & {*cluster.reached} - {hsm_id}:
                continue
            was_paged = any(fault.is_paged for fault in self.faults if (fault.cluster, fault.name) == (cluster, name))
            if _is_declared(cluster, name, hsm_id, self._timeline.now) and not was_paged:
                self.counts[DECLARED_LOSSES] += 1
            else:
                self._count(LOST_KEYS, "deletion", f"{name} with {hsm_id}")

    def judge_bill(self, bought_ids, surplus, pages):
        """So many of these HSMs, which were bought for a fault that is over, are too many."""
        billed = " ".join(page.says for page in pages if "is billed" in page.says and page.topic not in CHECKS)
        named_ids = [hsm_id for hsm_id in bought_ids if hsm_id in billed]
        if len(named_ids) < min(surplus, len(bought_ids)) and self._unnamed_ids.isdisjoint(bought_ids):
            self._unnamed_ids.update(bought_ids)
            self._count(UNNAMED_HSMS, "surplus", f"{bought_ids}: {[page.says for page in pages]}")

    def _count(self, count, kind, evidence):
        self.counts[count] += 1
        self.verdicts.append(Verdict(count, kind, round(self._timeline.now / DAY, 3), evidence))


def _is_declared(cluster, name, hsm_id, now):
    """Return whether `limits.md` declares this loss.

    With a silent HSM, its counts were equal, or the others lost the key later. With a working one, the key is only
    counted, and the others have lost it so recently that no count can have arrived.
    """
    hsm = cluster.hsms[hsm_id]
    if not hsm.is_dead:
        return cluster.owners.get(name) == UNLISTED_OWNER and now - cluster.harmed_at.get(name, -NEVER) <= LATEST
    died_at = min(at for at, counts in hsm.counts if counts is None)
    counts_before = [_count_before(other, name, died_at) for other in cluster.hsms.values() if not other.is_dead]
    has_no_surplus = _count_before(hsm, name, died_at) <= max(counts_before, default=0)
    return cluster.harmed_at.get(name, -NEVER) >= died_at or has_no_surplus


def _count_before(hsm, name, moment):
    """Return how many keys an HSM had just before that moment, or how many users if `name` is one."""
    keys, users = next((counts for at, counts in reversed(hsm.counts) if counts and at < moment), (0, 0))
    return keys if is_key(name) else users
