"""The search for a last copy waits, and reads the HSMs one by one, only where that can change its result."""

from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.host.memory_clients import ADMIN_PASSWORD, MemoryConsole, MemoryConsoles, MemorySession, Stored
from support.state.remembered import keep, said
from support.sync.decision import minutely
from support.world import CLUSTER, HSMS, NOW, three_hsms
from support.world_faults import SICK, USER, healthy

from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.secret import Source, SourceKind
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.cluster.hsms import Hsms
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.rules.note_values import LastCounts
from hsmctl.state.rules.observation import Subject, Topic
from hsmctl.sync.evidence.evidence_check import EvidenceChecks
from hsmctl.sync.removing import last_copy_search
from hsmctl.sync.removing.removal_check import RemovalCheck
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.removing.decision import RemovalCounts
from hsmctl.sync.rules.removing.listed_copies import why_incomplete

A, B, C = HSMS


class SingleHsmConsole(MemoryConsole):
    """Lists the users of single HSMs, refuses to list their keys, and notes in `readings` which of the two is tried."""

    def __init__(self, cluster, host, readings):
        super().__init__(cluster, CLUSTER, host)
        self.readings = readings

    def isolated(self, logins):
        self.readings.append("keys" if logins else "users")
        if logins:
            super().isolated(logins)
        return SimpleNamespace(open=self.open_hsm)

    @contextmanager
    def open_hsm(self, hsm_id, _address, _deadline):
        yield SimpleNamespace(serials=(hsm_id,), users=replace(self._cluster, connected={hsm_id}).listing)


class RecordingConsoles(MemoryConsoles):
    def __init__(self, cluster):
        super().__init__(cluster)
        self.readings = []
        self.connections = 0

    @contextmanager
    def open(self, host, cluster_id, config=""):
        self.connections += 1
        with super().open(host, cluster_id):
            yield SingleHsmConsole(self.cluster, host, self.readings)


@pytest.fixture
def world():
    world = healthy()
    world.consoles = RecordingConsoles(world.consoles.cluster)
    sleep = world.clock.sleep

    def sleep_up_to_five_minutes(pause):
        assert world.clock.monotonic() < 300, "the search does not end"
        sleep(pause)

    world.clock.sleep = sleep_up_to_five_minutes
    return world


@pytest.fixture
def stored(world, tmp_path):
    """A context whose password is in a file."""
    path = tmp_path / "password"
    path.touch(0o600)
    path.write_text(ADMIN_PASSWORD)
    return replace(world.context, password=Source(SourceKind.FILE, (str(path),)))


def last_copy_check(world, context):
    """Plan to remove the second HSM, and return the check for a last copy."""
    connection = world.hsmctl(context)
    plan = connection.use(Hsms).plan_remove(connection.account.cluster_or_only(None), [SICK], {})
    world.consoles.connections = 0
    steps = connection.use(RemovalCheck).add_last_copy_check(plan, {}).steps
    return next(check for step in steps for check in step.preconditions if check.key == SafetyCheck.LAST_COPY)


def list_keys(world, **coverage_by_label):
    world.consoles.cluster.keys = tuple(
        ReportedKey(reference=f"0x{number}", label=label, coverage=coverage, owners={USER: "full"})
        for number, (label, coverage) in enumerate(coverage_by_label.items(), 1)
    )


def check_keys(world, context):
    world.hsmctl(context).use(EvidenceChecks).check(world.plane.held[CLUSTER], frozenset(EvidenceLevel))


def make_new_key(world, context):
    """A key is made after a check, and is not on every HSM yet."""
    list_keys(world)
    check_keys(world, context)
    list_keys(world, first="inconsistent")


def after_seconds(world, seconds, **coverage_by_label):
    """Let the cluster list these keys once hsmctl has waited so long."""
    sleep = world.clock.sleep

    def sleep_and_change(pause):
        sleep(pause)
        if world.clock.monotonic() >= seconds:
            list_keys(world, **coverage_by_label)

    world.clock.sleep = sleep_and_change


def add_admin(world, *hsm_ids):
    for hsm_id in hsm_ids:
        world.consoles.cluster.users[hsm_id]["bob"] = Stored("admin", "")


def test_a_new_key_that_arrives_soon_needs_no_reading_of_each_hsm(world, stored):
    make_new_key(world, stored)
    after_seconds(world, 15, first="full")
    assert last_copy_check(world, stored).holds
    assert world.consoles.readings == []


def test_each_hsm_is_read_for_a_new_key_that_does_not_arrive(world, stored):
    make_new_key(world, stored)
    assert not last_copy_check(world, stored).holds
    assert world.consoles.readings == ["keys"]


def test_each_hsm_is_read_only_once_while_a_key_of_unknown_age_is_awaited(world, stored):
    list_keys(world, first="inconsistent")
    last_copy_check(world, stored)
    assert world.clock.monotonic() >= 45
    assert world.consoles.readings == ["keys"]


