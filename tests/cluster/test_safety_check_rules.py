"""Each condition of the safety checks, alone and at its limit."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.aws.memory_aws import CREATION_FAILED
from support.cluster.plan_world import STORE
from support.world import CLUSTER, HSMS, NOW, ZONES, World, hsm, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState, HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.change.rules.interlock import SafetyCheck
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.rules.backup import Freshness, can_be_deleted, check_backup_age, copy_can_be_deleted, is_ready
from hsmctl.cluster.rules.creation_checks import ClusterSubnet, Quota, quota_check, subnet_checks
from hsmctl.cluster.rules.safety_checks import (
    Removal,
    caught_up,
    enough_left,
    equal_counts,
    existing_hsms,
    has_keys,
    healthy,
    no_key_store,
    recent_backup,
    restorable,
    settled,
    zones_left,
)
from hsmctl.cluster.safety_checks import SafetyChecks

ACTIVE = HsmState.ACTIVE
DEGRADED = HsmState.DEGRADED
BACKUP = Backup(backup_id="backup-new", state=BackupState.READY, cluster_id=CLUSTER, created=NOW)
NOT_READY = [state for state in BackupState if state is not BackupState.READY]
UNREADABLE = Failed(Unreachable("AWS", "no answer"))
SPAN = timedelta(minutes=15)
A, B, C = HSMS
REMOVING_A = Removal(hsm_ids=frozenset({A}), keep={})


def cluster_with(*states):
    """A cluster with one HSM for each state, each in a zone of its own."""
    hsms = tuple(hsm(HSMS[place], ZONES[place], None, state) for place, state in enumerate(states))
    return replace(three_hsms(), hsms=hsms)


def removing(*hsm_ids):
    return Removal(hsm_ids=frozenset(hsm_ids), keep={})


@pytest.mark.parametrize(
    "backup",
    [*(replace(BACKUP, state=state) for state in NOT_READY), replace(BACKUP, cluster_id="cluster-other")],
    ids=[*NOT_READY, "another cluster"],
)
def test_only_a_ready_backup_of_this_cluster_counts(backup):
    assert not recent_backup(three_hsms(), Ok([backup]), NOW).holds
    assert not restorable(three_hsms(), Ok([backup])).holds


@pytest.mark.parametrize(
    ("created", "recent"),
    [(NOW - timedelta(hours=26), True), (NOW - timedelta(hours=26, seconds=1), False), (None, False)],
)
def test_a_recent_backup_is_at_most_26_hours_old(created, recent):
    assert recent_backup(three_hsms(), Ok([replace(BACKUP, created=created)]), NOW).holds is recent


@pytest.mark.parametrize("state", NOT_READY)
def test_an_older_backup_does_not_stand_in_for_the_last(state):
    last = replace(BACKUP, backup_id="backup-last", state=state, created=BACKUP.created + timedelta(hours=1))
    check = restorable(three_hsms(), Ok([BACKUP, last]))
    assert not check.holds
    assert ("backup undelete backup-last" in check.fix) is (state is BackupState.PENDING_DELETION)
    assert restorable(three_hsms(), Ok([BACKUP, replace(last, cluster_id="cluster-other")])).holds


def test_backups_that_cannot_be_listed_refuse():
    for check in (recent_backup(three_hsms(), UNREADABLE, NOW), restorable(three_hsms(), UNREADABLE)):
        assert (check.holds, check.unknown) == (False, True)


@pytest.mark.parametrize("state", NOT_READY)
def test_a_newer_backup_that_is_not_ready_does_not_free_the_older_one(state):
    older = replace(BACKUP, backup_id="backup-old", created=NOW - timedelta(days=1))
    newer = replace(BACKUP, state=state)
    assert can_be_deleted(older, [older, BACKUP], three_hsms(), (), "eu-central-1").holds
    assert not can_be_deleted(older, [older, newer], three_hsms(), (), "eu-central-1").holds
    assert not is_ready(newer).holds


def test_a_copied_backup_can_be_deleted_only_beside_another_of_its_cluster():
    copied = replace(BACKUP, cluster_id="", source_cluster=BACKUP.cluster_id)
    another = replace(copied, backup_id="backup-another")
    assert not copy_can_be_deleted(copied, [copied], (), "eu-central-1").holds
    assert copy_can_be_deleted(copied, [copied, another], (), "eu-central-1").holds


@pytest.mark.parametrize(("created", "freshness"), [(NOW - SPAN, Freshness.FRESH), (None, Freshness.NONE)])
def test_a_backup_is_fresh_up_to_the_maximum_age(created, freshness):
    assert check_backup_age(three_hsms(), [replace(BACKUP, created=created)], NOW, SPAN).freshness is freshness


def test_a_backup_has_no_negative_age_if_our_clock_is_behind():
    assert check_backup_age(three_hsms(), [replace(BACKUP, created=NOW + SPAN)], NOW, SPAN).age == timedelta()


@pytest.mark.parametrize(
    ("states", "removal", "enough"),
    [
        ((ACTIVE, ACTIVE, ACTIVE), removing(HSMS[0]), True),
        ((ACTIVE, ACTIVE), removing(HSMS[0]), False),
        ((ACTIVE, ACTIVE, DEGRADED), removing(HSMS[0]), False),
        ((ACTIVE, DEGRADED), removing(HSMS[1]), True),
        ((ACTIVE, ACTIVE), Removal(hsm_ids=frozenset({"hsm-replaced"}), keep={ZONES[0]: 0}), False),
        ((ACTIVE,), replace(removing(HSMS[0]), joining={ZONES[0]: 1}), False),
        ((ACTIVE, ACTIVE), replace(removing(HSMS[0]), joining={ZONES[0]: 1}), True),
    ],
    ids=["two", "one", "one and a degraded", "no active one goes", "replaced by AWS", "one joins", "second joins"],
)
def test_two_active_hsms_must_remain_if_an_active_one_goes(states, removal, enough):
    assert enough_left(cluster_with(*states), removal).holds is enough


@pytest.mark.parametrize(
    ("states", "leaving", "allowed"),
    [
        ((ACTIVE, ACTIVE, ACTIVE), HSMS[:1], True),
        ((ACTIVE, ACTIVE, DEGRADED), HSMS[:1], False),
        ((ACTIVE, DEGRADED), HSMS[1:2], True),
        ((ACTIVE, ACTIVE), HSMS[:2], True),
    ],
    ids=["two", "one", "it was one", "no HSM remains"],
)
def test_a_cluster_does_not_shrink_to_one_zone(states, leaving, allowed):
    assert zones_left(cluster_with(*states), removing(*leaving)).holds is allowed


@pytest.mark.parametrize(
    ("removal", "store", "allowed"),
    [
        (removing(HSMS[0]), STORE, False),
        (removing(HSMS[0]), replace(STORE, state="disconnected"), False),
        (removing(HSMS[0]), replace(STORE, cluster_id="cluster-other"), True),
        (removing(HSMS[1]), STORE, True),
        (removing(), STORE, False),
    ],
    ids=["linked", "disconnected", "another cluster", "no active one goes", "the whole cluster"],
)
def test_a_key_store_protects_the_active_hsms_of_its_own_cluster(removal, store, allowed):
    assert no_key_store(cluster_with(ACTIVE, DEGRADED), removal, lambda: Ok([store])).holds is allowed


@pytest.mark.parametrize(("state", "allowed"), [(ACTIVE, True), (DEGRADED, False)])
def test_the_state_of_an_hsm_decides_if_cloudwatch_cannot_be_read(state, allowed):
    assert healthy(cluster_with(ACTIVE, state), removing(), UNREADABLE).holds is allowed


def test_an_hsm_that_leaves_or_was_never_created_may_be_unhealthy():
    cluster = cluster_with(ACTIVE, DEGRADED)
    unhealthy = Ok(frozenset({HSMS[1]}))
    assert healthy(cluster, removing(HSMS[1]), unhealthy).holds
    never_created = replace(cluster.hsms[1], message=CREATION_FAILED)
    assert healthy(replace(cluster, hsms=(cluster.hsms[0], never_created)), removing(), unhealthy).holds


@pytest.mark.parametrize("state", [HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS])
def test_a_cluster_with_an_hsm_in_progress_is_not_settled(state):
    assert not settled(cluster_with(ACTIVE, state)).holds


def test_hsms_that_are_deleted_or_being_deleted_do_not_exist():
    cluster = cluster_with(HsmState.CREATE_IN_PROGRESS, HsmState.DELETE_IN_PROGRESS, HsmState.DELETED)
    assert existing_hsms(cluster) == cluster.hsms[:1]


def test_a_cluster_can_have_keys_in_every_state_after_its_activation():
    assert {state for state in ClusterState if not has_keys(replace(three_hsms(), state=state))} == {
        ClusterState.CREATE_IN_PROGRESS,
        ClusterState.UNINITIALIZED,
        ClusterState.INITIALIZE_IN_PROGRESS,
        ClusterState.INITIALIZED,
    }


@pytest.mark.parametrize(("count", "equal"), [(5, True), (4, False)])
def test_two_hsms_that_report_in_different_minutes_are_compared(count, equal):
    samples = {HSMS[0]: [Sample(NOW, 5)], HSMS[1]: [Sample(NOW - timedelta(minutes=1), count)]}
    assert equal_counts(HSMS[:2], Ok(samples), NOW).holds is equal


@pytest.mark.parametrize(("clusters", "documented", "allowed"), [(3, False, True), (4, False, False), (4, True, True)])
def test_only_the_accounts_own_quota_refuses_a_cluster(clusters, documented, allowed):
    assert quota_check(clusters, Quota(4, documented=documented)).holds is allowed


@pytest.mark.parametrize(("ipv6", "allowed"), [(True, True), (False, False)])
def test_a_dual_stack_cluster_needs_subnets_with_ipv6(ipv6, allowed):
    subnet = ClusterSubnet(subnet_id="subnet-a", vpc_id="vpc-1", zone=ZONES[0], free=9, ipv6=ipv6)
    assert all(check.holds for check in subnet_checks(["subnet-a"], [subnet], "DUALSTACK")) is allowed


def repeat(world, key, inputs):
    """Repeat a check as an operation does before a deletion."""
    reader = world.hsmctl().use(SafetyChecks).readers()[key]
    return reader(Precondition(key=key, what="", holds=True, inputs=inputs), {"cluster_id": CLUSTER})


def test_an_active_hsm_has_not_failed_because_cloudwatch_cannot_be_read():
    world = World()
    world.estate.sick_error = Denied("cloudwatch:GetMetricData", "not authorized")
    assert not world.hsmctl().use(SafetyChecks).has_failed(three_hsms(), three_hsms().hsms[0])


def test_a_check_that_is_not_about_keys_reads_no_counts():
    world = World()
    world.estate.keys_error = AssertionError("CloudWatch was asked")
    assert repeat(world, SafetyCheck.SIZE, REMOVING_A.inputs).holds


def test_the_wait_for_counts_ends_when_every_hsm_has_a_new_one():
    world = World()
    world.hsmctl().use(SafetyChecks).await_counts(three_hsms(), NOW)
    assert world.clock.monotonic() == 60


@pytest.mark.parametrize(
    ("hsms_before", "leaving", "says"),
    [
        pytest.param(3, {A}, "2 AZs (minimum 2)", id="two remain"),
        pytest.param(1, set(), "1 AZ", id="it had only one"),
        pytest.param(2, {A, B}, "0 AZs", id="it is parked"),
    ],
)
def test_the_minimum_of_zones_is_named_only_where_it_applies(hsms_before, leaving, says):
    cluster = replace(three_hsms(), hsms=three_hsms().hsms[:hsms_before])
    assert zones_left(cluster, Removal(hsm_ids=frozenset(leaving), keep={})).what == f"the cluster will span {says}"


def samples(*counts):
    """One count for each minute up to now."""
    return [Sample(NOW - timedelta(minutes=len(counts) - minute), count) for minute, count in enumerate(counts)]


def test_counts_that_differ_by_a_key_on_its_way_are_only_about_equal():
    counts = {A: samples(5, 6, 6, 6, 7), B: samples(5, 5, 6, 6, 6)}
    assert equal_counts((A, B), Ok(counts), NOW).why == "about 7 each"


def test_a_gap_that_opened_after_an_hsm_stopped_reporting_is_shown():
    counts = {A: samples(5, 5, 5, 5, 5), B: samples(5, 5, 5, 4, 4), C: samples(5, 5, 5, 5, 5)[:2]}
    assert equal_counts(HSMS, Ok(counts), NOW).why == f"{A} 5, {B} 4, {C} 5"


def test_equal_last_counts_of_a_busy_cluster_can_hide_a_gap():
    counts = {A: samples(*(500, 510) * 15, 505), B: samples(*(505,) * 31)}
    assert equal_counts((A, B), Ok(counts), NOW).is_partial


@pytest.mark.parametrize("new_ids", [(), (C,)], ids=["it is not ACTIVE yet", "it has no count yet"])
def test_a_new_hsm_has_not_caught_up_before_it_is_counted(new_ids):
    assert not caught_up(new_ids, (A, B), Ok({A: samples(5), B: samples(5)}), NOW).holds


def test_kms_is_not_asked_if_two_zones_keep_an_hsm():
    assert no_key_store(cluster_with(ACTIVE, ACTIVE, ACTIVE), removing(HSMS[0]), pytest.fail).holds
