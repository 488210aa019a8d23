"""A failed HSM is one problem: hosts, keys and users are judged on the others, and an HSM too many is named later."""

from contextlib import contextmanager
from dataclasses import replace

import pytest
from support.advice.paster import Paster
from support.model.last_copies import CONFIRM
from support.model.monitors import shown_in
from support.model.timeline import DAY, HOUR, MINUTE
from support.model.true_cluster import OWNERS, USERS
from support.outcomes.shapes import SHAPES, site_of

from hsmctl.aws.cluster import HsmState
from hsmctl.base.errors import ExitCode

CHECK = "sync check orders --require-keys"
AGREE = "✓ orders: The 2 working HSMs agree on "


class Watched:
    """A cluster whose monitor shares no state with the operator's laptop."""

    def __init__(self, site):
        self.site = site
        self.cluster = site.cluster
        self.dead, self.second, self.third = site.cluster.hsms
        self.monitor = site.new_runner()

    def run(self, line):
        return self.site.run(line, self.monitor)

    def check(self, after=5 * MINUTE):
        self.site.wait(after)
        return self.run(CHECK)

    def alarms(self):
        """What `status` counts, without what only follows from that."""
        status = self.run("status orders -o json")
        shown_in(status)
        (cluster,) = status.document["data"]["clusters"]
        causes = (finding for finding in cluster["findings"] if finding["part_of"] is None)
        return [(cause["severity"], cause["says"]) for cause in causes if cause["severity"] not in ("ok", "pending")]

    def kill(self, way="unhealthy"):
        self.cluster.hsms[self.dead].is_mute = way == "mute"
        self.cluster.set_dead(self.dead, is_dead=True)
        if way == "degraded":
            self.site.cloud.set_state(self.cluster.cluster_id, self.dead, HsmState.DEGRADED)
        self.check(after=10)
        return self.check(after=20 * MINUTE)

    def repair(self):
        return self.site.run(f"hsm replace {self.dead} --repair --update-clients {CONFIRM}")

    def let_aws_replace(self):
        self.site.cloud.begin_replacement(self.cluster.cluster_id, self.dead)
        self.check(after=HOUR)

    def set_min_hsms(self, count):
        cluster_id = self.cluster.cluster_id
        section = replace(self.monitor.context.cluster[cluster_id], min_hsms=count)
        self.monitor.context = replace(self.monitor.context, cluster={cluster_id: section})


@contextmanager
def watching(shape="3 AZs", **noise):
    with site_of(SHAPES[shape], **noise) as site:
        watched = Watched(site)
        watched.cluster.logs_logins = True
        watched.set_min_hsms(None)
        assert watched.check().code == ExitCode.OK
        yield watched


@pytest.fixture
def watched():
    with watching() as watched:
        yield watched


@pytest.fixture
def with_extra_hsm(watched):
    watched.kill()
    watched.repair()
    watched.let_aws_replace()
    return watched


@pytest.mark.parametrize("way", ["unhealthy", "mute", "degraded"])
def test_the_check_says_first_that_the_others_agree_and_the_early_blame_of_the_host_ends(watched, way):
    ran = watched.kill(way)
    assert ran.code == ExitCode.PARTIAL
    assert ran.out.startswith(AGREE)
    ((severity, says),) = watched.alarms()
    assert (severity, watched.dead in says) == ("critical", True)
    row = watched.run("status orders").out.splitlines()[3]
    assert row.split()[:3] == ["×", "orders", "2/3"]


@pytest.mark.parametrize("line", [CHECK, "client check --cluster orders"])
@pytest.mark.parametrize("way", ["unhealthy", "degraded"])
def test_a_host_that_reaches_the_working_hsms_has_passed(watched, way, line):
    watched.site.host.faults.add("one route")
    watched.run("client check --cluster orders")
    assert any("2 of 3" in says for _, says in watched.alarms())
    watched.site.host.faults.clear()
    watched.cluster.set_dead(watched.dead, is_dead=True)
    if way == "degraded":
        watched.site.cloud.set_state(watched.cluster.cluster_id, watched.dead, HsmState.DEGRADED)
    watched.site.wait(20 * MINUTE)
    watched.run(line)
    assert "2 of 3" not in watched.run("status orders -o wide").out.replace("2 of 3 HSMs reach", "")


@pytest.mark.parametrize("way", ["unhealthy", "degraded"])
def test_connections_prove_nothing_if_the_failed_hsm_may_be_among_them(watched, way):
    watched.cluster.lose("kek-1", [watched.third])
    assert watched.check(after=20 * MINUTE).code == ExitCode.NO
    watched.cluster.hsms[watched.dead].is_unhealthy = way == "unhealthy"
    if way == "degraded":
        watched.site.cloud.set_state(watched.cluster.cluster_id, watched.dead, HsmState.DEGRADED)
    for host in watched.site.team.hosts.values():
        host.faults.add("one route")
    assert "agree" not in watched.check(after=20 * MINUTE).out
    assert any("kek-1" in says for _, says in watched.alarms())


