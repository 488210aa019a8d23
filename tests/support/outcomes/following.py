"""The operator of one cell, who has a job, and tries it again after the printed steps."""

import logging
from functools import partial

from support.advice.paster import ACCEPTED_OVERRIDES, CHANGE, OVERRIDE, Paster
from support.model.timeline import MINUTE
from support.outcomes.jobs import STATUS_LINE

_log = logging.getLogger(__name__)


def overrides_in(ran):
    """The overrides that a refusal asks for."""
    hint = ran.err.rpartition("hint:")[2]
    return sorted({*OVERRIDE.findall(hint)}) if ran.code and "hint:" in ran.err else []


class Follower(Paster):
    def __init__(self, site, job, judge):
        super().__init__(self._run_watched, site.wait, site.cluster.cluster_id[-6:], STATUS_LINE)
        self.has_dismissed = False
        self.last_try = None
        """The last result of the job itself."""
        self._site = site
        self._job = job
        self._judge = judge
        self._job_line = job.line(site)
        self._has_given_up = False
        """Whether the job was abandoned, or its own hint has bought an HSM in its place."""
        self.last_check = ""
        """What the last sync check has printed, to which `status` may point for the cure."""

    def run_job(self):
        self.last_try = self.paste(self._job_line)
        return self.last_try

    def follow_anew(self):
        """The cluster has changed by itself: earlier hints are outdated, and every step is worth another try."""
        self.forget_results()
        return self.follow()

    def refusals_of_advice(self, status):
        """Return the last error of each change that `status` advises although it has failed."""
        return [self.last_errors[line] for line in self.steps(status) if CHANGE.match(line) and status.code]

    def accepts(self, line):
        """A dismissal is accepted only if it is right."""
        return super().accepts(line) or not (self._judge.fault_lasts or self._judge.lost_names)

    def try_again(self):
        """The job is tried again with the overrides that it has asked for."""
        if self._job.is_done(self._site) or self._site.cloud.open_operations or not self.last_try.code:
            return None
        if self._has_given_up:
            return None
        for override in overrides_in(self.last_try):
            if override in ACCEPTED_OVERRIDES and override not in self._job_line:
                self._job_line += f" --allow-{override} accepted"
        return None if self.is_exhausted(self._job_line) else self.run_job()

    def take(self, line, earlier):
        self.has_dismissed |= line.startswith("sync dismiss")
        is_other_way = line.startswith("hsm add") and earlier is self.last_try and self._job.orders
        ran = self.paste(line)
        self._has_given_up |= ran.code == 0 and (is_other_way or line.startswith("operation abandon"))
        if line.startswith("sync hold set"):  # the one success whose next step belongs to a cure
            return self.paste(f"sync check {self._site.cluster.cluster_id}")
        return ran

    def situation(self, line):
        """A check is worth repeating with other HSMs, and after a slow copy."""
        cluster = self._site.cluster
        return line.startswith(("sync check", "client", "hsm wait")) and (*cluster.hsms, cluster.copied_at)

    def paste(self, line):
        ran = super().paste(line)
        if line.startswith("sync check"):
            self.last_check = ran.out + ran.err
        _log.debug("$ hsmctl %s -> %s\n%s%s", line, ran.code, ran.out, ran.err)
        self._site.wait(MINUTE)
        return ran

    def _run_watched(self, line):
        return self._judge.watch(line, partial(self._site.run, line))
