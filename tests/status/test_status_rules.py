"""Each rule for a cluster's status: what is bad, what is ok, and that missing data is never ok."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from support.state.remembered import memory_of, verdict_only
from support.sync.counts import lasting
from support.world import CLUSTER, HSMS, NOW, three_hsms

from hsmctl.aws.cluster import Backup, BackupState, ClusterState, HsmState
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import Denied, ExitCode, Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.change.storage import Hold
from hsmctl.status.rules.facts import CertificateExpiry, ClientReach, Facts
from hsmctl.status.rules.problem import Problem, StatusSeverity, StatusTopic
from hsmctl.status.rules.status import ClusterStatus, cluster_status, exit_code, worst_first
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, USER_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import judge

DAY = timedelta(hours=26)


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


@pytest.mark.parametrize("name", [each.name for each in fields(Facts) if each.type.startswith(("Outcome", "Failed"))])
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
