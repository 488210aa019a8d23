"""Each rule for a cluster's status: what is bad, what is ok, and that missing data is never ok."""

import math
from annotationlib import Format, get_annotations
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from support.state.remembered import memory_of, verdict_only
from support.sync.counts import lasting
from support.sync.readings import key, reading
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState, HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Sample
from hsmctl.base.command import Command
from hsmctl.base.errors import Denied, ExitCode, TimedOut, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import duration
from hsmctl.change.storage import Hold
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.client_findings import has_reached_all, judge_probes, judge_reach
from hsmctl.status.rules.cluster_findings import judge_hsms, judge_state
from hsmctl.status.rules.comparison_problems import comparison_problems
from hsmctl.status.rules.fact_findings import judge_health, judge_key_stores
from hsmctl.status.rules.facts import CertificateExpiry, ClientReach, Facts
from hsmctl.status.rules.hsm_usage import key_usage, session_peaks
from hsmctl.status.rules.problem import Cause, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.region_problems import unread_region_problem
from hsmctl.status.rules.status import ClusterStatus, cluster_status, exit_code, worst_first
from hsmctl.status.rules.sync_findings import judge_coverage
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.hsm_limits import SESSIONS

DAY = timedelta(hours=26)
FACTS = Facts(cluster=three_hsms(), at=NOW)
NO_HSMS = replace(three_hsms(), hsms=())
ERROR = Unreachable("AWS", "no answer")
PROBLEM = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, brief="", says="")
KEY = SyncFinding(EvidenceKind.KEY, "kek", "", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause="missing")
CONNECTION = replace(KEY, kind=EvidenceKind.CONNECTION, severity=SyncSeverity.UNSEEN)


def samples(*values: float | None) -> Mapping[str, Sequence[Sample]]:
    """The last value of each HSM; None if it published none."""
    return {name: [] if value is None else [Sample(NOW, value)] for name, value in zip(HSMS, values, strict=False)}


def counted(keys: Sequence[int] = (5, 5, 5), free: Sequence[int] = (1_020,) * 3, **more: object) -> ClusterEvidence:
    """The counts in CloudWatch."""
    counts = {KEY_METRIC: dict(zip(HSMS, keys, strict=False)), USER_METRIC: dict(zip(HSMS, free, strict=False))}
    return ClusterEvidence(cluster_id=CLUSTER, active=HSMS, counts=counts, **more)  # type: ignore[arg-type]


def backup(hours: float) -> Backup:
    made = NOW - timedelta(hours=hours)
    return Backup(backup_id="backup-q2w3e4r5t6y", state=BackupState.READY, cluster_id=CLUSTER, created=made)


WELL = Facts(
    cluster=three_hsms(),
    at=NOW,
    unhealthy=Ok(samples(0, 0, 0)),
    sessions=Ok(samples(3, 2, 1)),
    coverage=Ok(judge(counted())),
    memory=memory_of(),
    stores=Ok(()),
    backups=Ok((backup(4),)),
    expiries=Ok((CertificateExpiry(what="cluster", expires=NOW + timedelta(days=900)),)),
    reach=Ok(ClientReach(verdicts={"app1": "reachable"})),
    hold=Ok(None),
    open_operations=Ok(()),
)


def judged(facts: Facts) -> ClusterStatus:
    return cluster_status(facts, DAY)


def only(facts: Facts) -> Problem:
    """The one problem."""
    (problem,) = judged(facts).problems
    return problem


def test_a_healthy_cluster_has_an_ok_finding_for_every_topic() -> None:
    found = judged(WELL)
    assert (found.problems, found.severity) == ((), StatusSeverity.OK)
    quiet = {StatusTopic.TYPE, StatusTopic.HOLD, StatusTopic.OPERATION}
    assert {each.topic for each in found.findings} == set(StatusTopic) - quiet
    assert exit_code([found], []) is ExitCode.OK


