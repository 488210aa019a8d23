"""A team's year on the model: AWS, applications, an operator, a colleague and faults, beside the monitors.

Three machines monitor, and share their state with the others. One has the manual's line for cron and runs
`client check`, one has the exporter's job, and one only asks `status`, as Nagios does. They look before and after
whatever happens, and during each job; the quiet hours are skipped.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from contextvars import Context as Variables
from dataclasses import replace
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random

from support.model.monitors import shown_in
from support.model.team import LOCAL, Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.year import operator
from support.year.faults import FAULTS
from support.year.judge import PATIENCE, Page, YearJudge

from hsmctl.state.rules.lease import LOCKS

CRON_LINE = "sync check --all-clusters --require-keys"
EXPORTER_JOB = "metrics write {folder}/hsmctl.prom --sync-every 30m --require-keys"
_CLOSELY = (5, 16, 31)
"""The minutes after an event at which the monitors look."""
_ONCE = (31,)
_DURING_JOBS = 8 * MINUTE
_FRIDAY_EVENING = 4 * DAY + 18 * HOUR
_WEEKEND = 2 * DAY + 12 * HOUR
_log = logging.getLogger(__name__)


class Year:
    CRON_FAILED = "the cron job has failed"

    def __init__(self, team, seed):
        self.team = team
        self.cloud = team.cloud
        self.chance = Random(seed)
        self.judge = YearJudge(self.cloud.timeline)
        self.events = Counter()
        self.client_checks = Counter()
        """How often each host has answered a client check."""
        self.cron, self.exporter, self.nagios, self.laptop, self.colleague = (
            Member(team, name) for name in ("cron", "exporter", "nagios", "laptop", "colleague")
        )
        self.servers = [Member(team, name, is_client=True) for name in ("web-1", "web-2")]
        self._sizes = {cluster: len(cluster.hsms) for cluster in (team.orders, team.billing)}
        self._cron_pages = []
        self._open_incidents = Counter()
        self._undrawn_faults = []
        self._agenda = []
        self._order = count()
        self._looked_at = 0.0
        self.laptop.clock.sleep = self._sleep_in_job
        self.cloud.before_deletion = self.judge.judge_deletion
        team.orders.keep_busy(12)

    @property
    def now(self):
        return self.cloud.timeline.now

    def later(self, seconds, action):
        heappush(self._agenda, (self.now + seconds, next(self._order), action))

    def repeat(self, action, mean_pause, looks):
        def act_and_repeat():
            self.repeat(action, mean_pause, looks)
            self.happen(action, looks)

        self.later(self.chance.expovariate(1 / mean_pause), act_and_repeat)

    def happen(self, action, looks=_ONCE):
        """The monitors have run just before, as they do all day."""
        if self.now - self._looked_at > PATIENCE:
            self.look()
        _log.debug("%.3f %s", self.now / DAY, getattr(action, "__name__", action))
        action()
        for minutes in looks:
            self.later(minutes * MINUTE, self._look_unless_just_done)

    def live(self, seconds):
        end = self.now + seconds
        while self._agenda and self._agenda[0][0] <= end:
            due, _, action = heappop(self._agenda)
            self.cloud.timeline.sleep(max(0, due - self.now))
            action()

    def wait(self, seconds):
        self.laptop.clock.sleep(seconds)

    # The monitors

    def look(self):
        self._looked_at = self.now
        self.events["looks of the monitors"] += 1
        self.judge.follow_faults()
        ran = self.cron.run(f"{CRON_LINE} -o name")
        assert bool(ran.out) is bool(ran.code), ran.out + ran.err
        self._cron_pages = [Page(cluster_id, "cron", self.CRON_FAILED) for cluster_id in ran.out.split()]
        self._ask_status()

    def _ask_status(self, *, with_exporter=False):
        lines = [line for line in shown_in(self.nagios.run("status -o json")) if line.is_alarm]
        pages = [Page(line.cluster_id, line.about, line.says, line.severity == "unknown") for line in lines]
        if with_exporter:
            ran = self.exporter.run(EXPORTER_JOB.format(folder=self.exporter.folder))
            named = [cluster for cluster in self._sizes if ran.code and cluster.cluster_id in ran.err]
            pages += [Page(cluster.cluster_id, "exporter", ran.err) for cluster in named]
        _log.debug("%.3f pages: %s", self.now / DAY, [page.says for page in (*pages, *self._cron_pages)])
        self.judge.judge_pages([*pages, *self._cron_pages])

    def _look_unless_just_done(self):
        if self.now - self._looked_at >= 2 * MINUTE:
            self.look()

    def check_clients(self):
        """Configuration management keeps the application servers' own addresses up to date."""
        self.events["client checks"] += 1
        for cluster in self._sizes:
            self.cron.run(f"client check --cluster {cluster.name}")
        self.client_checks.update(name for name, host in self.team.hosts.items() if "silent" not in host.faults)
        for server in self.servers:
            server.hosts[LOCAL].addresses = self.team.addresses(self.team.orders, self.team.orders.hsms)
            server.run("client check --cluster orders")
            self.client_checks[server.name] += 1
            self._ask_status()

    def monitor_loses_state(self):
        self.events["lost state folders"] += 1
        self.chance.choice((self.cron, self.exporter, self.nagios)).lose_state()

    # AWS

    def aws_replaces_healthy_hsm(self):
        cluster = self.chance.choice(list(self._sizes))
        if cluster.reached and not self.cloud.is_replacing(cluster.cluster_id):
            self.events["healthy HSMs that AWS replaced"] += 1
            self.cloud.begin_replacement(cluster.cluster_id, self.chance.choice(cluster.reached))

    def cloudwatch_throttles(self):
        """That is rightly reported as unknown, and must end no other problem."""
        self.events["throttlings"] += 1
        self.cloud.obstacles.add("metrics denied")
        for cluster in self._sizes:
            self.judge.note_trouble(cluster)
        self.cloud.timeline.later(10 * MINUTE, self.cloud.obstacles.clear)

    # People

    def colleague_checks(self, lack=None, line=None):
        colleague = self.colleague
        lacks = {
            "fewer passwords": lambda: setattr(
                colleague, "context", replace(colleague.context, passwords={}, crypto_users=())
            ),
            "an old password": partial(colleague.keep_password, f"old-{self.now:.0f}"),
            "a typing error": partial(colleague.type_password, f"typo-{self.now:.0f}"),
            **{what: partial(colleague.lacks.add, what) for what in ("SSH key", "VPN", "IAM role")},
        }
        self.events["checks of a colleague who lacks something"] += 1
        lacks[lack or self.chance.choice(list(lacks))]()
        colleague.run(line or self.chance.choice(("sync check orders", "sync check --all-clusters", "status --all")))
        colleague.regain_access()
        self._ask_status(with_exporter=True)

    def operate(self, line, machine=None):
        ran = (machine or self.laptop).run(line)
        _log.debug("%.3f $ %s -> %s\n%s%s", self.now / DAY, line, ran.code, ran.out, ran.err[-900:])
        return ran

    def routine_job(self):
        cluster = self.chance.choice(list(self._sizes))
        if self._is_calm(cluster):
            self.events["routine jobs"] += 1
            for line in self.chance.choice(operator.JOBS)(self, cluster):
                self._insist(cluster, line)
                self.wait(5 * MINUTE)

    def park(self):
        self.later(7 * DAY, partial(self.happen, self.park))
        billing = self.team.billing
        if self._is_calm(billing):
            self.events["parked weekends"] += 1
            self._insist(billing, "cluster scale billing --to 0 --allow-outage weekend")
            unpark = f"cluster scale billing --to {self._sizes[billing]} --update-clients"
            self.later(_WEEKEND, partial(self.happen, partial(self._insist, billing, unpark)))

    def _insist(self, cluster, line):
        """A job that is refused, as beside one of AWS, is tried again."""
        for _ in range(4):
            needs_confirmation = not line.startswith(("client", "user create"))
            ran = operator.change(self, cluster, line) if needs_confirmation else self.operate(line)
            if ran.code == 0:
                return
            self.events["refused tries of a job"] += 1
            self.wait(20 * MINUTE)
        raise AssertionError(f"a routine job is not done: {line}\n{ran.out}{ran.err}")

    def _is_calm(self, cluster):
        is_whole = len(cluster.reached) == len(self.cloud.states(cluster.cluster_id)) == self._sizes[cluster]
        return is_whole and not self._open_incidents[cluster]

    def _sleep_in_job(self, seconds):
        """The monitors go on while the operator waits."""
        while seconds > 0:
            pause = min(seconds, 5 * MINUTE)
            seconds -= pause
            self.cloud.timeline.sleep(pause)
            objects = self.team.bucket.objects
            for key in [key for key in objects if key.startswith(LOCKS)]:  # their holders renew them by the real clock
                objects[key] = (*objects[key][:2], self.now)
            if self.now - self._looked_at >= _DURING_JOBS and threading.current_thread() is threading.main_thread():
                Variables().run(self.look)

    # Faults

    def faults_begin(self, *makers, cluster=None):
        """One fault, or one time in four two that overlap. The operator comes after 40 minutes or later."""
        cluster = cluster or self.chance.choice(list(self._sizes))
        if not all(map(self._is_calm, (cluster, self.team.orders))):
            return
        makers = makers or self._draw_faults()
        faults = [replace(make(self, cluster), kind=make.__name__) for make in makers]
        self.events.update(f"fault: {fault.kind}" for fault in faults)
        _log.debug("%.3f faults of %s: %s", self.now / DAY, cluster.name, [(f.kind, f.names[0]) for f in faults])
        self.judge.faults += faults
        self.judge.follow_faults()
        self._open_incidents.update(fault.cluster for fault in faults)
        delay = self.chance.choice((40, 70)) * MINUTE
        if not all(fault.is_visible() for fault in faults):
            self.later(HOUR, partial(self.happen, self.check_clients))
            delay += HOUR
        self.later(delay, partial(self.happen, partial(self._repair, faults)))

    def _draw_faults(self):
        """Every kind has its turn before one comes again."""
        if not self._undrawn_faults:
            self._undrawn_faults = self.chance.sample(FAULTS, len(FAULTS))
        number = self.chance.choice((1, 1, 1, 2))
        drawn = self._undrawn_faults[:number]
        del self._undrawn_faults[:number]
        return drawn

    def _repair(self, faults):
        """Paste the advice; then mend by hand what is left, and paste what is still printed."""
        earlier_ids = {hsm_id for cluster in self._sizes for hsm_id in self.cloud.states(cluster.cluster_id)}
        printed = ""
        for fault in faults:
            printed += operator.paste_advice(self, fault.cluster, fault.machine or self.laptop)
        for fault in faults:
            if fault.lasts():
                self.events["faults that were mended by hand"] += 1
                fault.mend()
                self.wait(16 * MINUTE)
        self.later(20 * MINUTE, partial(self.happen, partial(self._finish_repair, faults, earlier_ids, printed)))

    def _finish_repair(self, faults, earlier_ids, printed):
        for fault in faults:
            if fault.lasts():
                fault.mend()
            printed += operator.paste_advice(self, fault.cluster, fault.machine or self.laptop)
        for cluster in dict.fromkeys(fault.cluster for fault in faults):
            replaced_ids = self.cloud.successors.keys()
            surplus = len(cluster.hsms.keys() - replaced_ids) - self._sizes[cluster]
            if surplus > 0:
                bought_ids = sorted(cluster.hsms.keys() - earlier_ids - {*self.cloud.successors.values()})
                self.judge.judge_bill(surplus, bought_ids, printed)
                self._insist(cluster, f"cluster scale {cluster.name} --to {self._sizes[cluster]} --update-clients")
        self._open_incidents.subtract(fault.cluster for fault in faults)


def live_through(days, seed, *, pace=1):
    """Return a year, or a part of it, in which everything but the weekend comes `pace` times as often as usual."""
    with working_team(seed) as team:
        year = Year(team, seed)
        days_between = {
            year.faults_begin: (4, _CLOSELY),
            year.aws_replaces_healthy_hsm: (5, (2, 9, 31)),
            year.colleague_checks: (5, ()),
            year.routine_job: (14, _ONCE),
            year.check_clients: (14, ()),
            year.cloudwatch_throttles: (30, (5, 41)),
            year.monitor_loses_state: (30, _ONCE),
        }
        for action, (mean_days, looks) in days_between.items():
            year.repeat(action, mean_days * DAY / pace, looks)
        year.later(_FRIDAY_EVENING / pace, partial(year.happen, year.park))
        year.live(days * DAY)
    return year
