"""A team's year on the model: AWS, applications, an operator, a colleague and faults, beside the monitors.

The team has no password of one key owner. With an odd seed, none of its hosts can read each HSM.
"""

import logging
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random

from support.model.harm import Harm
from support.model.team import Member, working_team
from support.model.timeline import DAY, HOUR, MINUTE
from support.year.conditions import conditions_of
from support.year.faults import FAULTS, can_be_counted, is_whole
from support.year.judge import YearJudge
from support.year.monitors import Monitors
from support.year.operator import JOBS, Operator
from support.year.shortcuts import shortcuts

_FRIDAY_EVENING = 4 * DAY + 18 * HOUR
_WEEKEND = 2 * DAY + 12 * HOUR
_log = logging.getLogger(__name__)


class Year:
    def __init__(self, team, seed):
        self.team = team
        self.cloud = team.cloud
        self.chance = Random(seed)
        self.events = Counter()
        self.judge = YearJudge(self.cloud)
        self.monitors = Monitors(self)
        self.operator = Operator(self)
        self.colleague = Member(team, "colleague")
        self.recovery_minutes = (10, 25, 60, 240)
        """After which times AWS may replace a failed HSM."""
        self.usual_sizes = {cluster: len(cluster.hsms) for cluster in (team.orders, team.billing)}
        self._sizes = dict(self.usual_sizes)
        """Those that the operator wants now."""
        self._undrawn_faults = []
        self._agenda = []
        self._order = count()
        for cluster in self._sizes:
            self.judge.conditions += conditions_of(self, cluster)
        self.cloud.before_deletion = self.judge.judge_deletion
        self.cloud.harms.exempt.add(Harm.LAST_COPY)  # the year's judge counts them, and knows the declared ones

    @property
    def now(self):
        return self.cloud.timeline.now

    def later(self, seconds, action):
        heappush(self._agenda, (self.now + seconds, next(self._order), action))

    def repeat(self, action, mean_pause):
        def act_and_repeat():
            self.repeat(action, mean_pause)
            action()

        self.later(self.chance.expovariate(1 / mean_pause), act_and_repeat)

    def live(self, seconds):
        end = self.now + seconds
        while self.now < end:
            due = min(self._agenda[0][0], end) if self._agenda else end
            if due <= self.now:
                heappop(self._agenda)[2]()
            else:
                self.monitors.go_towards(due)

    def take_pages(self, tick, pages):
        self.judge.judge_pages(tick, pages)
        for cluster in self._sizes:
            if any(page.cluster_id == cluster.cluster_id for page in pages):
                self.operator.call(cluster)
            if self.operator.surplus(cluster) and self._is_settled(cluster):
                bought_ids = sorted(self.operator.bought_ids & cluster.hsms.keys())
                self.judge.judge_bill(bought_ids, self.operator.surplus(cluster), pages)
        for fault in self.judge.lasting_faults:
            if fault.is_judged or (not fault.is_paged and self.now - fault.began_at > 3 * HOUR and not fault.shows()):
                fault.mend()  # an application has noticed it

    # What is true

    def has_trouble(self, cluster):
        return any(trouble.cluster is cluster for trouble in self.judge.troubles)

    def is_quiet(self):
        return not (self.judge.troubles or self.monitors.pages or self._agenda)

    def size_of(self, cluster):
        """An HSM that AWS is replacing counts once."""
        return len(cluster.hsms.keys() - self.cloud.successors.keys()) + self.cloud.is_replacing(cluster.cluster_id)

    def _is_settled(self, cluster):
        """Whether its faults and changes are over, and everything about it can be read."""
        has_faults = any(fault.cluster is cluster for fault in self.judge.faults)
        is_changing = self.operator.running_line or self.operator.open_operations(cluster)
        return not (has_faults or is_changing) and is_whole(self, cluster) and can_be_counted(self, cluster)

    def _is_calm(self, cluster):
        is_usual = is_whole(self, cluster) and len(cluster.hsms) == self.usual_sizes[cluster]
        return is_usual and not self.operator.is_called(cluster)

    # AWS

    def recovery_takes(self):
        return self.chance.choice(self.recovery_minutes) * MINUTE

    def aws_replaces_healthy_hsm(self, cluster=None):
        cluster = cluster or self.chance.choice(list(self._sizes))
        if cluster.reached and not self.cloud.is_replacing(cluster.cluster_id):
            self.events["healthy HSMs that AWS replaced"] += 1
            self.cloud.begin_replacement(cluster.cluster_id, self.chance.choice(cluster.reached))
            self.monitors.stir((1, 2, 4, 8))
        return cluster

    def maintenance(self):
        cluster = self.aws_replaces_healthy_hsm()
        if self.chance.random() < 1 / 8:
            self._draw_faults_soon(cluster, "maintenance", 5 * MINUTE)

    def cloudwatch_throttles(self):
        """That is rightly reported as unknown, and must end no other problem."""
        self.events["throttlings"] += 1
        self.cloud.obstacles.add("metrics denied")
        self.judge.follow()
        self.cloud.timeline.later(10 * MINUTE, self.cloud.obstacles.clear)
        self.monitors.stir((1, 3))

    # People

    def monitor_loses_state(self):
        self.events["lost state folders"] += 1
        self.chance.choice((self.monitors.cron, self.monitors.exporter, self.monitors.nagios)).lose_state()
        self.monitors.stir((1,))

    def colleague_checks(self, lack=None, line=None):
        """Nagios asks before the next scheduled check has ended, which would put things right."""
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
        self.monitors.stir((1,))
        self.monitors.is_nagios_first = True

    def routine_job(self):
        cluster = self.chance.choice(list(self._sizes))
        if self._is_calm(cluster):
            if self.chance.random() < 1 / 3:
                self._draw_faults_soon(cluster, "job", 10 * MINUTE)
            self.do_job(self.chance.choice(JOBS), cluster)

    def do_job(self, job, cluster):
        self.events["routine jobs"] += 1
        for line in job(self, cluster):
            self.operator.do_job(line, cluster)
            self.monitors.sleep(5 * MINUTE)

    def park(self):
        self.later(7 * DAY, self.park)
        self.park_for(_WEEKEND)

    def park_for(self, seconds):
        billing = self.team.billing
        if self._is_calm(billing):
            self.events["parked weekends"] += 1
            if self.chance.random() < 1 / 12:
                self._draw_faults_soon(billing, "job", 5 * MINUTE)
            self._sizes[billing] = 0
            if not self.operator.do_job("cluster scale billing --to 0 --allow-outage weekend", billing):
                self._sizes[billing] = self.usual_sizes[billing]
            self.later(seconds, self._unpark)

    def _unpark(self):
        self._sizes[self.team.billing] = self.usual_sizes[self.team.billing]
        self.restore_size(self.team.billing)

    def restore_size(self, cluster):
        size = self._sizes[cluster]
        if size and self.size_of(cluster) != size:
            line = f"cluster scale {cluster.name} --to {size} --update-clients"
            if not self.operator.do_job(line, cluster):
                self.later(6 * HOUR, partial(self.restore_size, cluster))

    # Faults

    def begin(self, make, cluster):
        """Begin a fault, and return it if the cluster can have it now."""
        if fault := make(self, cluster):
            fault.kind = make.__name__
            self.events[f"fault: {fault.kind}"] += 1
            _log.debug("%.3f fault of %s: %s %s", self.now / DAY, fault.cluster.name, fault.kind, fault.says)
            self.judge.add(fault)
            self.monitors.stir((1,))
        return fault

    def draw_faults(self, cluster=None):
        """One fault, or one time in four two. Every kind has its turn before one comes again."""
        cluster = cluster or self.chance.choice([cluster for cluster in self._sizes if cluster.hsms])
        for _ in range(self.chance.choice((1, 1, 1, 2))):
            self._undrawn_faults = self._undrawn_faults or self.chance.sample(FAULTS, len(FAULTS))
            self.begin(self._undrawn_faults.pop(), cluster)

    def _draw_faults_soon(self, cluster, during, seconds):
        def draw():
            earlier = len(self.judge.faults)
            self.draw_faults(cluster)
            self.events[f"faults that began during a {during}"] += len(self.judge.faults) > earlier

        self.cloud.timeline.later(self.chance.uniform(0, seconds), draw)
        self.monitors.stir((1, 2, 3))


@contextmanager
def ordinary_year(seed):
    with working_team(seed, reads_each_hsm=seed % 2 == 0, has_unlisted_owner=True, is_noisy=True) as team:
        yield Year(team, seed)


def live_through(days, seed, *, pace=1):
    """Return a year, or a part of it, in which everything but the weekend comes `pace` times as often as usual."""
    with ordinary_year(seed) as year, shortcuts(year.team.bucket):
        days_between = {
            year.draw_faults: 5,
            year.maintenance: 5,
            year.colleague_checks: 5,
            year.routine_job: 14,
            year.cloudwatch_throttles: 30,
            year.monitor_loses_state: 30,
        }
        for action, mean_days in days_between.items():
            year.repeat(action, mean_days * DAY / pace)
        year.later(_FRIDAY_EVENING / pace, year.park)
        year.live(days * DAY)
    return year
