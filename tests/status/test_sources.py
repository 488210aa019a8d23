"""No failed read makes a problem look cured: whatever it takes off the list lies in a blind spot."""

import sys
from dataclasses import fields, replace
from datetime import timedelta
from functools import cache
from typing import get_origin

import pytest
from support.healthy.shaped_world import ShapedWorld
from support.healthy.shapes import Shape
from support.state.remembered import memory_of, said, verdict_only
from support.status.alert_situations import CLOUDWATCH_FAILS, SITUATIONS, THROTTLED, world_with
from support.world import CLUSTER, HSMS, NOW
from support.world_faults import FAULTS

from hsmctl.aws.cluster import ClusterState
from hsmctl.aws.key_store import KeyStore
from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Failed, Ok, Outcome
from hsmctl.base.findings import FindingLevel
from hsmctl.cluster.rules.intended_size import IntendedSize
from hsmctl.cluster.rules.past_drills import PastDrill
from hsmctl.host.rules.client_check import ClientAspect, ClientFinding
from hsmctl.host.rules.probe import ProbeAnswer, ProbePair, ProbeResult, ProbeTarget
from hsmctl.host.rules.serving import SkippedHost
from hsmctl.net.rules.past_probe import probes_to_store
from hsmctl.state.rules.kms_expiries import expiries_observation
from hsmctl.state.rules.lost_keys import ExpectedBy
from hsmctl.state.rules.note_values import MaterialExpiry
from hsmctl.state.rules.notes import ROSTER
from hsmctl.state.rules.observation import Observation, Scope
from hsmctl.state.rules.roster import Roster
from hsmctl.status.batch_reader import BatchReader
from hsmctl.status.rules import status as status_rules
from hsmctl.status.rules.alerts import FINDING_ALERTS
from hsmctl.status.rules.facts import CertificateExpiry, Facts
from hsmctl.status.rules.metrics import MetricsCollection, RegionMetrics, families
from hsmctl.status.rules.problem import Problem, StatusSeverity
from hsmctl.status.rules.status import cluster_status
from hsmctl.status.status import StatusChecks, StatusOptions
from hsmctl.sync.rules.advice.situation import EarlierActions, Purchase

pytestmark = pytest.mark.extended


def status_of(*changes):
    world = world_with(*changes)
    (status,) = world.hsmctl(world.context).use(StatusChecks).read_statuses(StatusOptions())
    return status


def healthy_facts(**changes):
    return replace(status_of().facts, **changes)


def with_cluster(facts, **changes):
    return replace(facts, cluster=replace(facts.cluster, **changes))


def stored_loss(expected_by, source):
    finding = expected_by.finding(source, "orders", "1", "Key orders is on no HSM")
    store = KeyStore(store_id=source, name="vault", cluster_id=CLUSTER, state="connected")
    return healthy_facts(memory=memory_of(Observation(at=NOW, scope=Scope(), findings=(finding,))), stores=Ok([store]))


def left_over_hsm():
    """A repair has bought the third HSM, and only a colleague's check knows that the second is AWS's successor."""
    facts = healthy_facts(own_roster=Roster())
    first, second, third = facts.cluster.hsms
    before = NOW - timedelta(days=3)
    roster = Roster().after(replace(facts.cluster, hsms=(first, replace(second, hsm_id="hsm-old"))), before)
    purchase = Purchase(
        hsm_id=third.hsm_id,
        began=before,
        ended=before,
        replaces="hsm-old",
        original=(first.hsm_id, "hsm-old"),
        zone=third.zone,
    )
    return replace(
        facts, memory=memory_of(ROSTER.observation(roster, before)), actions=EarlierActions(purchases=(purchase,))
    )


def recovered_hsm():
    """A repair has bought the third HSM for the second."""
    facts = healthy_facts()
    first, second, _ = facts.cluster.hsms
    (purchase,) = left_over_hsm().actions.purchases
    purchase = replace(purchase, replaces=second.hsm_id, original=(first.hsm_id, second.hsm_id))
    return replace(facts, actions=EarlierActions(purchases=(purchase,)))


def failed_probe():
    target = ProbeTarget(HSMS[0], "10.0.1.10", 2223)
    result = ProbeResult(target=target, answer=ProbeAnswer.TIMED_OUT)
    return healthy_facts(memory=memory_of(*probes_to_store([(ProbePair("app1", target), Ok(result))], [], NOW)))


def host_that_refuses_keys():
    facts = healthy_facts(memory=memory_of(said("availability", "app1", "it refuses every key")))
    return with_cluster(facts, hsms=facts.cluster.hsms[:1])


def skipped_host():
    facts = healthy_facts()
    report = facts.coverage.value
    skipped = SkippedHost(name="app2", says="app2 cannot start cloudhsm-cli", is_broken=True)
    evidence = replace(report.evidence, skipped_hosts=(skipped,))
    return replace(facts, coverage=Ok(replace(report, evidence=evidence)))


def single_zone():
    facts = healthy_facts()
    return with_cluster(facts, hsms=tuple(replace(hsm, zone="a") for hsm in facts.cluster.hsms))


