"""Each condition that decides the topic, the cause or the next step of a problem, and its metrics and alerts."""

import math
from dataclasses import replace
from datetime import timedelta

import pytest
from support.state.remembered import found, memory_of, said, verdict_only
from support.sync.readings import key, reading
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.aws.cluster import ClusterState, HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Sample
from hsmctl.base.command import Command
from hsmctl.base.errors import TimedOut, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import duration
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.host.rules.probe import ProbeAnswer
from hsmctl.net.rules.finding import NetVerdict
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.alerts import FINDING_ALERTS
from hsmctl.status.rules.client_findings import has_reached_all, judge_probes, judge_reach
from hsmctl.status.rules.cluster_findings import judge_hsms, judge_state
from hsmctl.status.rules.comparison_problems import comparison_problems
from hsmctl.status.rules.fact_findings import judge_health, judge_key_stores
from hsmctl.status.rules.facts import ClientReach, Comparison, Facts
from hsmctl.status.rules.hsm_usage import key_usage, session_peaks
from hsmctl.status.rules.metrics import (
    MetricFamily,
    MetricsCollection,
    RegionMetrics,
    add_file_label,
    families,
    finding_families,
)
from hsmctl.status.rules.problem import Cause, Measurement, PathFault, Problem, Remedy, StatusSeverity, StatusTopic
from hsmctl.status.rules.region_problems import unread_region_problem
from hsmctl.status.rules.rules_file import rules_file
from hsmctl.status.rules.status import ClusterStatus, cluster_status
from hsmctl.status.rules.sync_findings import judge_coverage, judge_last_check, judge_open_problems
from hsmctl.sync.rules.evidence.cluster_evidence import (
    KEY_METRIC,
    ClusterEvidence,
    EvidenceKind,
    EvidenceLevel,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.hsm_limits import SESSIONS

FACTS = Facts(cluster=three_hsms(), at=NOW)
NO_HSMS = replace(three_hsms(), hsms=())
ERROR = Unreachable("AWS", "no answer")
PROBLEM = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, brief="", says="")
KEY = SyncFinding(EvidenceKind.KEY, "kek", "", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause="missing")
CONNECTION = replace(KEY, kind=EvidenceKind.CONNECTION, severity=SyncSeverity.UNSEEN)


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


def test_a_finding_about_an_hsm_is_left_to_its_state_and_health():
    assert problems_of(replace(KEY, kind=EvidenceKind.HSM)) == []
    assert problems_of(replace(KEY, name=HSMS[0]), moving=(HSMS[0],)) == []


def test_a_known_missing_key_explains_a_count_but_no_other_key():
    stored = [PROBLEM, replace(PROBLEM, sync_finding=KEY)]
    assert problems_of(replace(KEY, kind=EvidenceKind.COUNT, name=KEY_METRIC, hsms=HSMS[2:]), stored) == []
    assert len(problems_of(replace(KEY, hsms=HSMS[2:]), stored)) == 1


def test_a_gap_that_only_shares_its_name_with_a_client_stays_a_problem():
    gap = replace(KEY, name="app1", severity=SyncSeverity.UNSEEN)
    facts = replace(FACTS, memory=memory_of(found(gap, "check")))
    (problem,) = judge_last_check(facts, {"app1"})
    assert problem.severity is StatusSeverity.UNKNOWN


def test_a_stored_sentence_keeps_its_identity_when_another_subject_gets_a_problem():
    stored = [said("client", "app1", "no CA"), said("client", "app2", "no CA")]
    (alone,) = judge_open_problems(replace(FACTS, memory=memory_of(stored[0])))
    assert alone.identity in [
        problem.identity for problem in judge_open_problems(replace(FACTS, memory=memory_of(*stored)))
    ]