def test_a_key_that_a_working_hsm_loses_pages_and_its_problem_ends_there(watched):
    watched.kill()
    label = watched.cluster.create_key(watched.second, OWNERS[0])
    watched.cluster.repair(label)
    watched.check()
    watched.cluster.lose(label, [watched.third])
    ran = watched.check()
    assert ran.code == ExitCode.NO
    assert f"Key {label} is missing, probably on {watched.third}" in ran.out
    assert "agree" not in ran.out
    watched.cluster.repair(label)
    assert watched.check(after=20 * MINUTE).out.startswith(AGREE)
    assert len(watched.alarms()) == 1


def test_the_problem_of_a_user_ends_on_the_working_hsms(watched):
    watched.kill()
    watched.cluster.lose(USERS[-1], [watched.third])
    assert watched.check().code == ExitCode.NO
    watched.cluster.repair(USERS[-1])
    watched.check(after=20 * MINUTE)
    assert len(watched.alarms()) == 1


def test_a_new_key_is_no_alarm_days_after_the_failure_and_leaves_no_note(watched):
    watched.kill()
    watched.check(after=2 * DAY)
    watched.site.cloud.obstacles.add("logs denied")
    labels = [watched.cluster.create_key(watched.second, OWNERS[0]) for _ in range(3)]
    assert watched.check(after=10).code == ExitCode.PARTIAL
    assert "3 new keys are being copied" in watched.run("status orders").out
    for label in labels:
        watched.cluster.delete(label, watched.cluster.hsms)
    watched.check(after=10)
    assert not any(label in watched.run("status orders").out for label in labels)


def _only_on_it(watched):
    watched.cluster.lose("kek-1", [watched.second, watched.third])


def _new_on_it(watched):
    return watched.cluster.create_key(watched.dead, OWNERS[0])


def _with_another_value(watched):
    for hsm_id in (watched.second, watched.third):
        watched.cluster.alter("kek-1", hsm_id, is_genuine=False)


def _missing_on_it(watched):
    watched.cluster.lose("kek-1", [watched.dead])
    watched.site.wait(20 * MINUTE)


@pytest.mark.parametrize("harm", [_only_on_it, _new_on_it, _with_another_value, _missing_on_it])
def test_what_depends_on_the_failed_hsm_stays_open(watched, harm):
    label = harm(watched) or "kek-1"
    assert label in watched.check(after=10).out
    watched.cluster.set_dead(watched.dead, is_dead=True)
    for _ in range(3):
        watched.check(after=20 * MINUTE)
    status = watched.run("status orders -o wide").out
    assert label in status
    assert "is lost" not in status


def test_a_key_that_all_working_hsms_lose_pages_and_keeps_the_failed_one(watched):
    watched.kill()
    watched.cluster.lose("kek-1", [watched.second, watched.third])
    *_, ran = (watched.check() for _ in range(4))
    assert ran.code == ExitCode.NO
    assert "Key kek-1 of cu_pay is lost: no working HSM has it" in ran.out
    watched.run(f"sync dismiss {watched.dead} --reason dead")
    plan = watched.run(f"hsm remove {watched.dead} --allow-unequal x --allow-outage x --dry-run")
    assert "no longer list the key kek-1" in plan.out + plan.err


@pytest.mark.parametrize("check_count", [0, 20])
def test_a_dismissal_covers_no_gone_key_even_without_the_password(watched, check_count):
    watched.cluster.lose("kek-1", [watched.second, watched.third])
    watched.cluster.set_dead(watched.dead, is_dead=True)
    watched.check(after=20 * MINUTE)
    assert "only it may still hold: kek-1" in watched.run("status orders").out
    for _ in range(check_count):
        watched.check()
    watched.run(f"sync dismiss {watched.dead} --reason dead")
    watched.monitor.context = replace(watched.monitor.context, password=None, passwords={})
    plan = watched.run(f"hsm remove {watched.dead} --allow-unequal x --allow-outage x --dry-run")
    assert "no longer list the key kek-1" in plan.out


def test_the_printed_dismissal_is_enough_to_remove_it(watched):
    watched.kill("degraded")
    line = f"hsm remove {watched.dead} --update-clients --allow-outage x --dry-run"
    assert f"sync dismiss {watched.dead}" in watched.run(line).out
    watched.run(f"sync dismiss {watched.dead} --reason dead")
    assert "×" not in watched.run(line).out
    assert "is connected to 2 of 3" in watched.run(line.replace(watched.dead, watched.second)).out


def test_a_refusal_names_the_failed_hsm(watched):
    watched.kill()
    ran = watched.run(f"user delete {USERS[-1]} --cluster orders --dry-run")
    assert f"{watched.dead} has failed, and orders-host is not connected to all 3" in ran.out + ran.err
    assert "net probe" not in ran.out + ran.err


def test_the_repair_says_what_must_be_removed_later(watched):
    watched.kill()
    assert "remove the extra HSM" in watched.repair().err


