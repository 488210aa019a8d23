"""Each condition of the rules that keep the last copy of a key or user from being deleted, alone."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from support.sample_cluster import CLUSTER, HSMS, NOW, three_hsms
from support.sync.decision import copies_at_risk, decide, minutely
from support.world import World

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.lasting_gaps import GapTrend
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser, UserDefect
from hsmctl.state.rules.note_values import MissedDeletions
from hsmctl.state.rules.observation import Observation, Scope, SeenKey, StoredFinding, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    KeyPast,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser
from hsmctl.sync.rules.removing.decision import RemovalCounts
from hsmctl.sync.rules.removing.last_copy import CopyAtRisk, LastCopyInputs, RemovalRisks, no_last_copy
from hsmctl.sync.rules.removing.last_counts import CountsOverTime
from hsmctl.sync.rules.removing.listed_copies import (
    BUSY_PAUSES,
    PAUSES,
    allowed_pauses,
    is_at_risk,
    owners_worth_listing,
    uneven_copies,
    user_remains,
    why_incomplete,
    without_outdated_holders,
)
from hsmctl.sync.rules.removing.surplus import _has_own_problem, _was_compared

A, B, C = HSMS
ANN = HsmUser(name="ann", role="crypto-user", locked="false", coverage="full")
BOB = replace(ANN, name="bob")
KEK = ReportedKey(reference="0x1", label="kek", coverage="full")
WHOLE_CLUSTER = ClusterEvidence(
    cluster_id=CLUSTER, active=HSMS, hsms=three_hsms().hsms, at=NOW, connected=3, users=(ANN,), as_user="ann", keys=()
)
ONE_HSM_DOWN = replace(WHOLE_CLUSTER, connected=2)
USERS = Subject(Topic.USERS)
MISSING_KEY = StoredFinding(
    subject=keys_of("ann"),
    problem_id="kek",
    says="kek is missing",
    cause=MISSING,
    key=SeenKey(label="kek", reference="0x1"),
    is_partial=True,
)
NEW_KEY = replace(MISSING_KEY, cause="being copied", is_new=True)
MISSING_USER = StoredFinding(subject=USERS, problem_id="bob", says="bob is missing", name="bob", is_partial=True)
OBSERVATION = Observation(at=NOW, scope=Scope(hsms=HSMS))


def problem(finding, **changes):
    return OpenProblem(finding=finding, found_in=OBSERVATION, **changes)


def is_uneven(finding, evidence=WHOLE_CLUSTER, **changes):
    return bool(uneven_copies([problem(finding, **changes)], evidence, 1))


def test_a_user_whose_role_differs_can_be_lost():
    assert is_uneven(replace(MISSING_USER, is_partial=False, cause=UserDefect.ROLE))


def test_a_user_that_is_only_locked_cannot_be_lost():
    assert not is_uneven(replace(MISSING_USER, is_partial=False))


def test_a_missing_user_can_be_lost():
    assert is_uneven(MISSING_USER)


def test_a_missing_user_that_all_answering_hsms_have_cannot_be_lost():
    assert not is_uneven(MISSING_USER, replace(ONE_HSM_DOWN, users=(ANN, BOB)))


def test_a_key_without_a_reference_is_not_cleared_by_another_with_its_label():
    assert is_uneven(replace(MISSING_KEY, key=SeenKey(label="kek")), replace(WHOLE_CLUSTER, keys=(KEK,)))


def test_a_missing_key_is_not_cleared_while_its_value_differs():
    assert is_uneven(MISSING_KEY, replace(WHOLE_CLUSTER, keys=(replace(KEK, differing=("check-value",)),)))


def test_a_key_that_no_hsm_lists_any_more_cannot_be_lost_again():
    assert not is_uneven(MISSING_KEY, vanished_in=OBSERVATION)


def holders_after_passed_check(finding, checked_subject):
    passed = Observation(at=NOW, scope=Scope(subjects=frozenset({checked_subject})), verdict="no difference seen")
    (current,) = without_outdated_holders([problem(replace(finding, holders=(A,)))], [passed])
    return current.finding.holders


def test_a_passed_check_that_listed_no_users_does_not_outdate_the_holders_of_a_user():
    assert holders_after_passed_check(MISSING_USER, keys_of("ann")) == (A,)


def test_a_passed_check_of_users_does_not_outdate_the_holders_of_a_key():
    assert holders_after_passed_check(MISSING_KEY, USERS) == (A,)


def test_a_reading_of_unknown_age_does_not_show_where_a_key_is():
    reading = replace(MISSING_KEY, hsms=(A,), holders=(B, C))
    assert is_at_risk(problem(MISSING_KEY, reading=reading), [A], [B, C], NOW)


def test_a_user_that_every_active_hsm_has_remains_if_a_degraded_hsm_can_be_the_one_without_it():
    evidence = replace(WHOLE_CLUSTER, active=(A, B), degraded=(C,))
    assert user_remains("bob", {A: [BOB], B: [BOB]}, [B], evidence)


@pytest.mark.parametrize(
    ("finding", "evidence", "is_out_of_reach"),
    [
        pytest.param(NEW_KEY, ONE_HSM_DOWN, True, id="a new key is gone"),
        pytest.param(MISSING_KEY, ONE_HSM_DOWN, False, id="the key was not new"),
        pytest.param(replace(NEW_KEY, key=None), ONE_HSM_DOWN, False, id="the key was listed without a reference"),
        pytest.param(NEW_KEY, WHOLE_CLUSTER, False, id="every HSM answers"),
        pytest.param(NEW_KEY, replace(ONE_HSM_DOWN, as_user="bob"), False, id="its user has listed nothing"),
        pytest.param(NEW_KEY, replace(ONE_HSM_DOWN, total=1), False, id="the listing is partial"),
        pytest.param(NEW_KEY, replace(ONE_HSM_DOWN, keys=(KEK,)), False, id="it is still listed"),
    ],
)
def test_only_a_new_key_that_the_answering_hsms_have_dropped_is_out_of_reach(finding, evidence, is_out_of_reach):
    (copy,) = copies_at_risk(A, evidence, searched=[problem(finding)])
    assert copy.is_out_of_reach is is_out_of_reach


def count_gap(metric, *hsm_ids):
    return SyncFinding(
        EvidenceKind.COUNT, metric, "", SyncSeverity.DRIFT, EvidenceLevel.CONTROL, cause=LASTING_GAP, hsms=hsm_ids
    )


@pytest.mark.parametrize(
    ("free_users", "evidence", "risks"),
    [
        pytest.param((9, 10, 10), ONE_HSM_DOWN, 1, id="all that remain have fewer users"),
        pytest.param((9, 10, 10), replace(WHOLE_CLUSTER, users=None), 1, id="no users were listed"),
        pytest.param((9, 10, 9), ONE_HSM_DOWN, 0, id="one that remains has as many"),
        pytest.param((9, 10, 10), WHOLE_CLUSTER, 0, id="a listing of all HSMs overrules counts"),
    ],
)
def test_counts_show_the_last_copy_of_an_unlisted_user(free_users, evidence, risks):
    counts = RemovalCounts(
        free_users={hsm_id: minutely(free, free) for hsm_id, free in zip(HSMS, free_users, strict=True)}
    )
    assert len(copies_at_risk(A, evidence, counts)) == risks


@pytest.mark.parametrize(
    ("gap", "has_missed_key"),
    [
        (count_gap(KEY_METRIC, A), True),
        (count_gap(KEY_METRIC, B), False),
        (count_gap(USER_METRIC, A), False),
        (replace(count_gap(KEY_METRIC, A), cause="being copied"), False),
    ],
)
def test_only_a_lasting_gap_of_its_keys_shows_that_an_hsm_has_missed_a_key(gap, has_missed_key):
    (hsm,) = decide(A, WHOLE_CLUSTER, findings=[gap]).hsms
    assert hsm.has_missed_key is has_missed_key


@pytest.mark.parametrize(
    "finding", [NEW_KEY, replace(MISSING_KEY, is_partial=False)], ids=["it was new", "only an attribute differed"]
)
def test_a_key_that_was_never_missing_does_not_accuse_the_hsm_that_is_down(finding):
    (hsm,) = decide(A, replace(ONE_HSM_DOWN, keys=(KEK,)), problems=[problem(finding)]).hsms
    assert not hsm.has_missed_key


@pytest.mark.parametrize(("minutes_after_drop", "extra_keys"), [(0, 0), (2.9, 0), (3.1, 1)])
def test_a_deletion_explains_a_drop_whose_period_began_up_to_three_minutes_before(minutes_after_drop, extra_keys):
    deletions = MissedDeletions(keys=(NOW + timedelta(minutes=minutes_after_drop),))
    counts = RemovalCounts(keys={A: minutely(8, 8), B: minutely(8, 7), C: minutely(8, 7)}, deletions=deletions)
    (hsm,) = decide(A, ONE_HSM_DOWN, counts, failed_ids=[A]).hsms
    assert hsm.extra_keys == extra_keys


AFTER_A_BATCH = [100] * 10 + [150, 151, 152, 153] * 5


@pytest.mark.parametrize(
    ("evidence", "facts", "risks"),
    [
        pytest.param(ONE_HSM_DOWN, {"failed_ids": [A]}, 1, id="it is silent, and still counted"),
        pytest.param(ONE_HSM_DOWN, {"failed_ids": [A], "now": NOW + timedelta(hours=1)}, 1, id="its counts have ended"),
        pytest.param(replace(WHOLE_CLUSTER, keys=None), {}, 1, id="its keys were not listed now"),
        pytest.param(WHOLE_CLUSTER, {}, 0, id="a listing of every key overrules counts"),
    ],
)
def test_a_lead_that_a_new_hsm_cannot_show_keeps_the_hsm(evidence, facts, risks):
    ahead = [count + 2 for count in AFTER_A_BATCH]
    keys = {A: minutely(*ahead), B: minutely(*AFTER_A_BATCH), C: minutely(*AFTER_A_BATCH[-2:])}
    assert len(copies_at_risk(A, evidence, RemovalCounts(keys=keys), **facts)) == risks


@pytest.mark.parametrize(
    ("older_counts", "replacements", "risks"),
    [
        pytest.param([7] * 20, {C}, 0, id="only its replacement is behind"),
        pytest.param([7] * 20, set(), 1, id="an older HSM is behind"),
        pytest.param([], {C}, 1, id="the older HSM has no counts"),
    ],
)
def test_a_lead_over_one_hsm_keeps_the_hsm_unless_that_is_its_replacement(older_counts, replacements, risks):
    keys = {A: minutely(*[7] * 20), B: minutely(*older_counts), C: minutely(*[6] * 20)}
    counts = RemovalCounts(keys=keys, replacement_ids=frozenset(replacements))
    assert len(copies_at_risk(A, ONE_HSM_DOWN, counts, failed_ids=[A])) == risks


def why_incomplete_without(user, reason, *, accepted=False):
    unlisted = UnlistedUser(user=user, reason=reason, why="no answer", accepted=accepted)
    return why_incomplete(judge(replace(WHOLE_CLUSTER, users=(ANN, BOB), unlisted=(unlisted,))))


def test_a_failed_listing_is_incomplete_even_if_a_sync_check_may_count_those_keys():
    assert why_incomplete_without("bob", UnlistedReason.FAILED, accepted=True) == "bob: no answer"


def test_a_listing_that_lacks_announced_keys_is_incomplete():
    assert why_incomplete_without("ann", UnlistedReason.PARTLY_LISTED) == "ann: no answer"


def test_a_user_without_a_stored_password_is_no_failure():
    assert why_incomplete_without("bob", UnlistedReason.NO_PASSWORD) == ""


def test_a_failed_login_of_a_user_that_the_cluster_lacks_hides_no_keys():
    assert why_incomplete_without("cy", UnlistedReason.FAILED, accepted=True) == ""


def test_a_user_whose_state_is_not_reported_hides_no_keys():
    assert why_incomplete(judge(replace(WHOLE_CLUSTER, users=(replace(ANN, coverage="unknown"),)))) == ""


def test_a_reported_key_that_turns_out_to_be_young_was_seen_all_the_same():
    age = KeyPast(made_at=NOW - timedelta(minutes=1), was_reported=True)
    report = judge(replace(WHOLE_CLUSTER, keys=(replace(KEK, coverage="inconsistent"),), ages={"0x1": age}))
    assert report.findings[0].severity is SyncSeverity.UNSEEN
    assert why_incomplete(report) == ""


@pytest.mark.parametrize(
    ("finding", "age", "smallest_gap", "pauses"),
    [
        pytest.param(NEW_KEY, KeyPast(made_at=NOW), 1, PAUSES, id="new"),
        pytest.param(NEW_KEY, KeyPast(made_at=NOW), 9, BUSY_PAUSES, id="new on a busy cluster"),
        pytest.param(MISSING_KEY, KeyPast(), 9, PAUSES, id="of unknown age on a busy cluster"),
        pytest.param(MISSING_KEY, KeyPast(made_at=NOW - timedelta(days=1)), 1, 0, id="old"),
        pytest.param(MISSING_KEY, KeyPast(was_everywhere=True), 1, 0, id="once on every HSM"),
        pytest.param(replace(MISSING_KEY, cause=HALF_DELETED), KeyPast(), 1, 0, id="half deleted"),
        pytest.param(MISSING_USER, KeyPast(), 1, 0, id="a user"),
    ],
)
def test_only_a_key_that_aws_may_still_be_copying_is_awaited(finding, age, smallest_gap, pauses):
    report = replace(judge(replace(WHOLE_CLUSTER, ages={"0x1": age})), key_trend=GapTrend(smallest=smallest_gap))
    assert allowed_pauses(finding, report) == pauses


@pytest.mark.parametrize(("obstacle", "owners"), [("no namespaces", ("bob", "cy")), ("", ("bob",))])
def test_every_owner_must_be_listed_only_if_the_hsms_cannot_be_read_one_by_one(obstacle, owners):
    evidence = replace(WHOLE_CLUSTER, users=(ANN, BOB, replace(ANN, name="cy")))
    at_risk = [problem(replace(MISSING_KEY, subject=keys_of("bob")))]
    assert owners_worth_listing(at_risk, evidence, obstacle) == owners


KEY_COPY = CopyAtRisk("kek", "kek is missing")
UNLISTED_COPY = CopyAtRisk(A, "it has missed a key", is_unlisted=True)


def refusal(*copies, **details):
    return no_last_copy(CLUSTER, RemovalRisks(copies=copies, **details), LastCopyInputs(leaving=(A,)))


@pytest.mark.parametrize("copy", [KEY_COPY, CopyAtRisk("", "fewer users", is_user=True)], ids=["key", "counted user"])
def test_only_a_user_with_a_name_is_to_be_repaired(copy):
    assert "user repair" not in refusal(copy).fix


def test_no_listing_is_advised_for_unlisted_keys_if_no_password_can_help():
    assert refusal(UNLISTED_COPY).fix.startswith("follow the steps")


def test_a_password_comes_after_the_steps_of_the_check_if_the_key_is_known():
    fix = refusal(KEY_COPY, owners_to_list=("bob",), password_command="store it").fix
    assert fix.startswith("follow the steps")


def test_no_listing_is_advised_for_a_known_key_if_no_password_can_help():
    assert "let hsmctl list" not in refusal(KEY_COPY, owners_to_list=("kmsuser",)).fix


@pytest.mark.parametrize(
    "copy", [UNLISTED_COPY, CopyAtRisk("bob", "bob is missing", is_user=True)], ids=["unlisted key", "user"]
)
def test_aws_support_is_advised_only_for_a_key_that_can_be_named(copy):
    assert "AWS Support" not in refusal(copy).fix


@pytest.mark.parametrize(
    ("own_minutes", "other_minutes", "state", "is_from_before"),
    [
        (10, 10, HsmState.DEGRADED, True),
        (2, 1, HsmState.ACTIVE, True),
        (2, 1, HsmState.DEGRADED, False),
        (1, 1, HsmState.ACTIVE, False),
    ],
)
def test_counts_date_a_failure_only_if_they_have_stopped(own_minutes, other_minutes, state, is_from_before):
    failed, *others = three_hsms().hsms
    cluster = replace(three_hsms(), hsms=(replace(failed, state=state), *others))
    ages = {HSMS[0]: own_minutes, HSMS[1]: other_minutes}
    counts = RemovalCounts(keys={hsm_id: [Sample(NOW - timedelta(minutes=age), 2)] for hsm_id, age in ages.items()})
    (leaving,) = decide(HSMS[0], None, counts, cluster=cluster).hsms
    assert ("from before the failure" in leaving.backup_sentence(World().plane.backup_list)) == is_from_before


@pytest.mark.parametrize(("counts", "has_settled"), [((2, 2, 3), False), ((2, *[3] * 7), True)])
def test_counts_have_not_settled_just_after_a_change(counts, has_settled):
    samples = {HSMS[0]: minutely(*counts), HSMS[1]: minutely(3, 3, 3)}
    assert CountsOverTime(HSMS[0], {HSMS[1]}, samples).has_settled == has_settled


@pytest.mark.parametrize("staying_ids", [set(), {HSMS[1]}])
def test_a_stored_surplus_ends_only_by_a_comparison_with_another_hsm(staying_ids):
    decision = SimpleNamespace(staying_ids=staying_ids)
    hsm = SimpleNamespace(hsm_id=HSMS[0], counts=RemovalCounts(), doubt="", decision=decision)
    assert _was_compared(hsm, SimpleNamespace(has_user=False)) == bool(staying_ids)


@pytest.mark.parametrize(("extra_users", "is_explained"), [(0, False), (1, True), (2, False)])
def test_the_problem_of_one_user_explains_a_surplus_of_exactly_one(extra_users, is_explained):
    finding = SimpleNamespace(is_partial=True, hsms=HSMS[1:], subject=SimpleNamespace(topic=Topic.USERS))
    decision = SimpleNamespace(unshown=[SimpleNamespace(finding=finding)], staying_ids={*HSMS[1:]})
    hsm = SimpleNamespace(decision=decision, extra_users=extra_users)
    assert _has_own_problem(CopyAtRisk("", "", is_user=True), hsm) == is_explained


def test_no_override_is_named_for_a_key_that_may_be_on_its_way():
    assert "--allow-last-copy" in refusal(KEY_COPY).fix
    assert "--allow-last-copy" not in refusal(KEY_COPY, copied_by=NOW).fix
