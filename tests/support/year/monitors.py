"""The monitors of a year, which run only at the manual's times.

Every five minutes, one machine runs the manual's line for cron, and another asks `status`, as Nagios does. A third
runs the exporter's job on the half hour. Each morning the first machine and two application servers run `client check`.
Quiet ticks are skipped, but no check ever runs at another time.
"""

import logging
import threading
from contextvars import Context as Variables

from support.model.team import LOCAL, Member
from support.model.timeline import DAY, MINUTE
from support.year.troubles import CRON, EXPORTER, TICK, Page, next_client_check, next_tick

from hsmctl.state.rules.lease import LOCKS

CRON_LINE = "sync check --all-clusters --require-keys"
EXPORTER_JOB = "metrics write {folder}/hsmctl.prom --sync-every 30m --require-keys"
_HALF_HOUR = 30 * MINUTE
_log = logging.getLogger(__name__)


class Monitors:
    def __init__(self, year):
        self._year = year
        self._team = year.team
        self._timeline = year.cloud.timeline
        self.cron, self.exporter, self.nagios = (Member(year.team, name) for name in ("cron", "exporter", "nagios"))
        self.servers = [Member(year.team, name, is_client=True) for name in ("web-1", "web-2")]
        self.pages = []
        self.is_nagios_first = False
        """Whether `status` answers before the next scheduled check has ended, and not only after it."""
        self._wanted_ticks = set()
        self._last_tick = self._timeline.now
        self.looked_at = -DAY
        self._seen_states = []

    def stir(self, ticks=(1, 3, 7)):
        """Something has happened, so these of the next ticks and the next morning are not quiet."""
        now = self._timeline.now
        self._wanted_ticks.update(next_tick(now) + (number - 1) * TICK for number in ticks)
        self._wanted_ticks.add(next_client_check(now))

    def sleep(self, seconds):
        """The monitors go on while the operator waits."""
        end = self._timeline.now + seconds
        if threading.current_thread() is not threading.main_thread():
            self._timeline.sleep(seconds)
        while self._timeline.now < end:
            Variables().run(self.go_towards, end)

    def go_towards(self, end):
        """Pass the time up to the next tick that is not quiet, or up to `end`, when something is going to happen."""
        tick = max(self._last_tick + TICK, self._timeline.now // TICK * TICK)
        if not self._year.judge.troubles and not self._year.operator.running_line:
            tick = max(tick, min([end // TICK * TICK, *self._wanted_ticks]))
        self._timeline.sleep(max(0, min(tick, end) - self._timeline.now))
        if tick > end:
            return
        self._last_tick = tick
        objects = self._team.bucket.objects
        if self._year.operator.running_line:
            for key in [key for key in objects if key.startswith(LOCKS)]:  # their holders renew them by the real clock
                objects[key] = (*objects[key][:2], self._timeline.now)
        self._year.judge.follow()
        if self._is_wanted(tick, end):
            self._look(tick)

    def _is_wanted(self, tick, end):
        due_ticks = {wanted for wanted in self._wanted_ticks if wanted <= tick}
        self._wanted_ticks -= due_ticks
        pause = tick - self.looked_at
        is_before_event = end < tick + TICK and pause > _HALF_HOUR
        is_during_change = self._year.operator.running_line and pause > TICK
        is_morning_of_fault = tick == next_client_check(tick) and self._year.judge.troubles
        has_changed = self._states() != self._seen_states
        is_eventful = due_ticks or has_changed or is_before_event or is_during_change
        return is_eventful or is_morning_of_fault or self._year.judge.awaits_look(tick)

    def _states(self):
        return [self._year.cloud.states(cluster_id) for cluster_id in self._year.cloud.true]

    def _look(self, tick):
        self._seen_states = self._states()
        self.looked_at = tick
        self._year.events["looks of the monitors"] += 1
        if self.is_nagios_first:
            self.is_nagios_first = False
            self._year.judge.judge_reasons(self._ask_status())
        if tick == next_client_check(tick):
            self._check_clients()
        ran = self.cron.run(f"{CRON_LINE} -o name")
        assert bool(ran.out) is bool(ran.code), ran.out + ran.err
        pages = [Page(cluster_id, CRON, CRON, "the job has failed") for cluster_id in ran.out.split()]
        if tick % _HALF_HOUR == 0:
            ran = self.exporter.run(EXPORTER_JOB.format(folder=self.exporter.folder))
            failed_ids = [cluster_id for cluster_id in self._year.cloud.true if ran.code and cluster_id in ran.err]
            assert bool(failed_ids) is bool(ran.code), ran.err
            pages += [Page(cluster_id, EXPORTER, EXPORTER, "the exporter has failed") for cluster_id in failed_ids]
        self.pages = [*pages, *self._ask_status()]
        _log.debug("%.3f pages: %s", tick / DAY, [f"{page.topic}: {page.says}" for page in self.pages])
        self._year.take_pages(tick, self.pages)

    def _ask_status(self):
        ran = self.nagios.run("status -o json")
        pages = [
            Page(cluster["cluster_id"], finding["topic"], finding["about"] or "", finding["says"])
            for cluster in ran.document["data"]["clusters"]
            for finding in cluster["findings"]
            if finding["severity"] not in ("ok", "pending")
        ]
        assert bool(pages) is bool(ran.code), ran.out + ran.err
        return pages

    def _check_clients(self):
        """Configuration management keeps the application servers' own addresses up to date."""
        team = self._team
        self._year.events["mornings with client checks"] += 1
        for cluster in (team.orders, team.billing):
            self.cron.run(f"client check --cluster {cluster.name}")
        for server in self.servers:
            server.hosts[LOCAL].addresses = team.addresses(team.orders, team.orders.hsms)
            server.run("client check --cluster orders")
