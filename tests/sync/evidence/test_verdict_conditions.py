"""Each condition of a cluster's verdict, and of what its report says was compared, alone."""

from dataclasses import replace

import pytest
from support.sample_cluster import NOW

from hsmctl.cluster.rules.lasting_gaps import GapTrend
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    ClusterEvidence,
    EvidenceKind,
    EvidenceLevel,
    KeyPast,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.listing.key_scope import UnlistedReason, UnlistedUser
from hsmctl.sync.rules.verdict import SyncVerdict


def key_counts(first, second):
    return {KEY_METRIC: {"hsm-1": first, "hsm-2": second}}


ANN = HsmUser(name="ann", role="crypto-user", locked="false", coverage="full")
KEK = ReportedKey(reference="0x1", label="kek", coverage="full")
SIGNER = ReportedKey(reference="0x2", label="signer", coverage="full")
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