@pytest.mark.parametrize(
    "name",
    [
        name
        for name, kind in get_annotations(Facts, format=Format.STRING).items()
        if kind.startswith(("Outcome", "Failed"))
    ],
)
def test_a_fact_that_could_not_be_read_is_unknown_never_ok(name: str) -> None:
    denied: dict[str, Any] = {name: Failed(Denied("kms:X denied", "no policy", "have it allowed"))}
    found = judged(replace(WELL, **denied))
    (problem,) = found.problems
    assert (problem.severity, problem.grade, str(problem.remedy.fix)) == (
        StatusSeverity.UNKNOWN,
        None,
        "have it allowed",
    )
    assert "kms:X denied: no policy" in problem.says
    assert exit_code([found], []) is ExitCode.PARTIAL
    assert [str(error) for error in found.errors] == ["kms:X denied: no policy"]


OLD = replace(three_hsms(), hsm_type="hsm1.medium")
ALONE = replace(three_hsms(), hsms=three_hsms().hsms[:1])
SICK = replace(three_hsms().hsms[0], state=HsmState.DEGRADED, message="fan")
FULL = replace(three_hsms(), hsms=(three_hsms().hsms * 10)[:28])
CROWDED = replace(three_hsms(), hsms=tuple(replace(hsm, zone="eu-central-1a") for hsm in three_hsms().hsms))


@pytest.mark.parametrize(
    ("change", "topic", "severity", "says"),
    [
        (
            {"cluster": replace(three_hsms(), state=ClusterState.DEGRADED)},
            "state",
            "critical",
            "the cluster is degraded",
        ),
        ({"cluster": replace(three_hsms(), hsms=(SICK, *three_hsms().hsms[1:]))}, "hsm", "critical", "degraded: fan"),
        ({"cluster": CROWDED}, "zones", "warning", "all active HSMs are in eu-central-1a"),
        ({"unhealthy": Ok(samples(0, 1, 0))}, "hsm", "critical", "hsm-bbbbbbbbbbb is unhealthy"),
        ({"unhealthy": Ok(samples(0, None, 0))}, "hsm", "unknown", "no recent HsmUnhealthy metric"),
        ({"coverage": Ok(judge(counted((5, 4, 5))))}, "keys", "pending", "4 on hsm-bbbbbbbbbbb; 5 on the 2 others"),
        ({"coverage": Ok(judge(replace(counted(), **lasting(counted((5, 4, 5)).counts))))}, "keys", "critical", "4"),
        ({"coverage": Ok(judge(counted((5, 5))))}, "keys", "unknown", "no recent count of keys for hsm-ccccccccccc"),
        ({"coverage": Ok(judge(counted(free=(1_000, 999, 1_000))))}, "users", "pending", "free user slots: 999 on"),
        ({"coverage": Ok(judge(counted((14_000,) * 3)))}, "capacity", "warning", "14,000 of 16,666 keys (84 %)"),
        ({"coverage": Ok(judge(counted(free=(20,) * 3)))}, "capacity", "critical", "1,004 of 1,024 users (98 %)"),
        ({"cluster": FULL}, "capacity", "critical", "28 of 28 HSMs (100 %): no more can be added"),
        ({"sessions": Ok(samples(3, 2_000, None))}, "capacity", "critical", "sessions on hsm-bbbbbbbbbbb (97 %)"),
        (
            {"backups": Ok((backup(30),))},
            "backup",
            "critical",
            "the newest backup is 30 h old (maximum 26 h)",
        ),
        ({"backups": Ok(())}, "backup", "critical", "there is no READY backup"),
        (
            {"expiries": Ok((CertificateExpiry(what="cluster", expires=NOW),))},
            "certificate",
            "critical",
            "expired on 2026-11-23",
        ),
        (
            {"expiries": Ok((CertificateExpiry(what="hsm", expires=NOW + timedelta(days=9)),))},
            "certificate",
            "warning",
            "expires on 2026-12-02",
        ),
        (
            {"reach": Ok(ClientReach(verdicts={"app1": "blocked"}))},
            "reach",
            "critical",
            "the path from app1 is blocked",
        ),
        (
            {"reach": Ok(ClientReach(verdicts={"app1": "blocked"}, hsms=3, blocked={"app1": ["hsm-a", "hsm-b"]}))},
            "reach",
            "critical",
            "app1 cannot reach 2 of 3 HSMs",
        ),
        ({"reach": Ok(ClientReach(verdicts={"app1": "unknown"}))}, "reach", "unknown", "app1 is unknown"),
        ({"open_operations": Ok(("01KA",))}, "operation", "warning", "01KA was interrupted"),
        (
            {"hold": Ok(Hold(cluster_id=CLUSTER, reason="sole copy", set_at=NOW, set_by="ops"))},
            "hold",
            "warning",
            "sole",
        ),
        (
            {"memory": memory_of(verdict_only(verdict="not in sync", says="1 key differs"))},
            "keys",
            "critical",
            "1 key differs",
        ),
        (
            {"memory": memory_of(verdict_only(verdict="incomplete", says="incomplete"))},
            "keys",
            "unknown",
            "incomplete",
        ),
    ],
)
def test_every_problem_has_a_finding(change: dict[str, object], topic: str, severity: str, says: str) -> None:
    found = only(replace(WELL, **change))  # type: ignore[arg-type]
    assert (found.topic, found.severity) == (topic, severity)
    assert says in found.says


