"""Each condition under which a problem is stored, dated or cleared."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.counts import lasting
from support.world import NOW, three_hsms

from hsmctl.base.errors import Denied, PinRefused
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, Clue, ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.known_problems import (
    CHECK,
    GAP,
    addresses_seen,
    check_notes,
    dated,
    gaps_of,
    listed_at,
    listing_note,
    seen_in,
    to_store,
)

MINUTE = timedelta(minutes=1)
USER = HsmUser(name="ops", role="crypto-user", locked="false", coverage="full")
KEY = ReportedKey(reference="0x01", label="db-kek", coverage="full", owners={"ops": "full"})
HEALTHY = ClusterEvidence(
    cluster_id="cluster-a",
    active=("hsm-1", "hsm-2"),
    host="app1",
    connected=2,
    users=(USER,),
    anchors=(),
    as_user="ops",
    keys=(KEY,),
)
MISSING_KEY = replace(HEALTHY, keys=(replace(KEY, coverage="inconsistent"),))
LOCKED_USER = replace(HEALTHY, users=(replace(USER, locked="true"),))
UNEQUAL_COUNTS = replace(HEALTHY, **lasting({KEY_METRIC: {"hsm-1": 1, "hsm-2": 2}}))
SUBJECTS = {"users", "policies", "keys", "keys of ops", "login of ops"}


@pytest.mark.parametrize(
    ("evidence", "not_cleared"),
    [
        (HEALTHY, set()),
        (replace(HEALTHY, connected=1), SUBJECTS),
        (replace(HEALTHY, connected=None), SUBJECTS),
        (replace(HEALTHY, users=None), {"users"}),
        (replace(HEALTHY, anchors=None), {"policies"}),
        (replace(HEALTHY, keys=None), {"keys", "keys of ops", "login of ops"}),
        (replace(HEALTHY, as_user="other"), {"keys of ops", "login of ops"}),
        (replace(HEALTHY, keys=(replace(KEY, coverage="unknown"),)), {"keys of ops"}),
        (replace(HEALTHY, failures={EvidenceLevel.LOGIN: "cut off"}), {"keys"}),
    ],
)
def test_a_check_clears_only_the_subjects_that_it_saw_on_every_hsm(evidence, not_cleared):
    assert SUBJECTS - seen_in(judge(evidence)).keys() == not_cleared


@pytest.mark.parametrize(
    ("evidence", "subjects"),
    [
        (MISSING_KEY, ["keys of ops"]),
        (replace(MISSING_KEY, connected=1), ["keys of ops"]),
        (replace(HEALTHY, keys=(replace(KEY, differing=("wrap",)),)), ["keys of ops"]),
        (replace(HEALTHY, keys=(replace(KEY, coverage="unknown"),)), []),
        (LOCKED_USER, ["users"]),
        (replace(HEALTHY, values={"user": None}), ["policies"]),
        (replace(HEALTHY, enforcement="inconsistent"), ["keys"]),
        (replace(HEALTHY, failed_logins={"other": PinRefused("login")}), ["login of other"]),
        (replace(HEALTHY, failed_logins={"other": Denied("login")}), []),
        (UNEQUAL_COUNTS, []),
    ],
)
def test_what_is_wrong_is_stored_under_its_subject_unless_aws_reports_it(evidence, subjects):
    assert [problem.subject for problem in to_store(seen_in(judge(evidence)), (), NOW)] == subjects


@pytest.mark.parametrize(
    ("evidence", "subjects"),
    [(HEALTHY, []), (MISSING_KEY, [CHECK]), (UNEQUAL_COUNTS, [CHECK]), (replace(MISSING_KEY, connected=1), [GAP])],
)
def test_the_note_of_a_check_says_whether_its_stored_problems_are_all(evidence, subjects):
    assert [note.subject for note in check_notes(judge(evidence), NOW)] == subjects


@pytest.mark.parametrize(("count", "last"), [(100, "problem 99"), (102, "2 more problems with keys")])
def test_problems_beyond_a_hundred_are_counted(count, last):
    problems = list(to_store({"keys": [f"problem {number}" for number in range(count)]}, (), NOW))
    assert problems[-1].says == last
    assert len(problems) == min(count, 101)


def test_a_problem_is_as_old_as_its_first_check_or_its_evidence():
    report = judge(MISSING_KEY)
    stored = list(to_store(seen_in(report), (), NOW - 9 * MINUTE))
    assert dated(report, (), NOW).findings[0].since == NOW
    assert dated(report, stored, NOW).findings[0].since == NOW - 9 * MINUTE
    assert dated(report, [replace(stored[0], says="")], NOW).findings[0].since == NOW, "a note is no problem"
    older = replace(report, findings=(replace(report.findings[0], since=NOW - 30 * MINUTE),))
    assert dated(older, stored, NOW).findings[0].since == NOW - 30 * MINUTE
    assert dated(judge(replace(UNEQUAL_COUNTS, series={})), (), NOW).findings[0].since is None, "counts are not stored"


@pytest.mark.parametrize(
    ("evidence", "changes", "hsms"),
    [
        (LOCKED_USER, {}, ("hsm-2",)),
        (LOCKED_USER, {"troubles": ("role",)}, ()),
        (LOCKED_USER, {"clues": (Clue("listed", "", ""), Clue("counted", "", ""))}, ()),
        (MISSING_KEY, {"clues": ()}, ()),
    ],
    ids=["only listed", "another trouble", "newer evidence", "a key"],
)
def test_only_a_user_who_was_merely_listed_again_keeps_the_hsm_of_an_earlier_check(evidence, changes, hsms):
    report = judge(evidence)
    (finding,) = report.findings
    stored = list(to_store({"subject": [replace(finding, hsms=("hsm-2",))]}, (), NOW))
    assert dated(replace(report, findings=(replace(finding, **changes),)), stored, NOW).findings[0].hsms == hsms


@pytest.mark.parametrize(
    "changes",
    [
        {"keys": (replace(KEY, reference="0x02", coverage="inconsistent"),)},
        {"active": ("hsm-1", "hsm-3")},
        {"other_users": ("other",)},
    ],
)
def test_an_earlier_listing_counts_only_for_the_same_keys_hsms_and_users(changes):
    note = listing_note(MISSING_KEY, NOW)
    assert listed_at(MISSING_KEY, [note]) == (NOW,)
    assert listed_at(MISSING_KEY, [replace(note, subject=GAP)]) == ()
    assert listed_at(replace(MISSING_KEY, **changes), [note]) == ()


def test_frequent_checks_keep_one_listing_for_every_five_minutes_of_an_hour():
    evidence = MISSING_KEY
    for minutes in range(71):
        note = listing_note(evidence, NOW + minutes * MINUTE)
        evidence = replace(evidence, listed_at=listed_at(evidence, [note]))
    assert evidence.listed_at == tuple(NOW + minutes * MINUTE for minutes in range(10, 71, 5))


def test_a_stored_problem_is_no_gap():
    stored = list(to_store(seen_in(judge(MISSING_KEY)), (), NOW))
    assert stored
    assert gaps_of(NOW, stored) == []


@pytest.mark.parametrize(
    ("outdated", "connected", "has_problems"),
    [(True, 2, [True]), (True, 1, []), (True, None, []), (False, 1, [False])],
)
def test_outdated_addresses_are_stored_unless_the_host_misses_hsms(outdated, connected, has_problems):
    hsms = three_hsms().hsms
    configured = tuple(hsm.address for hsm in hsms)
    if outdated:
        configured = ("192.0.2.1", *configured[1:])
    evidence = replace(HEALTHY, hsms=hsms, configured=configured, connected=connected)
    assert [bool(problems) for problems in addresses_seen(evidence).values()] == has_problems
