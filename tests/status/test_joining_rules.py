"""How problems of several sources are joined and aged, and the edges of each rule."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.state.remembered import found, memory_of, said, verdict_only
from support.sync.counts import lasting
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.aws.cluster import DRILL_TAG, Backup, BackupState, ClusterState, HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.change.storage import Hold
from hsmctl.state.rules.observation import Method, Scope
from hsmctl.state.rules.roster import FIRST_METRICS, Roster
from hsmctl.status.rules.drill_leftovers import own_backups
from hsmctl.status.rules.facts import CertificateExpiry, Comparison, Facts
from hsmctl.status.rules.own_check import with_check
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity, StatusTopic, rank_problems
from hsmctl.status.rules.status import cluster_status, exit_code
from hsmctl.status.rules.sync_findings import judge_coverage, judge_last_check, judge_open_problems
from hsmctl.status.rules.unfinished import leftover_work, take_unreported, unread_work, work_beside_clusters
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

SECOND = timedelta(seconds=1)
FAILED = verdict_only("not in sync", "differs")
KEY = SyncFinding(
    EvidenceKind.KEY,
    "db-kek",
    "is missing",
    SyncSeverity.DRIFT,
    EvidenceLevel.LOGIN,
    cause="missing",
    references=("0x1",),
)
USER = SyncFinding(
    EvidenceKind.USER,
    "bob",
    "is locked and missing",
    SyncSeverity.DRIFT,
    EvidenceLevel.HOST,
    troubles=("locked", "missing on some HSM"),
)
LACKS = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, cause=Cause.MISSING, brief="", says="lacks")
COMPARED = Comparison(problems=(LACKS,), at=NOW, saw_every_key=True, stores_problems=False)
FACTS = Facts(cluster=three_hsms(), at=NOW)
PROBLEM = Problem(topic=StatusTopic.KEYS, severity=StatusSeverity.CRITICAL, brief="", says="")
MISSING_KEK = SyncFinding(EvidenceKind.KEY, "kek", "", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause="missing")


def report(keys=(5, 5, 5), free=(1_020,) * 3, **more):
    counts = {KEY_METRIC: dict(zip(HSMS, keys, strict=False)), USER_METRIC: dict(zip(HSMS, free, strict=False))}
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=HSMS, **lasting(counts))
    return judge(replace(evidence, **more))


def facts(*known, **more):
    return replace(Facts(cluster=three_hsms(), at=NOW, memory=memory_of(*known)), **more)


def problems(*known, **more):
    return cluster_status(facts(*known, **more)).problems


def subjects(*known, **more):
    return [each.about for each in problems(*known, **more)]


def test_identity_does_not_depend_on_words_and_the_worse_of_two_is_kept():
    milder = replace(LACKS, severity=StatusSeverity.WARNING, says="other words")
    assert rank_problems([milder, LACKS]) == (LACKS,)
    others = [{"cluster": three_hsms()}, {"location": "eu"}, {"topic": StatusTopic.USERS}, {"cause": Cause.DIFFERS}]
    others += [{"about": "kek"}, {"discriminator": 1}]
    assert len(rank_problems([LACKS, *(replace(LACKS, **other) for other in others)])) == 7


@pytest.mark.parametrize(("state", "severity"), [("pending_rollback", "pending"), ("resting", "unknown")])
def test_a_rare_state_skips_no_check_and_is_not_healthy(state, severity):
    cluster = replace(three_hsms(), state=ClusterState(state), hsms=three_hsms().hsms[:1])
    assert {each.topic: each.severity for each in problems(cluster=cluster)} == {"state": severity, "hsm": "warning"}


@pytest.mark.parametrize("state", [*sorted(set(HsmState) - {HsmState.ACTIVE}), HsmState("resting")])
def test_an_hsm_has_the_sign_of_its_state(state):
    first, *others = three_hsms().hsms
    status = cluster_status(facts(cluster=replace(three_hsms(), hsms=(replace(first, state=state), *others))))
    assert [each.mark for each in status.findings if each.topic is StatusTopic.HSM] == [state.mark]


def test_an_hsm_that_was_never_created_is_removed_and_not_replaced():
    first, *others = three_hsms().hsms
    hsms = (replace(first, state=HsmState.DEGRADED, message="HSM creation failed"), others[0])
    assert advice(cluster=replace(three_hsms(), hsms=hsms)) == {
        f"hsmctl hsm remove {first.hsm_id} --cluster {CLUSTER}",
    }


def advice(**more):
    return {problem.remedy.suggestion.command or problem.remedy.fix.command for problem in problems(**more)}


def test_a_failed_hsm_gets_a_replacement_first_and_only_one():
    first, second, third = three_hsms().hsms
    degraded = replace(first, state=HsmState.DEGRADED, message="fan")
    neighbour = replace(third, zone=first.zone)
    add = f"hsmctl hsm replace {first.hsm_id} --repair --cluster {CLUSTER}"
    for others in ((), (second,), (neighbour,), (second, third), (second, replace(third, zone=second.zone))):
        assert advice(cluster=replace(three_hsms(), hsms=(degraded, *others))) == {add}
    unhealthy = Ok({first.hsm_id: [Sample(NOW, 1)]})
    assert advice(cluster=replace(three_hsms(), hsms=(first,)), unhealthy=unhealthy) == {add}
    joining = replace(neighbour, state=HsmState.CREATE_IN_PROGRESS)
    assert advice(cluster=replace(three_hsms(), hsms=(degraded, second, joining))) == {f"hsmctl hsm wait {CLUSTER}"}
    replaced = replace(three_hsms(), hsms=(degraded, second, neighbour))
    (kept,) = problems(cluster=replaced)
    assert "is kept beside its replacement" in kept.says
    assert advice(cluster=replaced) == {""}


def test_zones_and_types_are_judged_only_where_they_matter():
    one_zone = tuple(replace(hsm, zone="a") for hsm in three_hsms().hsms)
    deleting = replace(three_hsms(), state=ClusterState.DELETE_IN_PROGRESS, hsms=one_zone)
    assert [each.topic for each in problems(cluster=deleting)] == ["state"]
    assert problems(cluster=replace(three_hsms(), rollback_until=NOW)) == ()
    migrating = replace(three_hsms(), hsm_type="hsm1.medium", rollback_until=NOW + SECOND)
    assert [each.cause for each in problems(cluster=migrating)] == [Cause.MIGRATION]


@pytest.mark.parametrize(
    ("sessions", "severity"), [(1_638, "ok"), (1_639, "warning"), (1_945, "warning"), (1_946, "critical")]
)
def test_the_edges_of_a_limit(sessions, severity):
    status = cluster_status(facts(sessions=Ok({HSMS[0]: [Sample(NOW, sessions)]})))
    assert [each.severity for each in status.findings if each.about == "sessions"] == [severity]


def test_more_hsms_than_aws_allows_are_no_problem():
    assert problems(cluster=replace(three_hsms(), hsms=three_hsms().hsms * 10)) == ()


def test_nothing_is_called_healthy_or_valid_beside_one_that_is_not():
    soon = NOW + timedelta(days=30)
    expiries = [CertificateExpiry(what="hsm", expires=soon), CertificateExpiry(what="cluster", expires=soon + SECOND)]
    status = cluster_status(facts(expiries=Ok(expiries), unhealthy=Ok({name: [Sample(NOW, 0)] for name in HSMS[:2]})))
    assert [each.about for each in status.findings if each.topic is StatusTopic.CERTIFICATE] == ["hsm"]
    assert "health" not in [each.about for each in status.findings]


@pytest.mark.parametrize(
    ("change", "called_equal"),
    [
        ({}, True),
        ({"keys": (5, 5)}, False),
        ({"keys": (5, 4, 5)}, False),
        ({"failures": {EvidenceLevel.HOST: "down"}}, False),
        ({"active": ()}, False),
    ],
)
def test_counts_are_equal_only_if_every_hsm_and_source_answered(change, called_equal):
    findings = cluster_status(facts(coverage=Ok(report(**change)))).findings
    assert any(each.about == KEY_METRIC and each.severity is StatusSeverity.OK for each in findings) == called_equal


@pytest.mark.parametrize(
    ("known", "counts", "listed"),
    [
        (found(KEY), {"keys": (5, 4, 5)}, ["db-kek"]),
        (found(KEY), {"keys": (5, 3, 5)}, [KEY_METRIC, "db-kek"]),
        (found(replace(KEY, references=("0x1", "0x2"))), {"keys": (5, 3, 5)}, ["db-kek"]),
        (found(replace(KEY, cause="different")), {"keys": (5, 4, 5)}, [KEY_METRIC, "db-kek"]),
        (found(KEY), {"keys": (5, 5)}, ["db-kek", KEY_METRIC]),
        (found(USER, "users"), {"free": (999, 1_000, 999)}, ["bob"]),
        (found(replace(USER, troubles=("locked",)), "users"), {"free": (999, 1_000, 999)}, [USER_METRIC, "bob"]),
    ],
)
def test_counts_are_a_symptom_only_as_far_as_known_problems_explain_them(known, counts, listed):
    assert subjects(known, coverage=Ok(report(**counts))) == listed


@pytest.mark.parametrize("look", [found(KEY), found(replace(KEY, cause="different")), found(USER, "users"), FAILED])
def test_a_stored_problem_is_unknown_after_a_day_and_asks_for_a_check(look):
    day = timedelta(hours=24)
    assert [problem.severity for problem in problems(look, at=NOW + day)] == ["critical"]
    for later in (day + SECOND, 300 * day):
        (problem,) = problems(look, at=NOW + later)
        assert problem.severity == "unknown"
        assert problem.remedy.fix.command == f"hsmctl sync check {CLUSTER}"


def test_of_two_stored_results_about_one_key_the_newer_counts():
    newer = found(replace(KEY, cause="different"), "keys", NOW + SECOND)
    assert [each.cause for each in problems(found(KEY), newer)] == [Cause.DIFFERS]


def test_stored_sentences_stay_apart_and_name_their_check():
    known = [said("users", "", "z"), said("client", "a", "x"), said("client", "a", "y")]
    check_client = f"hsmctl client check a --cluster {CLUSTER}"
    assert [str(problem.remedy.fix) for problem in problems(*known, clients=frozenset({"a"}))] == [
        check_client,
        check_client,
        f"hsmctl sync check {CLUSTER}",
    ]


def test_the_step_that_sets_a_hold_is_skipped_only_under_a_known_hold():
    hold = Hold(cluster_id=CLUSTER, reason="r", set_at=NOW, set_by="ops")
    for outcome, is_due in ((Ok(hold), False), (Ok(None), True), (Failed(Denied("x")), True)):
        set_hold, *_ = problems(found(KEY), hold=outcome, has_cli_host=False)[0].remedy.steps
        assert set_hold.due is is_due


def test_a_failed_check_counts_unless_its_own_problems_were_stored():
    assert subjects(replace(FAILED, findings=())) == []
    assert subjects(FAILED) == ["sync check"]


def test_a_gap_is_listed_unless_its_cause_is():
    sick = found(SyncFinding(EvidenceKind.HSM, HSMS[0], "x", SyncSeverity.UNSEEN, EvidenceLevel.CONTROL), "check")
    for value, listed in ((1, [HSMS[0]]), (0, ["sync check"])):
        health = Ok({name: [Sample(NOW, value if name == HSMS[0] else 0)] for name in HSMS})
        assert subjects(sick, unhealthy=health) == listed
    silent = report(keys=(5, 5))
    gap = found(silent.findings[0], "check")
    assert subjects(gap, coverage=Ok(silent)) == [KEY_METRIC]
    assert subjects(gap, coverage=Ok(report())) == ["sync check"]


@pytest.mark.parametrize(
    ("change", "listed"),
    [
        ({}, [""]),
        ({"at": None}, ["", KEY_METRIC, "sync check"]),
        ({"at": NOW - SECOND}, ["", "sync check"]),
        ({"saw_every_key": False}, ["", KEY_METRIC]),
        ({"problems": ()}, [KEY_METRIC]),
        ({"stores_problems": True}, [""]),
    ],
)
def test_a_comparison_replaces_only_what_it_saw_better(change, listed):
    comparison = replace(COMPARED, **change)
    assert subjects(FAILED, comparison=comparison, coverage=Ok(report((5, 4, 5)))) == listed


@pytest.mark.parametrize(("stores", "listed"), [(True, ["db-kek"]), (False, ["", "db-kek"])])
def test_a_comparison_that_stored_its_problems_is_not_listed_twice(stores, listed):
    comparison = replace(COMPARED, stores_problems=stores)
    assert subjects(replace(found(KEY), scope=Scope(method=Method.READING)), comparison=comparison) == listed


def test_a_comparison_gives_way_to_a_later_key_check():
    passed = verdict_only("in sync")
    reading = replace(passed, scope=Scope(method=Method.READING))
    assert subjects(reading, passed, comparison=COMPARED) == [""]
    assert subjects(reading, replace(passed, at=NOW + SECOND), comparison=COMPARED) == []


def test_an_own_check_brings_newer_counts_and_all_that_was_not_recorded():
    passed = verdict_only("in sync")
    before = facts(passed, coverage=Ok(report((5, 4, 5))))
    check = report(host="app1", connected=2, failures={EvidenceLevel.LOGIN: "refused"})
    check = replace(check, observation=passed)
    assert cluster_status(with_check(before, check, NOW)).problems == ()
    assert with_check(before, check, NOW - SECOND) == before
    assert with_check(before, replace(report(counts={}), observation=passed), NOW) == before
    for unrecorded in (memory_of(), Failed(Unreachable("history")), memory_of(replace(FAILED, position=NOW - SECOND))):
        assert with_check(replace(before, memory=unrecorded), check, NOW).coverage == Ok(check)


def after_own_check(check, joined_after=NOW - SECOND, *, is_recorded=True, **more):
    """The facts have the first counts of the third HSM, and the check ends after they were read."""
    passed = verdict_only("in sync")
    roster = Roster().after(replace(three_hsms(), hsms=three_hsms().hsms[:2]), joined_after)
    counted = facts(passed, coverage=Ok(report()), own_roster=roster, **more)
    return with_check(counted, replace(check, observation=passed if is_recorded else None), NOW)


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(("age", "severity"), [(FIRST_METRICS, "pending"), (FIRST_METRICS + SECOND, "unknown")])
def test_an_own_check_may_lack_the_counts_of_an_hsm_only_if_it_is_new(age, severity, is_recorded):
    merged = after_own_check(report((5, 5), (1_020, 1_020)), NOW - age, is_recorded=is_recorded)
    assert {problem.severity for problem in cluster_status(merged).problems} == {severity}


@pytest.mark.parametrize(("age", "read_at"), [(FIRST_METRICS, NOW + SECOND), (FIRST_METRICS + SECOND, NOW - SECOND)])
def test_an_hsm_is_no_longer_new_if_the_facts_or_the_own_check_are_too_late(age, read_at):
    merged = after_own_check(report((5, 5)), NOW - age, is_recorded=False, at=read_at)
    assert merged.new_hsms == frozenset()


def test_an_own_check_does_not_wait_for_a_new_hsm_that_has_counts():
    check = replace(report(), findings=(replace(KEY, hsms=HSMS[2:]),))
    assert after_own_check(check, is_recorded=False).new_hsms == frozenset()


@pytest.mark.parametrize(("minutes", "severity"), [(3, "pending"), (20, "critical")])
def test_an_own_check_gives_a_new_hsm_some_time_to_catch_up(minutes, severity):
    times = [NOW - timedelta(minutes=age) for age in reversed(range(minutes))]
    counts = dict(zip(HSMS, (5, 5, 4), strict=True))
    series = {hsm_id: [Sample(at, count) for at in times] for hsm_id, count in counts.items()}
    check = report(counts={KEY_METRIC: counts}, series={KEY_METRIC: series}, at=NOW, copies_take_time=True)
    merged = after_own_check(check, times[0])
    assert {problem.severity for problem in cluster_status(merged).problems} == {severity}


def test_an_own_check_keeps_the_hsms_that_were_known_to_be_new():
    assert after_own_check(report(), new_hsms=frozenset(HSMS[:1])).new_hsms == {HSMS[0]}


def test_unfinished_work_counts_for_the_exit_code_unless_nothing_was_read():
    left = leftover_work("cluster-t", "d", None, None).problem
    unread = unread_work("operations", Denied("x")).problem
    assert [exit_code([], [], [each]) for each in (left, unread)] == [ExitCode.NO, ExitCode.PARTIAL]
    assert exit_code([], [Unreachable("x")], [left]) is ExitCode.UNKNOWN


@pytest.mark.parametrize(
    ("change", "own", "count"),
    [
        ({}, "other", 1),
        ({}, "d", 0),
        ({"tags": {}}, "other", 0),
        ({"created": NOW - timedelta(hours=3)}, "other", 0),
        ({"created": None}, "other", 0),
        ({"source_backup_id": None}, "other", 0),
        ({"state": ClusterState.DELETED}, "other", 0),
    ],
)
def test_only_an_old_cluster_of_an_unknown_drill_is_left_behind(change, own, count):
    temporary = replace(three_hsms(), tags={DRILL_TAG: "d"}, source_backup_id="b", created=NOW - timedelta(hours=4))
    status = cluster_status(facts(cluster=replace(temporary, **change)))
    assert len(list(work_beside_clusters([status], [leftover_work("cluster-t", own, None, None)]))) == 1 + count


def test_work_is_listed_once_but_each_region_says_what_it_could_not_read():
    work = [leftover_work("cluster-t", "d", None, None), unread_work("operations", Denied("x"))]
    seen = set()
    assert [len(take_unreported(work, seen)) for _ in range(2)] == [2, 1]


def test_a_backup_of_a_drill_remains_until_it_is_known_to_be_deleted():
    backups = [Backup(backup_id=state, state=state, cluster_id="t") for state in (*BackupState, BackupState("resting"))]
    backups.append(Backup(backup_id="other", state=BackupState.READY, cluster_id="u"))
    assert [each.backup_id for each in own_backups(backups, "t", "ready")] == ["create_in_progress", "resting"]


def evidence(*key_counts, **more):
    counts = {KEY_METRIC: dict(zip(HSMS, key_counts, strict=False))}
    return replace(ClusterEvidence(cluster_id=CLUSTER, active=HSMS, at=NOW, counts=counts), **more)


def problems_of(finding, stored=(), **more):
    report = replace(judge(evidence(5, 5, 4, **more)), findings=(finding,))
    return list(judge_coverage(FACTS, stored, report))


def test_a_finding_about_an_hsm_is_left_to_its_state_and_health():
    assert problems_of(replace(MISSING_KEK, kind=EvidenceKind.HSM)) == []
    assert problems_of(replace(MISSING_KEK, name=HSMS[0]), moving=(HSMS[0],)) == []


def test_a_known_missing_key_explains_a_count_but_no_other_key():
    stored = [PROBLEM, replace(PROBLEM, sync_finding=MISSING_KEK)]
    assert problems_of(replace(MISSING_KEK, kind=EvidenceKind.COUNT, name=KEY_METRIC, hsms=HSMS[2:]), stored) == []
    assert len(problems_of(replace(MISSING_KEK, hsms=HSMS[2:]), stored)) == 1


def test_a_gap_that_only_shares_its_name_with_a_client_stays_a_problem():
    gap = replace(MISSING_KEK, name="app1", severity=SyncSeverity.UNSEEN)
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
