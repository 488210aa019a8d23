"""Routine jobs beside a noisy application and a monitor with its own state need no dismissal and no override."""

from dataclasses import replace

import pytest
from support.advice.paster import Paster
from support.model.last_copies import CONFIRM
from support.model.timeline import HOUR, MINUTE
from support.outcomes.jobs import PARK_LINE
from support.outcomes.shapes import SHAPES, give_mfa, site_of

from hsmctl.base.errors import ExitCode

pytestmark = pytest.mark.extended

_WAITING_ADVICE = ("try again at", "wait until CloudHSM has copied the keys")


def lose_hosts(site):
    context = site.laptop.context
    sections = {name: replace(section, clients=()) for name, section in context.cluster.items()}
    site.settings.update(clients=(), cluster=sections)
    site.team.hosts.clear()


TEAMS = {
    "a key store": ("key store", lambda _: None),
    "a user with MFA": ("2 AZs", give_mfa),
    "no password": ("no login", lambda _: None),
    "no host": ("no login", lose_hosts),
    "fresh runners": ("no login", lambda _: None),
    "one HSM": ("1 HSM", give_mfa),
    "one HSM and no host": ("1 HSM", lose_hosts),
    "a busy application": ("no login", lambda site: site.cluster.keep_busy(120)),
}
_BUSY_AND_SPARSE = ("a busy application", 5)
_KNOWN_LIMIT = pytest.mark.xfail(reason="one chance run of low counts passes for a lasting gap", strict=True)
NIGHTS = [
    *(pytest.param(team, 1, every, id=f"{team}-1") for team, every in zip(TEAMS, (1, 5) * 4, strict=True)),
    *(
        pytest.param(team, 20, every, marks=[pytest.mark.slow, *[_KNOWN_LIMIT] * ((team, every) == _BUSY_AND_SPARSE)])
        for team in TEAMS
        for every in (1, 5)
    ),
]


class Routine:
    """A job that meets a key on its way is tried again a quarter of an hour later."""

    def __init__(self, site, *, uses_fresh_runners):
        self.uses_fresh_runners = uses_fresh_runners
        self.site = site
        self.monitor = site.new_runner()
        self.job_count = self.retry_count = 0

    def change(self, line, hsm_count, pause=HOUR):
        site = self.site
        self.job_count += 1
        for _ in range(4):
            ran = site.run(f"{line} --update-clients {CONFIRM}", site.new_runner() if self.uses_fresh_runners else None)
            if not ran.code or site.cloud.open_operations or not any(map(ran.err.__contains__, _WAITING_ADVICE)):
                break
            self.retry_count += 1
            self.watch(15 * MINUTE)
        assert ran.code == ExitCode.OK, ran.err
        assert len(site.cluster.hsms) == hsm_count
        self.watch(pause)

    def watch(self, seconds):
        for pause in (min(seconds, 20 * MINUTE), max(0, seconds - 20 * MINUTE)):
            self.site.wait(pause)
            self.site.run("sync check orders", self.monitor)


@pytest.mark.parametrize(("team", "nights", "every"), NIGHTS)
def test_routine_jobs_need_no_dismissal_and_no_override(team, nights, every):
    shape, prepare = TEAMS[team]
    with site_of(SHAPES[shape], may_be_parked=True, is_noisy=True, minutes_between_counts=every) as site:
        prepare(site)
        cluster = site.cluster
        routine = Routine(site, uses_fresh_runners=team == "fresh runners")
        size = len(site.shape.zones)
        small = " --allow-outage small" * (size == 1)
        for night in range(nights):
            cluster.copy_slowly(cluster.create_key(next(iter(cluster.hsms)), cluster.key_makers[-1]))
            site.wait(15 * MINUTE)
            routine.change(f"cluster scale orders --to {size + 1}", size + 1)
            routine.change(f"cluster scale orders --to {size}{small}", size)
            for hsm_id in list(cluster.hsms):
                routine.change(f"hsm replace {hsm_id}{small}", size, 10 * MINUTE)
            if night % 5 == 0:
                site.cloud.maintain(cluster.cluster_id)
                routine.watch(3 * HOUR)
            if not site.shape.has_key_store:  # KMS forbids parking
                routine.change(PARK_LINE, 0, 8 * HOUR)
                routine.change(f"cluster scale orders --to {size}", size, 4 * HOUR)
        print(routine.job_count, "jobs,", routine.retry_count, "tried again")  # noqa: T201 - the figures of the manual
        assert all(map(cluster.copies, cluster.items))
        assert "too many" not in site.run("status orders").out
        for hsm_id in cluster.hsms:
            assert "counted fewer" not in site.run(f"sync dismiss {hsm_id} --reason test", routine.monitor).out


@pytest.mark.parametrize("team", ["a key store", "a user with MFA", "no password", "no host"])
def test_after_aws_has_replaced_a_dead_hsm_the_extra_one_goes_without_either(team):
    shape, prepare = TEAMS[team]
    with site_of(SHAPES[shape], is_noisy=True) as site:
        prepare(site)
        site.run("sync check orders")
        site.cluster.set_dead(site.faulty, is_dead=True)
        site.wait(20 * MINUTE)
        assert site.run(f"hsm replace {site.faulty} --repair --update-clients {CONFIRM}").code == ExitCode.PARTIAL
        site.wait(5 * HOUR)
        site.run("sync check orders")
        site.cloud.begin_replacement(site.cluster.cluster_id, site.faulty)
        site.wait(HOUR)
        site.run("sync check orders")
        transcript = Paster(site.run, site.wait, "4d5e6f").follow_to_green(site.run("status orders"))
        assert "--allow-" not in "".join(line for line in transcript.splitlines() if line.startswith("$"))
        assert len(site.cluster.hsms) == len(site.shape.zones)