def _is_one_too_many(watched):
    return any("one HSM too many" in says for _, says in watched.alarms())


def test_the_monitor_names_the_extra_hsm_and_its_step_ends_that_for_good(with_extra_hsm):
    watched = with_extra_hsm
    ((severity, says),) = watched.alarms()
    assert (severity, "the cluster had 3 HSMs before one failed" in says) == ("warning", True)
    Paster(watched.run, watched.site.wait, "4d5e6f").follow_to_green(watched.run("status orders"))
    assert (
        len({watched.site.described(hsm_id).zone for hsm_id in watched.cluster.hsms}) == len(watched.cluster.hsms) == 3
    )
    assert watched.site.run(f"cluster scale orders --to 4 --update-clients {CONFIRM}").code == ExitCode.OK
    watched.check(after=HOUR)
    assert not watched.alarms()


def test_a_higher_minimum_ends_it(with_extra_hsm):
    with_extra_hsm.set_min_hsms(4)
    assert not with_extra_hsm.alarms()


def test_a_dismissal_ends_it_on_either_machine_and_accepts_no_loss(with_extra_hsm):
    site = with_extra_hsm.site
    for machine in (with_extra_hsm.monitor, site.laptop):
        site.run(CHECK, machine)
        assert "one HSM too many" in site.run("status orders", machine).out
        ran = site.run("sync dismiss extra-hsm --reason wanted", machine)
        assert (ran.code, "accepts" in ran.err) == (ExitCode.OK, False)
        assert "one HSM too many" not in site.run("status orders", machine).out
        assert site.run("sync dismiss extra-hsm --reason wanted", machine).code == ExitCode.CONFLICT


def test_a_monitor_that_first_looks_after_the_purchase_knows_the_size_before(watched):
    watched.cluster.set_dead(watched.dead, is_dead=True)
    watched.site.wait(10 * MINUTE)
    watched.repair()
    watched.check(after=0)
    watched.let_aws_replace()
    assert _is_one_too_many(watched)


def test_an_hsm_that_was_added_before_the_failure_is_not_too_many(watched):
    assert watched.site.run(f"cluster scale orders --to 4 --update-clients {CONFIRM}").code == ExitCode.OK
    watched.site.wait(10 * MINUTE)
    watched.cluster.set_dead(watched.dead, is_dead=True)
    watched.check(after=10 * MINUTE)
    watched.let_aws_replace()
    assert not watched.alarms()


def test_an_excess_over_the_minimum_is_shown_and_is_no_problem(watched):
    watched.set_min_hsms(2)
    ran = watched.run("status orders")
    assert (ran.code, "3/3, 1 more than min_hsms" in ran.out) == (ExitCode.OK, True)
    watched.set_min_hsms(0)
    assert "min_hsms" not in watched.run("status orders").out


@pytest.mark.parametrize(
    ("shape", "days", "pause"),
    [
        ("3 AZs", 7, 14 * HOUR),
        pytest.param("source", 7, 14 * HOUR, marks=pytest.mark.extended),
        pytest.param("3 AZs", 7, 5 * MINUTE, marks=[pytest.mark.slow, pytest.mark.time_limit(3000)]),
    ],
)
def test_a_week_beside_a_noisy_application_is_one_warning(shape, days, pause):
    with watching(shape, is_noisy=True) as watched:
        watched.kill()
        assert watched.repair().code == ExitCode.PARTIAL
        watched.check(after=30 * MINUTE)
        for _ in range(days * DAY // pause):
            watched.site.wait(pause - 5 * MINUTE)
            if pause > 5 * MINUTE:
                watched.check(after=0)
            assert watched.check().code == ExitCode.PARTIAL
            ((severity, says),) = watched.alarms()
            assert (severity, "is kept beside its replacement" in says) == ("warning", True)
        watched.cluster.lose("kek-1", [watched.third])
        assert watched.check().code == ExitCode.NO
        assert any(severity == "critical" and "kek-1" in says for severity, says in watched.alarms())
        watched.cluster.repair("kek-1")
        watched.let_aws_replace()
        for _ in range(6):
            watched.check()
            assert _is_one_too_many(watched)
        Paster(watched.run, watched.site.wait, "4d5e6f").follow_to_green(watched.run("status orders"))
        assert len(watched.cluster.hsms) == 3


@pytest.mark.parametrize("labels", [["kek-1"], ["kek-1", "kek-2", "kek-3"]])
@pytest.mark.parametrize("seed", range(3))
def test_a_loss_on_all_hsms_pages_within_half_an_hour_beside_a_noisy_application(labels, seed):
    with watching(is_noisy=True, seed=seed) as watched:
        assert [watched.check().code for _ in range(seed * 3)] == [ExitCode.OK] * seed * 3
        for label in labels:
            watched.cluster.lose(label, watched.cluster.hsms)
        *_, ran = (watched.check() for _ in range(5))
        assert ran.code == ExitCode.NO
        assert all(label in ran.out for label in labels)
