"""Proves that every kind of difference is found in the evidence, and that reported evidence is never called in sync."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.sample_cluster import NOW, three_hsms
from support.sync.counts import lasting

from hsmctl.base.evidence import Grade
from hsmctl.cluster.rules.count_gaps import describe_counts
from hsmctl.host.rules.mtls import Anchor
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.sync.rules.advice.next_steps import with_next_steps
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence, EvidenceLevel, SyncSeverity
from hsmctl.sync.rules.evidence.cluster_verdict import judge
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
