"""On a cluster whose keys change, new keys are being copied and lost keys fail, in every command alike."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.host.memory_clients import MemoryCluster
from support.sync.busy_days import CONTEXT, RATES, BusyDay, Timing, simulated
from support.world import HSMS, NOW, World, three_hsms

from hsmctl.base.asking import Asking, asking
from hsmctl.base.errors import ExitCode, Unreachable
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.sync.checking.checks import KnownTarget, SyncChecks
from hsmctl.sync.rules.checking.request import SyncRequest
from hsmctl.sync.rules.checking.watch import Watch
from hsmctl.sync.rules.evidence.levels import EvidenceLevel

MINUTE = timedelta(minutes=1)
GENERATE = "CN_GENERATE_KEY"
REPLACED = "hsm-replaced234"
OLD = ReportedKey(reference="0x01", label="old", coverage="full")
NEW = ReportedKey(reference="0x02", label="new", coverage="inconsistent")
GROWING = [500.0 + minute // 2 for minute in range(60)]


@pytest.fixture
def world():
    world = World()
    world.consoles.cluster.keys = (OLD, NEW)
    world.estate.keys = {hsm_id: [5.0] * 30 for hsm_id in HSMS}
    return world


def log(world, hsm_id, opcode, minutes_ago):
    entries = world.audit.logs.setdefault(hsm_id, [])
    at = NOW - minutes_ago * MINUTE
    entries.append(AuditEntry(at=at, sequence=len(entries), opcode=opcode, code=0, response="", handles=(2,)))


def check(world):
    """The exit code, and the cause of each finding."""
    ran = hsmctl(world, "sync", "check", "-o", "json", context=CONTEXT)
    return ran.code, [finding["cause"] for finding in ran.document["data"]["findings"]]


def status(world):
    (cluster,) = hsmctl(world, "status", "-o", "json", context=CONTEXT).document["data"]["clusters"]
    problems = (problem for problem in cluster["findings"] if problem["topic"] == "keys")
    return [(problem["severity"], problem["cause"]) for problem in problems if problem["severity"] != "ok"]


@asking(Asking.CHECK)
def report_of(world):
    return world.hsmctl(CONTEXT).use(SyncChecks).check_cluster(three_hsms(), frozenset(EvidenceLevel))


def checked_with(world, *keys):
    """An earlier check that listed these keys."""
    later_keys = world.consoles.cluster.keys
    world.consoles.cluster.keys = keys
    check(world)
    world.consoles.cluster.keys = later_keys


def other_user(world):
    for users in world.consoles.cluster.users.values():
        users["application"] = users["crypto_user"]


COPYING = (ExitCode.PARTIAL, ["being copied"])
MISSING = (ExitCode.NO, ["missing"])


@pytest.mark.parametrize(("minutes", "result"), [(0, COPYING), (14, COPYING), (15, MISSING)])
def test_a_key_is_being_copied_while_a_log_shows_that_it_is_new(world, minutes, result):
    log(world, HSMS[0], GENERATE, minutes)
    assert check(world) == result


@pytest.mark.parametrize(("minutes", "result"), [(1, COPYING), (15, MISSING)])
def test_the_log_of_a_replaced_hsm_shows_the_age_of_a_key(world, minutes, result):
    log(world, REPLACED, GENERATE, minutes)
    assert check(world) == result


def test_a_key_of_a_replaced_hsm_that_was_on_every_hsm_fails_at_once(world):
    log(world, REPLACED, GENERATE, 1)
    checked_with(world, OLD, replace(NEW, coverage="full"))
    assert check(world) == MISSING


def test_a_key_fails_at_once_if_the_logs_cannot_be_listed(world):
    def streams(*_):
        raise Unreachable("CloudWatch Logs", "no answer")

    world.audit.streams = streams
    assert check(world) == MISSING


def test_a_key_of_unknown_age_fails_at_once(world):
    assert check(world) == MISSING
    assert check(world) == MISSING, "the first check did not see it arrive"


def test_a_key_that_the_last_check_did_not_list_is_new_for_15_minutes(world):
    checked_with(world, OLD)
    for result in (COPYING, COPYING, MISSING):
        world.clock.sleep(5 * 60)
        assert check(world) == result


def test_a_listing_shows_no_age_of_a_key_that_it_could_not_see(world):
    world.consoles.cluster.connected = {HSMS[0]}
    checked_with(world, OLD)
    world.consoles.cluster.connected = {*HSMS}
    assert check(world) == MISSING


def test_a_key_that_was_just_shared_may_be_old(world):
    checked_with(world, OLD)
    world.consoles.cluster.keys = (OLD, replace(NEW, shared={"crypto_user": "full"}))
    assert check(world) == MISSING


def test_a_new_key_that_was_on_every_hsm_fails_at_once_and_stays_failed(world):
    log(world, HSMS[0], GENERATE, 2)
    checked_with(world, OLD, replace(NEW, coverage="full"))
    assert [check(world), check(world)] == [MISSING, MISSING]


def test_a_new_key_fails_at_once_if_it_was_lost_deleted_or_has_two_values(world):
    log(world, HSMS[0], GENERATE, 5)
    world.consoles.cluster.keys = (OLD, replace(NEW, differing=("check-value",)))
    assert check(world) == MISSING
    world.consoles.cluster.keys = (OLD, NEW)
    world.estate.keys[HSMS[0]] = [5.0] * 28 + [4.0] * 2
    assert check(world) == (ExitCode.NO, ["lost"])
    log(world, HSMS[0], "CN_TOMBSTONE_OBJECT", 2)
    assert check(world) == (ExitCode.NO, ["half deleted"])


@pytest.mark.parametrize(
    ("logged_before", "logged_after", "code"),
    [
        (HSMS, (), ExitCode.OK),
        (HSMS[:1], HSMS[1:], ExitCode.OK),
        ((), HSMS, ExitCode.OK),
        (HSMS[:2], (), ExitCode.OK),
    ],
)
def test_a_deletion_that_a_check_met_on_its_way_is_no_loss(world, logged_before, logged_after, code):
    for hsm_id in logged_before:
        log(world, hsm_id, "CN_TOMBSTONE_OBJECT", 0)
    check(world)
    for hsm_id in logged_after:
        log(world, hsm_id, "CN_TOMBSTONE_OBJECT", 0)
    world.consoles.cluster.keys = (OLD,)
    world.estate.keys = {hsm_id: [1.0] * 30 for hsm_id in HSMS}
    world.clock.sleep(5 * 60)
    assert check(world)[0] == code


def test_the_log_of_an_earlier_key_with_the_same_reference_is_ignored(world):
    log(world, HSMS[0], GENERATE, 90)
    log(world, HSMS[0], "CN_TOMBSTONE_OBJECT", 60)
    checked_with(world, OLD)
    assert check(world) == COPYING


@pytest.mark.parametrize(
    ("later_keys", "result"),
    [((OLD, replace(NEW, coverage="full")), (0, [])), ((OLD,), (0, [])), ((OLD, NEW), MISSING), (None, MISSING)],
    ids=["copied", "deleted", "unchanged", "no answer"],
)
def test_a_key_is_listed_again_before_it_is_reported(world, later_keys, result):
    class ChangingCluster(MemoryCluster):
        def __getattribute__(self, name):
            if name != "keys":
                return super().__getattribute__(name)
            if not world.clock.monotonic():
                return (OLD, NEW)
            if later_keys is None:
                raise Unreachable("app1", "no answer")
            return later_keys

    world.consoles.cluster = ChangingCluster(HSMS, world.consoles.cluster.addresses)
    assert check(world) == result


def copy_slowly(world, seconds, counts=GROWING):
    """Let the new key reach every HSM after so many seconds. No log tells of it."""
    copied_at = world.clock.monotonic() + seconds

    class CopyingCluster(MemoryCluster):
        def __getattribute__(self, name):
            if name != "keys":
                return super().__getattribute__(name)
            if world.clock.monotonic() < copied_at:
                return (OLD, NEW)
            return (OLD, replace(NEW, coverage="full"))

    world.consoles.cluster = CopyingCluster(HSMS, world.consoles.cluster.addresses)
    world.estate.keys = dict.fromkeys(HSMS, counts)


@pytest.mark.parametrize(("seconds", "result"), [(30, (ExitCode.OK, [])), (45, MISSING)])
def test_a_fresh_runner_waits_for_the_slow_copy_of_a_busy_cluster(world, seconds, result):
    copy_slowly(world, seconds)
    assert check(world) == result


def test_the_wait_ends_with_the_copy(world):
    copy_slowly(world, 9)
    check(world)
    assert world.clock.monotonic() == 9


def test_an_hourly_check_waits_for_a_slow_copy(world):
    checked_with(world, OLD)
    world.clock.sleep(3600)
    copy_slowly(world, 30)
    assert check(world) == (ExitCode.OK, [])


def test_a_quiet_cluster_is_not_waited_for(world):
    copy_slowly(world, 30, counts=[5.0] * 30)
    assert check(world) == MISSING


def test_a_key_that_is_known_to_be_new_is_not_waited_for(world):
    checked_with(world, OLD)
    copy_slowly(world, 30)
    assert check(world) == COPYING


@pytest.mark.parametrize("coverage", ["full", "inconsistent"])
def test_a_key_that_is_known_to_be_old_is_not_waited_for(world, coverage):
    checked_with(world, OLD, replace(NEW, coverage=coverage))
    world.clock.sleep(3600)
    copy_slowly(world, 30)
    assert check(world) == MISSING


def test_the_wait_leaves_half_of_a_short_time_limit_for_the_result(world):
    copy_slowly(world, 30)
    ran = hsmctl(world, "sync", "check", "--timeout", "20s", context=CONTEXT)
    assert ran.code == ExitCode.NO
    assert world.clock.monotonic() <= 10


def test_since_is_never_before_the_key_was_made(world):
    world.estate.keys[HSMS[1]] = [5.0] * 10 + [4.0] * 20
    assert report_of(world).findings[0].since == NOW - 20 * MINUTE
    log(world, HSMS[0], GENERATE, 19)
    assert report_of(world).findings[0].since == NOW - 19 * MINUTE


def test_status_shows_a_new_key_as_pending_until_later_counts_agree(world):
    log(world, HSMS[0], GENERATE, 1)
    check(world)
    assert status(world) == [("pending", "copying")]
    world.clock.sleep(5 * 60)
    assert status(world) == []


def test_status_does_not_know_what_became_of_a_new_key_unless_a_gap_stays(world):
    log(world, HSMS[0], GENERATE, 1)
    check(world)
    world.clock.sleep(20 * 60)
    world.estate.keys = {hsm_id: [500.0 + 10 * minute for minute in range(60)] for hsm_id in HSMS}
    assert status(world) == [("unknown", "not-seen")]
    world.estate.keys = {hsm_id: [5.0 - (hsm_id == HSMS[1])] * 30 for hsm_id in HSMS}
    assert ("critical", "lasting-gap") in status(world)


def test_a_lost_key_stays_a_problem_although_the_counts_agree(world):
    check(world)
    world.clock.sleep(23 * 3600)
    assert status(world) == [("critical", "missing")]
    world.clock.sleep(3 * 24 * 3600)
    assert status(world) == [("unknown", "not-seen")]


def test_a_new_key_does_not_hide_the_lost_key_of_another_user(world):
    other_user(world)
    log(world, HSMS[0], GENERATE, 1)
    world.estate.keys = {hsm_id: [count - (hsm_id == HSMS[1]) for count in GROWING] for hsm_id in HSMS}
    assert check(world) == (ExitCode.NO, ["lasting gap", "being copied"])
    assert status(world) == [("critical", "lasting-gap"), ("pending", "copying")]


@pytest.mark.parametrize(("has_other_user", "certainty"), [(False, "certain"), (True, "probable")])
def test_a_steady_gap_is_certain_although_the_counts_and_the_new_keys_change(world, has_other_user, certainty):
    if has_other_user:
        other_user(world)
    world.estate.keys = {hsm_id: [count - (hsm_id == HSMS[1]) for count in GROWING] for hsm_id in HSMS}
    check(world)
    world.clock.sleep(10 * 60)
    check(world)
    world.clock.sleep(6 * 60)
    world.consoles.cluster.keys += (replace(NEW, reference="0x03", label="newer"),)
    lost, newer = report_of(world).findings
    assert (lost.hsms, lost.certainty, newer.cause) == ((HSMS[1],), certainty, "being copied")


def test_counts_that_change_quickly_say_what_they_can_miss(world):
    world.consoles.cluster.keys = (OLD,)
    world.estate.keys = {
        hsm_id: [500.0 + 10 * minute - index for minute in range(60)] for index, hsm_id in enumerate(HSMS)
    }
    assert (check(world), status(world)) == ((ExitCode.OK, []), [])
    for command in (("sync", "check", "-o", "wide"), ("status", "-o", "json")):
        assert "can miss a gap of fewer than 19 keys" in hsmctl(world, *command, context=CONTEXT).out


def test_a_watch_reports_a_gap_once_while_its_counts_change(world):
    world.consoles.cluster.keys = (OLD,)

    class GrowingCounts(dict):
        def get(self, hsm_id, default):
            return [count + world.clock.monotonic() - (hsm_id == HSMS[1]) for count in GROWING]

    world.estate.keys = GrowingCounts()
    ran = hsmctl(world, "sync", "watch", "--count", "3", context=CONTEXT)
    assert [json.loads(line)["kind"] for line in ran.out.splitlines()] == ["verdict", "finding"]


@pytest.mark.parametrize("other_gap", [0, 450])
@pytest.mark.parametrize(("gaps", "reported"), [((1, 400), (1, 400)), ((4, 6, 8, 9), (4, 8)), ((4, 1, 4), (4,))])
def test_a_watch_reports_a_gap_again_once_it_has_doubled(world, gaps, reported, other_gap):
    world.consoles.cluster.keys = (OLD,)
    watch = Watch()
    gaps_with_news = []
    for gap in gaps:
        world.estate.keys = {hsm_id: [500.0] * 30 for hsm_id in HSMS}
        world.estate.keys[HSMS[1]] = [500.0 - gap] * 30
        world.estate.keys[HSMS[2]] = [500.0 - other_gap] * 30
        connection = world.hsmctl(CONTEXT)
        with asking(Asking.CHECK):
            result = connection.use(SyncChecks).check(KnownTarget(connection, three_hsms()), SyncRequest())
        if watch.changes(result):
            gaps_with_news.append(gap)
    assert tuple(gaps_with_news) == reported


@pytest.mark.parametrize("leaving", HSMS)
def test_a_new_key_blocks_the_removal_of_every_hsm(world, leaving):
    log(world, HSMS[0], GENERATE, 1)
    world.estate.keys |= {hsm_id: [5.0] * 29 + [6.0] for hsm_id in HSMS[::2]}
    report = report_of(world)
    assert report.exit_code == ExitCode.PARTIAL
    removal = ("hsm", "remove", leaving, "--allow-unequal", "test", "--dry-run")
    assert "may hold the last copy" in hsmctl(world, *removal).out
    world.history.memories.clear()
    assert "may hold the last copy" in hsmctl(world, *removal).out, "only its verdict"


@pytest.mark.parametrize("rate", RATES)
def test_busy_hours_raise_every_true_alarm_and_no_false_one(rate):
    """The whole month is in tests/slow/test_busy_month.py."""
    tallies = simulated(rate, days=6, hours=2)
    for tally in tallies.values():
        assert tally["false alarms"] == tally["wrongly certain"] == 0
        assert tally["counted losses reported"] == tally["counted losses"] > 0
    assert tallies[Timing.OTHER_SECONDS]["listed losses reported"] == 1


def test_the_few_counts_of_a_new_hsm_do_not_make_a_busy_cluster_look_quiet(world):
    log(world, HSMS[0], GENERATE, 1)
    world.estate.keys = {HSMS[0]: GROWING, HSMS[1]: [GROWING[-2], GROWING[-1] - 1], HSMS[2]: GROWING}
    assert check(world) == COPYING


def test_a_slow_copy_that_was_reported_before_its_age_was_known_is_no_longer_critical():
    day = BusyDay("0 6000 20", 6000, Timing.SLOW_COPIES, grows=False, hours=24)
    assert day.checked(1, every_key=False)["false alarms"] == 0