@pytest.mark.parametrize(("verdict", "topics"), [("blocked", ["reach"]), ("reachable", ["keys"])])
def test_a_client_whose_path_is_blocked_is_one_problem(verdict: str, topics: list[str]) -> None:
    coverage = Ok(judge(counted(host="app1", connected=2)))
    found = judged(replace(WELL, coverage=coverage, reach=Ok(ClientReach(verdicts={"app1": verdict}))))
    assert [each.topic for each in found.problems] == topics


@pytest.mark.parametrize(
    ("state", "severity"),
    [("connected", "ok"), ("disconnected", "warning"), ("failed", "critical"), ("odd", "unknown")],
)
def test_key_stores_have_the_state_that_kms_reports(state: str, severity: str) -> None:
    stores = (
        KeyStore(store_id="cks-1", name="orders", cluster_id=CLUSTER, state=state),
        KeyStore(store_id="cks-2", name="other", cluster_id="cluster-other", state="failed"),
    )
    found = judged(replace(WELL, stores=Ok(stores))).worst_finding(StatusTopic.KMS)
    assert found is not None
    assert (found.severity, found.about) == (severity, "orders")
    alone = judged(replace(WELL, cluster=ALONE, stores=Ok(stores))).worst_finding(StatusTopic.KMS)
    assert alone is not None
    assert alone.severity is StatusSeverity.CRITICAL


def test_hsm1_is_out_of_support_and_a_migration_has_a_deadline() -> None:
    before = datetime(2026, 3, 1, tzinfo=UTC)
    young = judged(Facts(cluster=OLD, at=before)).worst_finding(StatusTopic.TYPE)
    assert young is not None
    assert (young.severity, young.says) == (StatusSeverity.WARNING, "hsm1.medium is supported until 2026-03-31")
    ended = judged(Facts(cluster=OLD, at=NOW)).worst_finding(StatusTopic.TYPE)
    assert ended is not None
    assert ended.severity is StatusSeverity.CRITICAL
    moving = judged(
        Facts(cluster=replace(three_hsms(), rollback_until=NOW + timedelta(hours=5)), at=NOW)
    ).worst_finding(StatusTopic.TYPE)
    assert moving is not None
    assert moving.brief == "migrating, 5 h left"


def test_a_cluster_before_activation_is_not_blamed_for_missing_data() -> None:
    empty = replace(three_hsms(), state=ClusterState.UNINITIALIZED, hsms=())
    found = judged(Facts(cluster=empty, at=NOW, backups=Ok(()), expiries=Ok(()), stores=Ok(())))
    assert [each.severity for each in found.problems] == [StatusSeverity.PENDING]


