"""Each condition of the verdict on a cluster's evidence, alone and at its limit."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from support.sync.counts import lasting
from support.world import NOW

from hsmctl.aws.metrics import Sample
from hsmctl.cluster.rules.audit_log import AuditEntry
from hsmctl.cluster.rules.count_gaps import select_recent
from hsmctl.cluster.rules.lasting_gaps import gap_trend
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.rules.observation import Subject, Topic
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    EvidenceLevel,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.observed import subjects_seen
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser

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


@pytest.mark.parametrize(("second", "lasts"), [((4, 4), True), ((4, 5), False), ((5, 4), False), ((5, 5), False)])
def test_the_first_counts_of_a_cluster_differ_only_if_they_never_met(second, lasts):
    minutes = (NOW - timedelta(minutes=1), NOW)
    counts = {"hsm-1": dict.fromkeys(minutes, 5), "hsm-2": dict(zip(minutes, second, strict=True))}
    assert bool(gap_trend(counts, NOW).lasting) is lasts


def test_hsms_without_counts_do_not_differ():
    assert not gap_trend({"hsm-1": {}, "hsm-2": {}}, NOW).lasting


def test_recent_counts_are_those_of_the_last_15_minutes():
    samples = [Sample(NOW - timedelta(minutes=age), 5) for age in (16, 15, 1)]
    assert select_recent({"hsm-1": samples}, NOW) == {"hsm-1": samples[1:]}
