"""Each condition of the rules that say which HSM lacks a key and which HSMs hold it, alone."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sample_cluster import NOW

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import latest_hsm_counts
from hsmctl.cluster.rules.lasting_gaps import GapTrend, LastingGap
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, Certainty, ClusterEvidence, KeyPast
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.key_location import KeyLocator

ANN = HsmUser(name="ann", role="crypto-user", locked="false", coverage="full")
WITH_UNLISTED_USER = (ANN, replace(ANN, name="bob"))


def ago(minutes):
    return NOW - timedelta(minutes=minutes)


def evidence(*counts, missing=1, gap_minutes=30, is_busy=False, **changes):
    """HSMs a, b and c, as many as there are counts. The counts were equal until `gap_minutes` ago."""
    series = {}
    for hsm_id, count in zip("abc", counts, strict=False):
        series[hsm_id] = []
        for age in range(60, 0, -1):
            steady_count = count if age <= gap_minutes else max(counts)
            temporary_keys = age % 2 if is_busy else 0
            series[hsm_id].append(Sample(ago(age), steady_count + temporary_keys))
    whole = ClusterEvidence(
        cluster_id="cluster-a",
        active=tuple(series),
        at=NOW,
        counts={KEY_METRIC: latest_hsm_counts(series)},
        series={KEY_METRIC: series},
        connected=len(counts),
        users=(ANN,),
        as_user="ann",
        keys=tuple(ReportedKey(reference=hex(number + 1), coverage="inconsistent") for number in range(missing)),
        listed_at=(ago(16),),
    )
    return replace(whole, **changes)


def locator(seen, smallest_gap=1):
    history = CountHistory(seen, KEY_METRIC)
    history.trend = GapTrend(lasting=history.trend.lasting, smallest=smallest_gap)
    return KeyLocator(seen, history)


def locate(seen, smallest_gap=1):
    """Locate the first key."""
    return locator(seen, smallest_gap).locate(seen.keys[0])


def logged(opcode, minutes_ago, *, code=0, handles=(1,)):
    return [AuditEntry(at=ago(minutes_ago), sequence=0, opcode=opcode, code=code, response="", handles=handles)]


GENERATED = logged("CN_GENERATE_KEY", 300)
COPIED = logged("CN_INSERT_MASKED_OBJECT_USER", 300)
COPY_FAILED = logged("CN_INSERT_MASKED_OBJECT_USER", 300, code=1)
NOT_ON_C = {"a": GENERATED, "b": COPIED, "c": []}


@pytest.mark.parametrize(
    ("users", "age", "explains"),
    [
        pytest.param((ANN,), KeyPast(made_at=ago(1)), True, id="a newer key, and all keys were listed"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(made_at=ago(1)), False, id="a newer key"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(made_at=ago(40)), True, id="an older key"),
        pytest.param(WITH_UNLISTED_USER, KeyPast(), True, id="a key of unknown age"),
    ],
)
def test_a_key_explains_an_older_gap_only_if_no_unlisted_key_can(users, age, explains):
    gap = LastingGap(size=1, since=ago(30), steady_since=ago(30))
    assert locator(evidence(9, 8, 9, users=users, ages={"0x1": age})).explains(gap) is explains


def test_the_gap_of_a_busy_cluster_is_that_of_its_old_key_and_not_of_a_new_one():
    seen = evidence(9, 8, 9, missing=2, gap_minutes=3, is_busy=True, ages={"0x1": KeyPast(made_at=ago(4))})
    new_key, old_key = seen.keys
    assert locator(seen).locate(old_key).hsms == ("b",)
    assert locator(seen).locate(new_key).hsms == ()


def test_counts_of_every_key_overrule_the_logs():
    assert locate(evidence(9, 8, 9, logs=NOT_ON_C)).hsms == ("b",)


def test_the_only_hsm_is_not_accused_by_an_empty_log():
    assert locate(evidence(9, logs={"a": []})).hsms == ()


@pytest.mark.parametrize(
    ("log_of_b", "age", "hsms"),
    [
        pytest.param([], KeyPast(), (), id="AWS may have copied it without an entry"),
        pytest.param(COPY_FAILED, KeyPast(), ("b",), id="its copy failed"),
        pytest.param([], KeyPast(made_at=ago(2)), ("b",), id="the key is too young for that"),
    ],
)
def test_the_second_of_two_hsms_is_named_only_with_a_sign_that_it_got_no_copy(log_of_b, age, hsms):
    assert locate(evidence(9, 9, logs={"a": GENERATED, "b": log_of_b}, ages={"0x1": age})).hsms == hsms


def test_a_log_that_may_lack_entries_accuses_no_hsm():
    assert locate(evidence(9, 9, 9, logs=NOT_ON_C, doubtful_logs=frozenset("c"))).hsms == ()


@pytest.mark.parametrize(
    ("log_of_a", "joined_minutes_ago", "hsms"),
    [
        pytest.param(GENERATED, 100, (), id="it joined later"),
        pytest.param(GENERATED, 400, ("c",), id="it was there"),
        pytest.param(COPIED, 100, ("c",), id="the creation is not logged"),
    ],
)
def test_an_hsm_that_got_the_key_from_a_backup_needs_no_entry(log_of_a, joined_minutes_ago, hsms):
    logs = {"a": log_of_a, "b": COPIED, "c": logged("CN_LOGIN", joined_minutes_ago, handles=())}
    assert locate(evidence(9, 9, 9, logs=logs)).hsms == hsms


@pytest.mark.parametrize(
    ("seen", "holders"),
    [
        pytest.param(evidence(9, 8, 9), ("a", "c"), id="one HSM is behind by every missing key"),
        pytest.param(evidence(9, 8, 9, at=ago(-5)), (), id="the counts are six minutes old"),
        pytest.param(evidence(9, 8, 9, connected=2), (), id="an HSM is not connected"),
        pytest.param(evidence(9, 8, 9, users=WITH_UNLISTED_USER), (), id="a user is not listed"),
        pytest.param(evidence(2, 1, 1, missing=2), ("a",), id="one HSM counts every listed key"),
        pytest.param(evidence(9, 8, 8, missing=2), (), id="the fullest HSM counts other keys too"),
        pytest.param(evidence(3, 2, 3, missing=3), (), id="the gaps show only one of three keys"),
    ],
)
def test_an_hsm_is_a_holder_only_if_the_counts_show_that_it_has_every_missing_key(seen, holders):
    assert locate(seen).holders == holders


def test_counts_that_can_miss_a_gap_show_no_holder():
    assert locate(evidence(9, 8, 9), smallest_gap=2).holders == ()


def test_counts_that_can_miss_a_gap_make_no_hsm_certain():
    assert locate(evidence(9, 8, 9), smallest_gap=2).certainty is Certainty.PROBABLE


@pytest.mark.parametrize(
    ("counts", "age_of_second_key", "certainty"),
    [
        pytest.param((9, 7, 7), KeyPast(made_at=ago(1)), Certainty.PROBABLE, id="a new key and two gaps"),
        pytest.param((9, 7, 9), KeyPast(made_at=ago(1)), Certainty.CERTAIN, id="a new key and one gap"),
        pytest.param((9, 7, 7), KeyPast(), Certainty.CERTAIN, id="no new key"),
    ],
)
def test_no_hsm_is_certain_while_one_of_several_gaps_can_be_that_of_a_new_key(counts, age_of_second_key, certainty):
    assert locate(evidence(*counts, missing=2, ages={"0x2": age_of_second_key})).certainty is certainty


@pytest.mark.parametrize(
    ("logs", "doubtful", "titles"),
    [
        pytest.param({"a": GENERATED}, "", ["Audit log entries for the key"], id="a creation"),
        pytest.param({"a": COPY_FAILED}, "", ["Audit log entries for the key"], id="only a failed copy"),
        pytest.param({"a": []}, "a", ["The audit logs were not read"], id="a log may lack entries"),
        pytest.param({}, "", ["The audit logs were not read"], id="no log was read"),
        pytest.param({"a": []}, "", [], id="whole logs without the key"),
    ],
)
def test_the_evidence_says_what_the_logs_show_or_why_they_cannot(logs, doubtful, titles):
    location = locate(evidence(9, 9, 9, logs=logs, doubtful_logs=frozenset(doubtful)))
    assert [clue.title for clue in location.clues if clue.source == "audit log"] == titles