def test_a_comparison_leaves_equal_counts_and_a_running_one_replaces_nothing():
    comparison = Comparison(problems=(PROBLEM,), at=NOW, saw_every_key=True, stores_problems=False)
    facts = replace(FACTS, coverage=Ok(judge(evidence(5, 5, 5))), comparison=comparison)
    assert KEY_METRIC in [finding.about for finding in cluster_status(facts).findings]
    running = replace(comparison, at=None, stores_problems=True)
    facts = replace(FACTS, memory=memory_of(verdict_only("in sync")), comparison=running)
    assert len(cluster_status(facts).problems) == 1


def test_unread_backups_park_nothing_and_counts_are_no_list_of_users():
    status = cluster_status(replace(FACTS, cluster=NO_HSMS, operations=Ok([]), backups=Failed(ERROR)))
    assert "parked" not in [finding.cause for finding in status.findings]
    assert "users" in cluster_status(replace(FACTS, coverage=Ok(judge(evidence(5, 5, 5))))).not_asked


def test_words_and_signs_at_their_edges():
    assert (duration(timedelta(minutes=59)), duration(timedelta(minutes=60))) == ("59 min", "1 h")
    assert duration(timedelta(hours=47)) == "47 h"
    assert duration(timedelta(hours=48)) == "2 d"
    assert StatusSeverity.OK.graded_mark(None) is Mark.REPORTED
    assert unread_region_problem(ERROR, "prod/eu").says == "could not be read: AWS: no answer"
    assert replace(PROBLEM, remedy=Remedy(fix=Fix(says="fix"), suggestion=Fix(says="buy"))).next_step.says == "buy"


def test_a_difference_names_only_the_hsms_that_have_it():
    keys = [key(label) for label in "abc"]
    (one_key,) = comparison_problems(compare([reading("x", keys[0]), reading("y", keys[0]), reading("z")]))
    assert one_key.says.startswith("z lacks key ")
    report = compare([reading("x", *keys), reading("y"), reading("z")])
    (three_keys,) = comparison_problems(report)
    assert three_keys.says.startswith("y, z lack keys ")
    assert three_keys.says.endswith(" and 1 more")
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


def test_a_finding_has_only_the_series_and_labels_of_its_topic():
    findings = (
        replace(PROBLEM, topic=StatusTopic.CAPACITY, about="keys", measurement=Measurement(value=0.9, timestamp=NOW)),
        replace(PROBLEM, topic=StatusTopic.REACH, path=PathFault(code="NO_ROUTE"), grade=None),
        PROBLEM,
    )
    region = RegionMetrics(labels={}, statuses=[ClusterStatus(cluster=three_hsms(), findings=findings)])
    labels = {
        family.name: [series[0] for series in family.samples]
        for family in families(MetricsCollection(places=(region,)), NOW)
    }
    assert [series["grade"] for series in labels["hsmctl_finding_level"]] == ["reported", "", "reported"]
    assert [series["cause"] for series in labels["hsmctl_finding_cause"]] == ["NO_ROUTE"]
    assert [series["limit"] for series in labels["hsmctl_limit_used_ratio"]] == ["keys"]
    assert labels.keys().isdisjoint({"hsmctl_token_keys", "hsmctl_newest_backup_time_seconds"})
    assert finding_families([]) == ()


def test_a_region_is_shared_with_a_file_that_has_its_own_label():
    metric = MetricFamily("hsmctl_place_read", "", (({"region": "eu"}, 1),))
    (labelled,) = add_file_label([metric], "a.prom", [{"region": "eu", "file": "b.prom"}])
    assert labelled.samples == (({"region": "eu", "file": "a.prom"}, 1),)


def test_an_alert_needs_its_topic_and_its_severity():
    warning = replace(PROBLEM, topic=StatusTopic.HSM, severity=StatusSeverity.WARNING)
    (alert,) = [alert for alert in FINDING_ALERTS if alert.matches(warning)]
    assert '{topic=~"hsm|zones",severity="warning"}' in alert.expression(StatusSeverity.WARNING)
    assert "severity: critical" in rules_file()
