"""The operator of one cell, who follows what a command prints, and then what `status` prints."""

from __future__ import annotations

import logging
import re
from collections import defaultdict
from functools import partial

from support.model.timeline import MINUTE
from support.outcomes.jobs import STATUS_LINE

_STEP = re.compile(r"hsmctl ((?:[^\n;,'#]|'[^'\n]*')+?)(?= instead| reports\b|[;,#]|\. |$)", re.MULTILINE)
_PASSED_OVER = re.compile(r"^✓.*(\n .*)*|^ +Or .*\n +next: .*", re.MULTILINE)
"""The steps of what is no problem, and the second of two choices."""
_VARYING = re.compile(r"hsm-\w+|\d+")
_OWN_OPTIONS = re.compile(r" --(?:context|region) \S+")
_CHANGE = re.compile(r"hsm (add|remove|replace)|cluster scale|operation resume")
_CONFIRMED = re.compile(f"{_CHANGE.pattern}|user (repair|unlock)")
_IN_THE_MODEL = re.compile(
    f"{_CONFIRMED.pattern}|hsm wait|operation abandon|sync (check|hold|dismiss)|client (check|configure)|login reset"
)
_LEFT_TO_A_PERSON = re.compile(r"--to N\b|\b(ID|FILE|NAME)\b")
_OVERRIDE = re.compile(r"--allow-([a-z]+(?:-[a-z]+)*)")
_ACCEPTED_OVERRIDES = ("unequal", "degraded")
"""These accept a doubt. The operator accepts no loss of a key, an AZ or a client."""
_MOST_STEPS = 24
_log = logging.getLogger(__name__)


def overrides_in(ran):
    """The overrides that a refusal asks for."""
    hint = ran.err.rpartition("hint:")[2]
    return sorted({*_OVERRIDE.findall(hint)}) if ran.code and "hint:" in ran.err else []


class Follower:
    def __init__(self, site, job, judge):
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
        self._results = defaultdict(list)
        self._last_errors = defaultdict(str)

    def run_job(self):
        self.last_try = self._run(self._job_line)
        return self.last_try

    def follow(self):
        """Return the last result of `status`, once that passes or has no step left that could help."""
        return self._follow(self.last_try)

    def follow_anew(self):
        """The cluster has changed by itself: earlier hints are outdated, and every step is worth another try."""
        self._results.clear()
        return self._follow(None)

    def _follow(self, ran):
        for _ in range(_MOST_STEPS):
            line = self._new_step(ran) if ran and ran.code else None
            if line is None and self._may_try_again():
                ran = self.run_job()
                continue
            if line is None:
                self._site.wait(20 * MINUTE)
                status = self._run(STATUS_LINE)
                line = self._new_step(status) if status.code else None
                if line is None:
                    return status
            self.has_dismissed |= line.startswith("sync dismiss")
            is_other_way = line.startswith("hsm add") and ran is self.last_try and self._job.orders
            ran = self._run(line)
            self._has_given_up |= ran.code == 0 and (is_other_way or line.startswith("operation abandon"))
            if line.startswith("sync hold set"):  # the one success whose next step belongs to a cure
                ran = self._run(f"sync check {self._site.cluster.cluster_id}")
        return self._run(STATUS_LINE)

    def _may_try_again(self):
        """Return whether the job is worth another try, now with the overrides that it has asked for."""
        if self._job.is_done(self._site) or self._site.cloud.open_operations or not self.last_try.code:
            return False
        if self._has_given_up:
            return False
        for override in overrides_in(self.last_try):
            if override in _ACCEPTED_OVERRIDES and override not in self._job_line:
                self._job_line += f" --allow-{override} accepted"
        return not self._is_exhausted(self._job_line)

    def refusals_of_advice(self, status):
        """Return the last error of each change that `status` advises although it has failed."""
        return [self._last_errors[line] for line in self._steps(status) if _CHANGE.match(line) and status.code]

    def _new_step(self, ran):
        return next((line for line in self._steps(ran) if not self._is_exhausted(line)), None)

    def _steps(self, ran):
        """Return the printed commands that the operator would run. A dismissal comes last, and only if it is right."""
        hint = ran.err[ran.err.rfind("hsmctl: ") :] if "hsmctl: " in ran.err else ""
        lines = [_OWN_OPTIONS.sub("", line).strip() for line in _STEP.findall(hint or _PASSED_OVER.sub("", ran.out))]
        lines = [re.sub(r" (REASON|TEXT)\b", " accepted", line) for line in lines]
        lines = [line for line in lines if _IN_THE_MODEL.match(line) and not _LEFT_TO_A_PERSON.search(line)]
        lines = [line for line in lines if {*_OVERRIDE.findall(line)} <= {*_ACCEPTED_OVERRIDES}]
        if self._judge.fault_lasts or self._judge.lost_names:
            lines = [line for line in lines if not line.startswith("sync dismiss")]
        return sorted(lines, key=lambda line: line.startswith(("sync dismiss", "operation abandon")))

    def _is_exhausted(self, line):
        """A step gets one retry after the same result."""
        results = self._results[line]
        return len(results) > len({*results})

    def _run(self, line):
        site = self._site
        confirmed = f"{line} --confirm {site.cluster.cluster_id[-6:]}" if _CONFIRMED.match(line) else line
        ran = self._judge.watch(line, partial(site.run, confirmed))
        error = ran.err[ran.err.rfind("hsmctl: ") :].partition("\n")[0] if ran.code else ""
        self._last_errors[line] = error
        is_check = line.startswith(("sync check", "client", "hsm wait"))  # worth repeating with other HSMs
        self._results[line].append((ran.code, _VARYING.sub("", error), is_check and tuple(site.cluster.hsms)))
        if line.startswith("sync check"):
            self.last_check = ran.out + ran.err
        _log.debug("$ hsmctl %s -> %s\n%s%s", line, ran.code, ran.out, ran.err)
        site.wait(MINUTE)
        return ran