def test_a_key_that_is_made_during_the_search_is_at_risk_once_it_has_had_its_time(world, stored):
    world.estate.keys |= {A: (500.0, 510.0) * 15, B: (505.0,) * 30, C: (510.0, 500.0) * 15}
    make_new_key(world, stored)
    after_seconds(world, 15, first="inconsistent", second="inconsistent")
    after_seconds(world, 75, first="full", second="inconsistent")
    after_seconds(world, 105, first="full", second="full")
    assert last_copy_check(world, stored).holds
    assert world.clock.monotonic() >= 105


def test_no_key_is_awaited_while_an_hsm_does_not_answer(world, stored):
    make_new_key(world, stored)
    world.consoles.cluster.connected.discard(SICK)
    assert not last_copy_check(world, stored).holds
    assert world.clock.monotonic() < 15


def test_no_keys_are_read_on_each_hsm_for_a_missing_user(world, stored):
    add_admin(world, A, C)
    assert last_copy_check(world, stored).holds
    assert world.consoles.readings == ["users"]


def test_no_keys_are_read_on_each_hsm_after_an_incomplete_check(world, stored):
    list_keys(world, first="inconsistent")
    world.consoles.cluster.connected.discard(SICK)
    last_copy_check(world, stored)
    assert world.consoles.readings == []


def test_a_host_that_has_just_failed_is_not_asked_for_the_users_of_each_hsm(world):
    observation = said("users", "", "bob is missing")
    finding = replace(observation.findings[0], subject=Subject(Topic.USERS), name="bob", is_partial=True)
    keep(world, replace(observation, findings=(finding,)))
    world.consoles.cluster.down["app1"] = Unreachable("app1", "no answer")
    assert not last_copy_check(world, world.context).holds
    assert world.consoles.connections == 1


def test_a_key_is_not_looked_for_among_the_users_of_each_hsm(world, stored):
    add_admin(world, A, C)
    list_keys(world, first="inconsistent")
    world.estate.keys[SICK] = (0.0, 0.0)
    assert last_copy_check(world, stored).holds


def test_unreadable_counts_clear_nothing(world):
    world.estate.keys_error = Denied("cloudwatch:GetMetricData", "not authorized")
    assert last_copy_check(world, world.context).waiver == "--allow-unequal"


def test_a_listing_that_lacks_announced_keys_refuses_the_removal(world, stored):
    class ShortSession(MemorySession):
        def keys(self, only=None, *, verbose=True):
            keys, total = super().keys(only, verbose=verbose)
            return keys[:1], total

    class ShortConsole(MemoryConsole):
        @contextmanager
        def login(self, login, role, factor=None):
            yield ShortSession(world.consoles.cluster, login.user)

    @contextmanager
    def open_console(host, cluster_id, config=""):
        yield ShortConsole(world.consoles.cluster, cluster_id, host)

    list_keys(world, first="full", second="inconsistent")
    world.consoles.open = open_console
    check = last_copy_check(world, stored)
    assert not check.holds
    assert "only 1 of 2 keys were listed" in check.why


@pytest.mark.parametrize(
    ("keys", "failures", "why"),
    [((), {}, ""), (None, {}, "not listed"), ((), {EvidenceLevel.LOGIN: "page 2 failed"}, "page 2 failed")],
)
def test_a_search_for_last_copies_is_incomplete_without_a_whole_listing(keys, failures, why):
    evidence = SimpleNamespace(
        keys=keys, failures=failures, users=(), unlisted=(), was_cut_short=False, connected=3, members=3
    )
    assert why_incomplete(SimpleNamespace(evidence=evidence, findings=(), headline="not listed")) == why


@pytest.mark.parametrize(("leaving_count", "extra_users", "is_stored"), [(1, 1, True), (1, 0, False), (2, 1, False)])
def test_a_preview_stores_a_surplus_of_users_against_all_other_hsms(leaving_count, extra_users, is_stored, monkeypatch):
    notes = []
    monkeypatch.setattr(last_copy_search, "remember", lambda *values: notes.extend(values[-1]))
    last_counts = LastCounts(extra_users=extra_users)
    counts = RemovalCounts(keys={HSMS[0]: minutely(2)})
    hsm = SimpleNamespace(hsm_id=HSMS[0], is_silent=True, counts=counts, last_counts=lambda: last_counts)
    search = SimpleNamespace(
        decision=SimpleNamespace(hsms=[hsm], now=NOW),
        _leaving=HSMS[:leaving_count],
        _is_preview=True,
        _connection=SimpleNamespace(history=None),
        _cluster=three_hsms(),
    )
    last_copy_search.LastCopySearch._note_last_counts(search)
    assert bool(notes) == is_stored