def test_the_worst_comes_first_and_decides_the_exit_code() -> None:
    sick = judged(replace(WELL, unhealthy=Ok(samples(1, 0, 0)), stores=Failed(Unreachable("kms"))))
    assert [each.severity for each in sick.findings[:2]] == [StatusSeverity.CRITICAL, StatusSeverity.UNKNOWN]
    assert worst_first([judged(WELL), sick])[0] is sick
    assert exit_code([judged(WELL), sick], [Unreachable("x")]) is ExitCode.NO
    assert exit_code([judged(WELL)], [Unreachable("x")]) is ExitCode.PARTIAL
    assert exit_code([], [Unreachable("x"), Denied("y")]) is ExitCode.UNKNOWN
    assert exit_code([], [Denied("y")]) is ExitCode.DENIED
    assert exit_code([], []) is ExitCode.OK


def evidence(*key_counts, **more):
    counts = {KEY_METRIC: dict(zip(HSMS, key_counts, strict=False))}
    return replace(ClusterEvidence(cluster_id=CLUSTER, active=HSMS, at=NOW, counts=counts), **more)


def problems_of(finding, stored=(), **more):
    report = replace(judge(evidence(5, 5, 4, **more)), findings=(finding,))
    return list(judge_coverage(FACTS, stored, report))


@pytest.mark.parametrize(
    ("state", "cause", "next_step"),
    [
        ("initialized", "state", "hsmctl cluster activate"),
        ("degraded", "state", "ask AWS Support"),
        ("uninitialized", "state", "hsmctl cluster init"),
        ("resting", "state", "does not know the state"),
        ("active", "none", ""),
    ],
)
def test_each_state_of_a_cluster_has_its_next_step(state, cause, next_step):
    finding = judge_state(replace(three_hsms(), state=ClusterState(state)))
    assert finding.cause == cause
    assert next_step in str(finding.next_step)


def test_hsms_are_counted_and_an_unknown_state_is_not_waited_for():
    assert [finding.brief for finding in judge_hsms(three_hsms(), IntendedSize())] == ["active"]
    assert [finding.severity for finding in judge_hsms(NO_HSMS, IntendedSize())] == ["critical"]
    resting = replace(three_hsms().hsms[0], state=HsmState("resting"))
    problem, *_ = judge_hsms(replace(three_hsms(), hsms=(resting,)), IntendedSize())
    assert "does not know the state" in problem.remedy.suggestion.says


def test_no_hsm_and_no_value_are_neither_healthy_nor_unhealthy():
    assert list(judge_health(replace(FACTS, cluster=NO_HSMS), {})) == []
    assert not replace(FACTS, unhealthy=Ok({})).is_unhealthy(HSMS[0])
    assert ClusterStatus(cluster=NO_HSMS, findings=()).severity is StatusSeverity.UNKNOWN


def test_only_a_failed_key_store_is_repaired():
    store = KeyStore(store_id="cks-1", name="main", cluster_id=CLUSTER, state="connected")
    stores = [store, replace(store, state="failed", error="NEW_ERROR"), replace(store, state="resting")]
    connected, failed, resting = judge_key_stores(three_hsms(), stores)
    assert connected.cause is Cause.NONE
    assert (failed.says, str(failed.remedy.fix)) == (
        "key store main is failed, NEW_ERROR",
        "hsmctl kms store repair cks-1",
    )
    assert (resting.severity, bool(resting.remedy.fix)) == ("unknown", False)


def test_a_blocked_path_names_its_hsm_without_blaming_it():
    (problem,) = judge_reach(CLUSTER, ClientReach(verdicts={"app1": "blocked"}, hsms=3, blocked={"app1": HSMS[:1]}))
    assert problem.says.startswith(f"app1 cannot reach {HSMS[0]}")
    assert (problem.path.cut_off_hsms, problem.hsms) == (HSMS[:1], ())


def test_a_good_probe_is_no_problem_and_no_probe_reaches_nothing():
    hsm = three_hsms().hsms[0]
    answer = ProbeAnswer.OPEN_TLS_SERVER
    probe = PastProbe(
        client="app1",
        hsm_id=hsm.hsm_id,
        address=hsm.address,
        at=NOW,
        verdict=NetVerdict.REACHABLE,
        answer=answer,
        why="",
    )
    assert list(judge_probes(replace(FACTS, memory=memory_of(probe.to_observation())))) == []
    assert not has_reached_all(replace(FACTS, cluster=NO_HSMS), "app1")