FAILED_DRILL = PastDrill(cluster_id=CLUSTER, backup_id="backup-a", backup_at=NOW, at=NOW, passed=False, says="no key")
EXPIRED_MATERIAL = MaterialExpiry(key_id="1234", name="alias/orders", expires=NOW)
BAD_LIBRARY = ClientFinding(
    host="app1", component="cli", what=ClientAspect.LIBRARY, level=FindingLevel.BAD, says="broken"
)
SAMPLES = {
    **{name: lambda each=each: status_of(*each.causes).facts for name, each in SITUATIONS.items()},
    "lost key of a baseline": lambda: stored_loss(ExpectedBy.BASELINE, "keys.json"),
    "lost key of KMS": lambda: stored_loss(ExpectedBy.KEY_STORE, "cks-1"),
    "left-over HSM": left_over_hsm,
    "recovered HSM": recovered_hsm,
    "failed probe": failed_probe,
    "host that refuses keys": host_that_refuses_keys,
    "skipped host": skipped_host,
    "single zone": single_zone,
    "failed check": lambda: healthy_facts(memory=memory_of(verdict_only("drift"))),
    "old addresses": lambda: healthy_facts(memory=memory_of(said("addresses", "app1", "outdated"))),
    "broken host": lambda: healthy_facts(memory=memory_of(said("client", "app1", "its library does not start"))),
    "checked host": lambda: healthy_facts(client_checks={"app1": Ok((BAD_LIBRARY,))}),
    "void CSR": lambda: with_cluster(healthy_facts(has_void_csr=Ok(True)), state=ClusterState.UNINITIALIZED),
    "parked": lambda: with_cluster(healthy_facts(size=IntendedSize(min_hsms=0), backups=Ok(())), hsms=()),
    "failed drill": lambda: healthy_facts(drills=Ok([FAILED_DRILL])),
    "own certificate": lambda: healthy_facts(expiries=Ok([CertificateExpiry(what="hsm", expires=NOW)])),
    "imported material": lambda: healthy_facts(memory=memory_of(expiries_observation([EXPIRED_MATERIAL], NOW))),
    "sessions": lambda: healthy_facts(sessions=Ok({HSMS[0]: [Sample(NOW, 2000)]})),
    "interrupted": lambda: healthy_facts(open_operations=Ok(["op-1"])),
    "damaged journal": lambda: healthy_facts(journal_losses=Ok(["a line is damaged"])),
}
"""Facts with each kind of problem."""
READS = [field.name for field in fields(Facts) if get_origin(field.type) is Outcome]
ALERTING = (StatusSeverity.CRITICAL, StatusSeverity.WARNING)


@cache
def sample(name):
    return SAMPLES[name]()


def after_failure(facts, read):
    """The facts of a reading in which this read has failed; one read of the journal gives several."""
    if read == "open_operations":
        facts = replace(facts, actions=EarlierActions(), planned=None)
    return replace(facts, **{read: Failed(THROTTLED)})


def false_cures(facts):
    """The problems that some failed read ends, with that read."""
    problems = [problem for problem in cluster_status(facts).problems if problem.severity in ALERTING]
    falsely_cured = []
    for read in READS:
        later = cluster_status(after_failure(facts, read))
        listed = {(problem.identity, problem.severity) for problem in later.problems}
        vanished = [problem for problem in problems if (problem.identity, problem.severity) not in listed]
        falsely_cured += [(read, each.says) for each in vanished if not any(s.hides(each) for s in later.blind_spots)]
    return falsely_cured


@pytest.mark.parametrize("name", SAMPLES)
def test_whatever_a_failed_read_hides_lies_in_a_blind_spot(name):
    assert false_cures(sample(name)) == []


@pytest.mark.parametrize("name", ["left-over HSM", "recovered HSM"])
def test_an_hsm_too_many_pages_as_unfinished_work_and_not_as_a_lack_of_hsms(name):
    (surplus,) = [problem for problem in cluster_status(sample(name)).problems if "too many" in problem.says]
    assert [alert.name for alert in FINDING_ALERTS if alert.matches(surplus)] == ["CloudHsmUnfinishedWork"]


def with_key_problem(facts):
    return replace(facts, memory=memory_of(said("keys", "app_user", "a key differs")))


@pytest.mark.parametrize(
    "doubt",
    [
        lambda facts: replace(facts, unhealthy=Ok({})),
        lambda facts: replace(facts, coverage=Failed(THROTTLED)),
        with_key_problem,
    ],
    ids=["health", "counts", "keys"],
)
def test_an_hsm_is_not_taken_to_have_recovered_while_something_is_in_doubt(doubt):
    assert "one HSM too many" not in [problem.brief for problem in cluster_status(doubt(recovered_hsm())).problems]


def test_no_failed_read_ends_the_warning_about_the_backup_of_a_parking(tmp_path):
    world = ShapedWorld(Shape(parked_by="hsmctl"), tmp_path)
    (status,) = world.hsmctl().use(StatusChecks).read_statuses(StatusOptions())
    facts = replace(with_cluster(status.facts, backup_retention_days=7), at=status.facts.at + timedelta(days=5))
    assert "expires" in [problem.brief for problem in cluster_status(facts).problems]
    assert false_cures(facts) == []


def test_every_rule_of_status_finds_a_problem_in_some_sample():
    finders = set()

    def note(frame, event, result):
        if event == "return" and isinstance(result, Problem) and result.severity is not StatusSeverity.OK:
            finders.add(frame.f_code.co_name)

    all_facts = [sample(name) for name in SAMPLES]
    sys.setprofile(note)
    try:
        for facts in all_facts:
            cluster_status(facts)
    finally:
        sys.setprofile(None)
    rules = {name for name in vars(status_rules) if name.startswith("judge_") or name.endswith("_problems")}
    assert rules - finders == {"rank_problems"}


def metrics_of(status):
    return families(MetricsCollection(places=(RegionMetrics(labels={}, statuses=[status]),)), NOW)


@pytest.mark.parametrize("changes", [(), (FAULTS["node-down"],), (CLOUDWATCH_FAILS,)], ids=["ok", "failed", "unseen"])
def test_a_probe_has_the_metrics_of_a_collection(changes):
    world = world_with(*changes)
    probed = BatchReader(world.hsmctl(world.context), StatusOptions()).read([CLUSTER])[CLUSTER]
    assert metrics_of(probed) == metrics_of(status_of(*changes))
