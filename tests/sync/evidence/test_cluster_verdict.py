"""Proves that every kind of difference is found in the evidence, and that reported evidence is never called in sync."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.sample_cluster import NOW, three_hsms
from support.sync.counts import lasting

from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Grade
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import describe_counts
from hsmctl.cluster.rules.lasting_gaps import GapTrend
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.rules.observation import Subject, Topic
from hsmctl.sync.rules.advice.next_steps import with_next_steps
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    KeyPast,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.observed import subjects_seen
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser
from hsmctl.sync.rules.verdict import SyncVerdict

USER = HsmUser(name="ops_cu", role="crypto-user", locked="false", coverage="full")
KEY = ReportedKey(reference="0x01", label="db-kek", coverage="full", owners={"ops_cu": "full"})
HEALTHY = ClusterEvidence(
    cluster_id="cluster-a",
    active=("hsm-1", "hsm-2"),
    counts={KEY_METRIC: {"hsm-1": 1, "hsm-2": 1}},
    host="app1",
    connected=2,
    users=(USER,),
    anchors=(),
    values={"user": 0},
    as_user="ops_cu",
    keys=(KEY,),
    total=1,
)
ANN = HsmUser(name="ann", role="crypto-user", locked="false", coverage="full")
KEK = ReportedKey(reference="0x1", label="kek", coverage="full")
SIGNER = ReportedKey(reference="0x2", label="signer", coverage="full")


def test_a_healthy_cluster_is_no_difference_seen_and_never_in_sync() -> None:
    report = judge(HEALTHY)
    assert (report.verdict, report.findings, report.full_scope) == (SyncVerdict.NO_DIFFERENCE_SEEN, (), True)


def test_a_quorum_that_differs_and_has_too_few_approvers_is_switched_off() -> None:
    [finding] = judge(replace(HEALTHY, values={"user": None, "quorum": 0})).findings
    [finding] = with_next_steps([finding], Situation(cluster=three_hsms(), now=NOW))
    assert "quorum set user 1" in finding.fix.command


@pytest.mark.parametrize(("label", "name"), [("db-kek", "db-kek"), ("", "0x01")])
def test_the_reason_of_a_hold_names_the_key_by_its_label(label: str, name: str) -> None:
    [finding] = judge(replace(HEALTHY, keys=(replace(KEY, label=label, coverage="inconsistent"),))).findings
    [finding] = with_next_steps([finding], Situation(cluster=three_hsms(), now=NOW, has_cli_host=False))
    assert finding.fix.command.endswith(f"--reason 'key {name} differs between HSMs'")


@pytest.mark.parametrize(
    ("changed", "verdict", "says"),
    [
        ({"users": (replace(USER, coverage="inconsistent"),)}, "not in sync", "missing on some HSM"),
        ({"users": (replace(USER, role="inconsistent"),)}, "not in sync", "other role on some HSM"),
        ({"users": (replace(USER, locked="inconsistent"),)}, "not in sync", "locked on some HSM"),
        ({"users": (replace(USER, mfa="inconsistent"),)}, "not in sync", "second factor differs"),
        ({"users": (replace(USER, quorum="inconsistent"),)}, "not in sync", "quorum registration differs"),
        ({"users": (replace(USER, coverage="unknown"),)}, "incomplete", "not told"),
        ({"keys": (replace(KEY, coverage="inconsistent"),)}, "not in sync", "is not on every HSM"),
        ({"keys": (replace(KEY, coverage="partial"),)}, "not in sync", "is not on every HSM"),
        ({"keys": (replace(KEY, shared={"app": "inconsistent"}),)}, "not in sync", "access of app"),
        (
            {"keys": (replace(KEY, differing=("modifiable",)),)},
            "attributes differ",
            "differs between HSMs in: modifiable",
        ),
        (
            {"keys": (replace(KEY, differing=("check-value", "sign")),)},
            "not in sync",
            "different key value on at least one HSM (check-value)",
        ),
        ({"keys": (replace(KEY, coverage="session"),)}, "no difference seen", ""),
        (
            {"anchors": (Anchor(reference="0x01", certificate="", coverage="inconsistent"),)},
            "not in sync",
            "coverage inconsistent",
        ),
        ({"connected": 1}, "incomplete", "connected to 1 of 2 ACTIVE HSMs; its report covers only those"),
        ({"failures": {EvidenceLevel.LOGIN: "locked"}, "keys": None}, "incomplete", "locked"),
        ({"values": {"user": 2}}, "not in sync", "0 of 0 admins can approve; 3 needed (one spare)"),
        ({"values": {"user": None}}, "not in sync", "the HSMs require different numbers of approvals"),
        ({"enforcement": "inconsistent"}, "not in sync", "mTLS enforcement is inconsistent"),
        ({"enforcement": "cluster"}, "no difference seen", ""),
        ({"moving": ("hsm-3",)}, "no difference seen", "being added or removed"),
    ],
)
def test_each_kind_of_drift(changed: dict[str, object], verdict: str, says: str) -> None:
    report = judge(replace(HEALTHY, **changed))  # type: ignore[arg-type]
    assert report.verdict == verdict
    assert any(says in finding.says for finding in report.findings) or not says


@pytest.mark.parametrize(
    ("counts", "says"),
    [
        ({"hsm-1": 32, "hsm-2": 5310, "hsm-3": 5310}, "32 on hsm-1; 5,310 on the 2 others"),
        ({"hsm-1": 9, "hsm-2": 8}, "8 on hsm-2; 9 on hsm-1"),
        ({"hsm-1": 1, "hsm-2": 2, "hsm-3": 2, "hsm-4": 1, "hsm-5": 2}, "1 on hsm-1, hsm-4; 2 on the 3 others"),
        ({"hsm-1": 3, "hsm-2": 2, "hsm-3": 1}, "1 on hsm-3; 2 on hsm-2; 3 on hsm-1"),
    ],
)
def test_a_count_names_the_odd_one_first(counts: Mapping[str, int], says: str) -> None:
    assert describe_counts(counts) == says


def test_counts_hint_at_once_and_accuse_only_when_they_last() -> None:
    counts = {KEY_METRIC: {"hsm-1": 1, "hsm-2": 2}}
    passing = judge(replace(HEALTHY, counts=counts))
    stayed = judge(replace(HEALTHY, **lasting(counts)))
    assert (passing.verdict, passing.findings[0].severity) == (
        SyncVerdict.NO_DIFFERENCE_SEEN,
        SyncSeverity.NOTE,
    )
    assert (stayed.verdict, stayed.findings[0].grade) == (SyncVerdict.NOT_IN_SYNC, Grade.INFERRED)


def test_equal_counts_are_not_quoted_for_a_gap() -> None:
    history = CountHistory(replace(HEALTHY, counts={KEY_METRIC: {"hsm-1": 10, "hsm-2": 10}}), KEY_METRIC)
    assert history.describe_gaps({"hsm-1": 1}, "is") == "hsm-1 is about 1 behind"


def test_an_hsm_that_lacks_users_is_not_called_behind_in_free_slots() -> None:
    history = CountHistory(replace(HEALTHY, counts={USER_METRIC: {"hsm-1": 10, "hsm-2": 10}}), USER_METRIC)
    assert history.describe_gaps({"hsm-1": 1}, "stays") == "hsm-1 has about 1 more"


def test_counts_that_show_no_further_loss_are_not_added() -> None:
    history = CountHistory(replace(HEALTHY, counts={KEY_METRIC: {"hsm-1": 9, "hsm-2": 10}}), KEY_METRIC)
    assert history.describe_gaps({"hsm-1": 2}, "is") == "hsm-1 is about 2 behind"


def test_counts_that_show_the_gap_are_quoted() -> None:
    history = CountHistory(replace(HEALTHY, counts={KEY_METRIC: {"hsm-1": 9, "hsm-2": 10}}), KEY_METRIC)
    assert history.describe_gaps({"hsm-1": 1}, "is") == "9 on hsm-1; 10 on hsm-2"


def headline_of_key_counts(counts: dict[str, list[int]]) -> str:
    """Judge the counts of each HSM, which are those of the last minutes."""
    series = {
        hsm_id: [Sample(NOW - timedelta(minutes=len(values) - minute), count) for minute, count in enumerate(values)]
        for hsm_id, values in counts.items()
    }
    evidence = ClusterEvidence(
        cluster_id="cluster-a",
        active=tuple(counts),
        at=NOW,
        counts={KEY_METRIC: {hsm_id: values[-1] for hsm_id, values in counts.items()}},
        series={KEY_METRIC: series},
    )
    return judge(evidence).findings[0].headline


@pytest.mark.parametrize("minutes", [10, 20, 40])
def test_a_small_gap_does_not_hide_a_large_new_one(minutes: int) -> None:
    counts = {"hsm-1": [500] * minutes, "hsm-2": [499] * minutes, "hsm-3": [500] * (minutes - 4) + [100] * 4}
    assert "100 on hsm-3; 499 on hsm-2; 500 on hsm-1" in headline_of_key_counts(counts)


def test_a_small_lasting_gap_does_not_hide_a_large_loss_on_the_same_hsm() -> None:
    counts = {"hsm-1": [500] * 40, "hsm-2": [499] * 39 + [100]}
    assert headline_of_key_counts(counts).endswith("about 1 behind (newest counts: 100 on hsm-2; 500 on hsm-1)")


def test_the_scope_says_what_was_not_seen() -> None:
    report = judge(replace(HEALTHY, counts={KEY_METRIC: {"hsm-1": 5310, "hsm-2": 5310}}))
    assert "the HSMs report 5,310 token keys; 5,309 were only counted" in report.scope
    assert not report.full_scope
    assert "keys not read" in judge(replace(HEALTHY, keys=None)).scope


def test_nothing_to_go_by_is_unknown() -> None:
    nothing = ClusterEvidence(cluster_id="cluster-a", active=("hsm-1",), failures={EvidenceLevel.HOST: "no answer"})
    assert judge(nothing).verdict is SyncVerdict.UNKNOWN


@given(
    st.lists(st.sampled_from(["full", "inconsistent", "session", "unknown", "new word"]), max_size=4),
    st.lists(st.sampled_from(["full", "inconsistent", "unknown"]), max_size=4),
    st.integers(0, 3),
)
def test_nothing_that_is_not_plainly_good_is_passed_over(keys: list[str], users: list[str], connected: int) -> None:
    report = judge(
        replace(
            HEALTHY,
            connected=connected,
            keys=tuple(replace(KEY, coverage=word) for word in keys),
            users=tuple(replace(USER, coverage=word) for word in users),
        )
    )
    good = set(keys) <= {"full", "session"} and set(users) <= {"full"} and connected >= 2
    assert (report.verdict is SyncVerdict.NO_DIFFERENCE_SEEN) == good


def key_counts(first, second):
    return {KEY_METRIC: {"hsm-1": first, "hsm-2": second}}


ONLY_COUNTED = ClusterEvidence(cluster_id="cluster-a", active=("hsm-1", "hsm-2"), at=NOW, counts=key_counts(2, 2))


ALL_LISTED = replace(ONLY_COUNTED, connected=2, users=(ANN,), as_user="ann", keys=(KEK, SIGNER))


SIGNER_MISSING = replace(ALL_LISTED, keys=(KEK, replace(SIGNER, coverage="inconsistent")))


BOB_UNLISTED = replace(
    ALL_LISTED,
    users=(ANN, replace(ANN, name="bob")),
    unlisted=(UnlistedUser(user="bob", reason=UnlistedReason.NO_PASSWORD, why=""),),
    counts=key_counts(5, 5),
)


def test_a_key_that_is_being_copied_is_a_problem_although_it_is_only_a_note():
    (problem,) = judge(replace(SIGNER_MISSING, ages={"0x2": KeyPast(made_at=NOW)})).problems
    assert problem.cause == COPYING


def test_counts_that_differ_for_a_moment_are_not_called_equal():
    assert judge(replace(ONLY_COUNTED, counts=key_counts(2, 1))).headline.startswith("No lasting differences")


def test_counts_that_can_miss_a_gap_are_not_called_equal():
    report = replace(judge(ONLY_COUNTED), key_trend=GapTrend(smallest=9))
    assert report.headline.startswith("No lasting differences")


def test_a_user_is_not_said_to_have_no_keys_while_aws_counts_more_than_were_listed():
    assert judge(BOB_UNLISTED).not_checked == "3 keys of bob were compared by count (certificates may count as keys)."


def compared(evidence, kind, vanished=()):
    return [row.item for row in judge(evidence, vanished).compared if row.kind is kind]


def test_a_missing_key_is_not_among_those_that_agree():
    assert compared(SIGNER_MISSING, EvidenceKind.KEY) == ["1 of 2 keys"]


def test_a_missing_key_does_not_count_against_the_users():
    assert compared(SIGNER_MISSING, EvidenceKind.USER) == ["1 user"]


def test_a_key_that_is_gone_does_not_count_against_those_that_are_listed():
    gone = SyncFinding(EvidenceKind.KEY, "old", "is gone", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause=GONE)
    assert compared(ALL_LISTED, EvidenceKind.KEY, [gone]) == ["2 keys"]


def test_a_higher_count_adds_no_keys_if_every_user_was_listed():
    assert compared(replace(ALL_LISTED, counts=key_counts(5, 5)), EvidenceKind.KEY) == ["2 keys"]


def test_the_keys_of_an_unlisted_user_are_in_the_total_and_have_a_row_of_their_own():
    assert compared(BOB_UNLISTED, EvidenceKind.KEY) == ["2 of 5 keys", "3 keys"]


def test_unlisted_keys_are_not_in_the_total_of_users():
    assert compared(BOB_UNLISTED, EvidenceKind.USER) == ["2 users"]


def test_a_higher_count_is_not_explained_by_its_age_while_a_user_is_unlisted():
    assert "3 were only counted" in judge(BOB_UNLISTED).scope


@pytest.mark.parametrize("count", [2, 1], ids=["equal", "outdated"])
def test_no_keys_were_only_counted_unless_the_count_is_higher_than_the_listing(count):
    assert "only counted" not in judge(replace(ALL_LISTED, counts=key_counts(count, count))).scope


def test_a_cluster_without_an_active_hsm_is_unknown():
    assert judge(ClusterEvidence(cluster_id="cluster-a", active=())).verdict is SyncVerdict.UNKNOWN


def judged(**changes):
    return judge(replace(HEALTHY, **changes))


@pytest.mark.parametrize(
    "gap",
    [
        {"connected": 1},
        {"connected": None},
        {"total": 2},
        {"counts": {}},
        {"counts": {KEY_METRIC: {"hsm-1": 1, "hsm-2": 2}}},
        {"keys": None},
    ],
    ids=["an HSM unconnected", "connections unknown", "listing cut short", "no counts", "more counted", "no keys"],
)
def test_the_scope_is_full_only_if_every_key_was_seen_on_every_hsm(gap):
    assert judged().full_scope
    assert not judged(**gap).full_scope


def test_an_outdated_count_does_not_show_that_an_unlisted_user_has_no_keys():
    unlisted = (UnlistedUser(user="audit_cu", reason=UnlistedReason.NO_PASSWORD, why="its password is not stored"),)
    outdated = {KEY_METRIC: {"hsm-1": 0, "hsm-2": 0}}
    assert judged(unlisted=unlisted).full_scope
    assert judged(counts=outdated).full_scope
    assert not judged(unlisted=unlisted, counts=outdated).full_scope


@pytest.mark.parametrize(
    "attribute",
    ["check-value", "modulus", "public-exponent", "ec-point", "curve", "key-type", "class", "key-length-bytes"],
)
def test_each_part_of_a_key_value_makes_it_a_different_key(attribute):
    report = judged(keys=(replace(KEY, differing=(attribute,)),))
    assert (report.verdict, report.findings[0].cause) == ("not in sync", "different")


@pytest.mark.parametrize(
    ("changes", "everything"),
    [
        ({"users": (USER, replace(USER, name="admin", role="admin"))}, True),
        ({"users": (USER, replace(USER, name="app_user", role="internal(APPLIANCE_USER)"))}, True),
        ({"users": (USER, replace(USER, name="admin", role="admin"), replace(USER, name="other"))}, False),
        ({"users": None}, False),
        ({"keys": None, "total": None}, False),
        ({"total": 2}, False),
    ],
)
def test_every_key_was_seen_only_if_every_crypto_user_listed_all_of_its_own(changes, everything):
    assert replace(HEALTHY, **changes).sees_every_key is everything


@pytest.mark.parametrize("answered", ["users", "keys"])
def test_a_check_with_a_failure_is_unknown_only_if_nothing_was_listed(answered):
    nothing = {"users": None, "keys": None, "failures": {EvidenceLevel.HOST: "no answer"}}
    assert judged(**nothing).verdict == "unknown"
    assert judged(**{**nothing, answered: getattr(HEALTHY, answered)}).verdict == "incomplete"


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [({}, "no difference seen"), ({"keys": None}, "incomplete"), ({"connected": None}, "incomplete")],
)
def test_an_hsm_without_a_count_is_a_gap_unless_its_keys_were_listed(changes, verdict):
    assert judged(counts={KEY_METRIC: {"hsm-1": 1}}, **changes).verdict == verdict


@pytest.mark.parametrize(("approvers", "severities"), [(1, ["drift"]), (2, ["note"]), (3, [])])
def test_approvers_are_counted_against_the_quorum_and_one_spare(approvers, severities):
    admins = [replace(USER, name=f"admin{number}", role="admin", quorum="enabled") for number in range(approvers)]
    report = judged(users=(USER, *admins), values={"user": 2})
    assert [finding.severity.name.lower() for finding in report.findings] == severities
    assert bool(report.problems) is (approvers < 2)


@pytest.mark.parametrize(("coverage", "kind"), [("full", EvidenceKind.KEY), ("inconsistent", EvidenceKind.USER)])
def test_uneven_access_to_a_key_is_the_problem_of_its_user_if_an_hsm_lacks_that_user(coverage, kind):
    users = (USER, replace(USER, name="app", coverage=coverage))
    report = judged(users=users, keys=(replace(KEY, shared={"app": "inconsistent"}),))
    assert [finding.kind for finding in report.problems] == [kind]


def test_the_owner_of_a_key_is_never_offered_for_unsharing():
    (finding,) = judged(keys=(replace(KEY, owners={"ops_cu": "inconsistent"}),)).problems
    assert not any("--unshare" in step.command for step in finding.steps)


@pytest.mark.parametrize(
    ("classes", "problems"),
    [
        (("private-key", "public-key"), 1),
        (("secret-key", "secret-key"), 2),
        (("private-key", "public-key", "public-key"), 3),
    ],
)
def test_only_the_two_halves_of_a_pair_are_one_problem(classes, problems):
    keys = tuple(
        replace(KEY, reference=f"0x0{number}", object_class=object_class, coverage="inconsistent")
        for number, object_class in enumerate(classes)
    )
    assert len(judged(keys=keys).problems) == problems


def test_the_hsm_with_fewer_keys_is_the_suspected_one():
    report = judged(**lasting({KEY_METRIC: {"hsm-1": 2, "hsm-2": 1}}))
    assert [counts.hsm_id for counts in report.hsms if counts.suspected] == ["hsm-2"]


@pytest.mark.parametrize(
    ("changes", "clears"),
    [({}, True), ({"connected": 1}, False), ({"users": (replace(USER, coverage="unknown"),)}, False)],
)
def test_a_check_clears_the_problems_of_users_only_if_it_saw_them_on_every_hsm(changes, clears):
    assert (Subject(Topic.USERS) in subjects_seen(judged(**changes))) is clears


def test_only_a_finding_about_the_subject_itself_keeps_its_problems():
    assert Subject(Topic.USERS) in subjects_seen(judged(moving=("hsm-3",), users=(replace(USER, locked="true"),)))


@pytest.mark.parametrize(
    ("changes", "hsms"),
    [
        ({}, ("hsm-2",)),
        ({"moving": ("hsm-3",)}, ()),
        ({"active": ("hsm-1", "hsm-2", "hsm-3"), "connected": 3}, ()),
        ({"counts": {USER_METRIC: {"hsm-1": 10, "hsm-2": 11, "hsm-3": 15}}}, ()),
    ],
    ids=["counted", "an HSM joins", "an HSM has no count", "more users differ"],
)
def test_the_hsm_that_lacks_a_user_is_named_only_if_the_counts_allow_no_other(changes, hsms):
    lacking = {"users": (replace(USER, coverage="inconsistent"),), "counts": {USER_METRIC: {"hsm-1": 10, "hsm-2": 11}}}
    findings = judged(**{**lacking, **changes}).findings
    assert [finding.hsms for finding in findings if finding.kind is EvidenceKind.USER] == [hsms]


def failures(user="ops_cu", opcode="CN_LOGIN", sequence=range(5)):
    return [AuditEntry(at=NOW, sequence=number, opcode=opcode, code=1, response="", user=user) for number in sequence]


@pytest.mark.parametrize(
    ("logs", "hsms"),
    [
        ({"hsm-1": failures()}, ("hsm-1",)),
        ({"hsm-1": failures(user="other")}, ()),
        ({"hsm-1": failures(opcode="CN_GENERATE_KEY")}, ()),
        ({"hsm-1": failures(sequence=(0, 1, 2, 3, 9))}, ()),
        ({"hsm-1": failures(), "hsm-2": failures()}, ()),
    ],
    ids=["five failures", "another user", "no logins", "a gap in the log", "on every HSM"],
)
def test_the_hsm_that_locked_a_user_is_named_by_five_failed_logins_in_a_row(logs, hsms):
    (finding,) = judged(users=(replace(USER, locked="inconsistent"),), logs=logs).problems
    assert finding.hsms == hsms