@pytest.mark.parametrize(
    ("finding", "expected"),
    [
        (KEY, ("keys", "missing", "keys differ")),
        (replace(KEY, kind=EvidenceKind.QUORUM, cause=""), ("users", "differs", "users differ")),
        (CONNECTION, ("keys", "not-connected", "connection")),
        (replace(CONNECTION, listed_by="ops"), ("keys", "login-refused", "login refused")),
        (replace(CONNECTION, source=EvidenceLevel.CONTROL), ("keys", "not-seen", "connection")),
    ],
)
def test_topic_and_cause_of_a_finding(finding, expected):
    (problem,) = problems_of(finding)
    assert (problem.topic, problem.cause, problem.brief) == expected


def test_unread_backups_park_nothing_and_counts_are_no_list_of_users():
    status = cluster_status(replace(FACTS, cluster=NO_HSMS, operations=Ok([]), backups=Failed(ERROR)))
    assert "parked" not in [finding.cause for finding in status.findings]
    assert "users" in cluster_status(replace(FACTS, coverage=Ok(judge(evidence(5, 5, 5))))).not_asked


def test_words_and_signs_at_their_edges():
    assert (duration(timedelta(minutes=59)), duration(timedelta(minutes=60))) == ("59 min", "1 h")
    assert duration(timedelta(hours=47)) == "47 h"
    assert duration(timedelta(hours=48)) == "2 d"
    assert StatusSeverity.OK.graded_mark(None) is Mark.UNPROVEN
    assert unread_region_problem(ERROR, "prod/eu").says == "could not be read: AWS: no answer"
    assert replace(PROBLEM, remedy=Remedy(fix=Fix(says="fix"), suggestion=Fix(says="buy"))).next_step.says == "buy"


def test_a_difference_names_only_the_hsms_that_have_it():
    keys = [key(label) for label in "abc"]
    (one_key,) = comparison_problems(compare([reading("x", keys[0]), reading("y", keys[0]), reading("z")]))
    assert one_key.says.startswith("z lacks key ")
    report = compare([reading("x", *keys), reading("y"), reading("z")])
    (three_keys,) = comparison_problems(report)
    assert three_keys.says.startswith("y, z lack keys ")
    assert three_keys.says.endswith(" a, b, c")
    changing = replace(report.rows[0], cells=(Cell.PROVED, Cell.CHANGING, Cell.PROVED))
    (problem,) = comparison_problems(replace(report, rows=(changing,)))
    assert problem.remedy.suggestion.says.startswith("wait")


@pytest.mark.parametrize(
    ("error", "reason", "fix"),
    [
        (TimedOut("y", "timed out"), "timed out", "hsmctl net probe"),
        (Unreachable("gone", "", Command("doctor", cluster=None)), "gone", "hsmctl doctor"),
    ],
)
def test_an_unreadable_hsm_is_a_problem_unless_it_is_absent(error, reason, fix):
    failed = replace(reading("y"), outcome=Failed(error))
    (problem,) = comparison_problems(compare([reading("x"), failed]))
    assert (problem.says, problem.remedy.fix.command) == (f"y is unreadable: {reason}", fix)
    absent = replace(failed, replica=replace(failed.replica, absent="is being created"))
    assert comparison_problems(compare([reading("x"), absent])) == ()


def test_fewer_keys_and_a_peak_near_the_limit_need_attention_and_no_value_is_unknown():
    expected = ["ok", "warning", "unknown"]
    assert [usage.severity for usage in key_usage(three_hsms(), evidence(5, 4))] == expected
    nearly = math.ceil(0.8 * SESSIONS)
    series = [[Sample(at=NOW, value=nearly - 1)], [Sample(at=NOW, value=nearly), Sample(at=NOW, value=0)], []]
    assert [usage.severity for usage in session_peaks(three_hsms(), dict(zip(HSMS, series, strict=True)))] == expected
