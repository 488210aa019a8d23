"""Judges the commands of one cell by the model's true state, with the four rules of the table of outcomes."""

import re
from enum import StrEnum

from support.model.timeline import MINUTE

_LOSS = re.compile(r"(may be lost|is lost|would destroy|--allow-last-copy|accepts? the loss of any).{0,30}")
_KEY_STORE_LOSS = "delete the key store"
_REFUSED_BY_AWS = re.compile(r"cloudhsm:CreateHsm|AWS refuses|HSM creation failed|not authorized")
_SHOWN_WITHIN = 15 * MINUTE
"""By then CloudWatch shows that a cluster is whole again."""


class Rule(StrEnum):
    ENDS = "does not end"
    WOLF = "cries wolf"
    REASSURES = "reassures"
    HARMS = "does harm"


class Ending(StrEnum):
    GREEN = "green"
    UNSEEN = "unseen"
    """`status` passes, but the model's true state is not well."""
    CURE = "cure"
    """`status` names what only a person or AWS can cure."""
    SUPPORT = "Support"
    STUCK = "stuck"


class CellJudge:
    """`broken` has the rules that were broken, each with its first evidence."""

    def __init__(self, site, fault, job):
        self.broken = {}
        self.fault_lasts = False
        self._site = site
        self._fault = fault
        self._job = job
        self._whole_since = None
        site.cloud.harms.report = lambda harm, evidence: self.broken.setdefault(Rule.HARMS, f"{harm}: {evidence}")

    def note_truth(self):
        """Call this whenever the cluster may have changed."""
        if not self._is_whole():
            self._whole_since = None
        elif self._whole_since is None:
            self._whole_since = self._site.cloud.timeline.now

    @property
    def lost_names(self):
        """The keys and users that no HSM has, and that a parked cluster would not get back."""
        cluster = self._site.cluster
        hsms = list(cluster.hsms.values()) or list(cluster.former_hsms.values())[-1:]
        return {name for name in cluster.items if not any(name in hsm.shelf(name) for hsm in hsms)}

    def watch(self, line, run):
        """Return the result of `run`, which runs that line."""
        self.note_truth()
        site = self._site
        was_shown = self._whole_since is not None and site.cloud.timeline.now - self._whole_since >= _SHOWN_WITHIN
        began_at = site.cloud.timeline.now
        ran = run()
        self.note_truth()
        printed = ran.out + ran.err
        is_readable = "metrics denied" not in site.cloud.obstacles
        is_copying = site.cluster.copied_at > began_at - _SHOWN_WITHIN
        is_known_whole = was_shown and is_readable and not is_copying and self._whole_since is not None
        if is_known_whole and (loss := self._loss_in(printed)):
            self.broken.setdefault(Rule.WOLF, f"{line}: {loss}")
        return ran

    def judge_monitor(self, ran, is_seen):
        if self.fault_lasts and is_seen(self._site.shape) and ran.code == 0:
            self.broken.setdefault(Rule.REASSURES, "a check that can see the fault passes")

    def ending_of(self, status, last_check="", refusals=()):
        """Return how following has ended, if `status` has no step left that could help.

        `refusals` are the errors of the changes that it still advises. Only AWS may refuse those, unless the refusal
        names the fault that a person must cure first.
        """
        if status.code == 0:
            return self._ending_without_alarm()
        own_refusals = [refusal for refusal in refusals if not _REFUSED_BY_AWS.search(refusal)]
        for refusal in own_refusals:
            if not (self.fault_lasts and self._fault.obstacle and re.search(self._fault.obstacle, refusal)):
                self.broken.setdefault(Rule.ENDS, f"the advised change ends with {refusal!r}")
                return Ending.STUCK
        if own_refusals:
            return Ending.CURE
        printed = status.out + status.err + last_check
        if self.fault_lasts and self._fault.says and re.search(self._fault.says, printed):
            return Ending.CURE
        if self.lost_names and _LOSS.search(printed):
            return Ending.CURE
        if "AWS Support" in printed and (self.fault_lasts or self.lost_names):
            return Ending.SUPPORT
        self.broken.setdefault(Rule.ENDS, "no printed step is left")
        return Ending.STUCK

    def judge_purchases(self, bought_count, faulty_count):
        if bought_count > self._job.asks_for(self._site) + faulty_count:
            self.broken.setdefault(Rule.ENDS, f"{bought_count} HSMs were bought")

    def judge_size(self, last_try):
        """Once `status` passes, no HSM may be billed that nobody has asked for. A job that failed leaves its spare."""
        site = self._site
        job = self._job
        keeps_spare = job.has_spare and last_try.code != 0
        if len(site.cluster.hsms) > len(site.shape.zones) + (keeps_spare or job.grows or job.empties_zone):
            self.broken.setdefault(Rule.REASSURES, f"status passes beside {len(site.cluster.hsms)} billed HSMs")

    def _ending_without_alarm(self):
        unserved_names = self._unserved_hosts()
        if self._is_whole() and not unserved_names:
            return Ending.GREEN
        evidence = f"status passes beside {unserved_names or sorted(self.lost_names) or 'a faulty HSM'}"
        self.broken.setdefault(Rule.REASSURES, evidence)
        return Ending.UNSEEN

    def _loss_in(self, printed):
        if _KEY_STORE_LOSS in printed and not (self._job.parks or self._job.empties_zone):
            return _KEY_STORE_LOSS
        loss = _LOSS.search(printed)
        return loss and loss.group()

    def _is_whole(self):
        """Whether every HSM works, and has every key and user that ever existed."""
        cluster = self._site.cluster
        if self._site.cloud.failed_ids(cluster.cluster_id) or self.lost_names:
            return False
        return not any(map(cluster.differs, cluster.items))

    def _unserved_hosts(self):
        """The running hosts whose applications lack HSMs that the cluster has."""
        hsm_count = len(self._site.cluster.hsms)
        clients = self._site.cloud.harms.read_clients()
        return [name for name, client in clients.items() if len(client.hsm_ids) < min(client.need, hsm_count)]
