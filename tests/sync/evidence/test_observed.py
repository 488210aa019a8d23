"""Each condition under which a problem is stored, dated or cleared."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.state.remembered import found
from support.sync.counts import lasting
from support.sync.readings import key
from support.sync.readings import reading as reading_of
from support.world import NOW, three_hsms

from hsmctl.base.errors import Denied, PinRefused
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import HsmUser
from hsmctl.state.rules.observation import Memory, Method, Observation, Scope, Topic
from hsmctl.state.rules.open_problems import unclosed_problems
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, Clue, ClusterEvidence
from hsmctl.sync.rules.evidence.cluster_verdict import judge
from hsmctl.sync.rules.evidence.host_results import host_results
from hsmctl.sync.rules.evidence.key_ages import earlier_listing_times, with_listing
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.observed import as_sync_check, observe_report, subjects_seen
from hsmctl.sync.rules.evidence.problem_findings import merge_with_earlier_checks
from hsmctl.sync.rules.evidence.stored_findings import from_details
from hsmctl.sync.rules.removing.listed_copies import is_at_risk
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.sync.rules.replicas.comparison_findings import listed_by_name, observe_hsms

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


def name_of(subject):
    return " of ".join(filter(None, subject))


def observed(evidence):
    return observe_report(judge(evidence), (), NOW)


def continued(findings, *looks):
    return merge_with_earlier_checks(findings, unclosed_problems(looks), three_hsms(), NOW)[0]


def listed(evidence, at):
    return Memory(observations=(with_listing(Observation(at=at, scope=Scope()), evidence, at, at),))


@pytest.mark.parametrize(
    ("evidence", "not_cleared"),
    [
        (HEALTHY, set()),
        (replace(HEALTHY, connected=1), SUBJECTS),
        (replace(HEALTHY, connected=None), SUBJECTS),
        (replace(HEALTHY, total=2), {"keys", "keys of ops"}),
        (replace(HEALTHY, users=None), {"users"}),
        (replace(HEALTHY, anchors=None), {"policies"}),
        (replace(HEALTHY, keys=None, as_user=""), {"keys", "keys of ops", "login of ops"}),
        (replace(HEALTHY, as_user="other"), {"keys of ops", "login of ops"}),
        (replace(HEALTHY, keys=(replace(KEY, coverage="unknown"),)), {"keys of ops"}),
        (replace(HEALTHY, failures={EvidenceLevel.LOGIN: "cut off"}), {"keys"}),
    ],
)
def test_a_check_clears_only_the_subjects_that_it_saw_on_every_hsm(evidence, not_cleared):
    assert SUBJECTS - set(map(name_of, subjects_seen(judge(evidence)))) == not_cleared


@pytest.mark.parametrize(
    ("evidence", "subjects"),
    [
        (MISSING_KEY, ["keys of ops"]),
        (replace(MISSING_KEY, connected=1), ["keys of ops"]),
        (replace(HEALTHY, keys=(replace(KEY, differing=("wrap",)),)), ["keys of ops"]),
        (replace(HEALTHY, keys=(replace(KEY, coverage="unknown"),)), []),
        (LOCKED_USER, ["users"]),
        (replace(HEALTHY, values={"user": None}), ["policies"]),
        (replace(HEALTHY, enforcement="inconsistent"), ["enforcement"]),
        (replace(HEALTHY, failed_logins={"other": PinRefused("login")}), ["login of other"]),
        (replace(HEALTHY, failed_logins={"other": Denied("login")}), []),
        (UNEQUAL_COUNTS, []),
    ],
)
def test_what_is_wrong_is_stored_under_its_subject_unless_aws_reports_it(evidence, subjects):
    assert [name_of(finding.subject) for finding in observed(evidence).findings] == subjects


@pytest.mark.parametrize(
    ("evidence", "subjects"),
    [
        (HEALTHY, []),
        (UNEQUAL_COUNTS, []),
        (replace(MISSING_KEY, connected=1), ["keys of ops", "check of host", "client of app1"]),
    ],
)
def test_a_sync_check_also_stores_what_it_could_not_see(evidence, subjects):
    check = as_sync_check(observed(evidence), judge(evidence), ())
    assert [name_of(finding.subject) for finding in check.findings] == subjects


def test_a_problem_is_as_old_as_its_first_check_or_its_evidence():
    (finding,) = judge(MISSING_KEY).findings
    earlier = found(replace(finding, since=NOW - 9 * MINUTE))
    assert continued([finding]).since == NOW
    assert continued([finding], earlier).since == NOW - 9 * MINUTE
    assert continued([replace(finding, since=NOW - 30 * MINUTE)], earlier).since == NOW - 30 * MINUTE
    assert continued(judge(replace(UNEQUAL_COUNTS, series={})).findings).since is None, "counts are not stored"


def refused_listing(name, *references):
    """The check that found a key on too few of two HSMs, nine minutes ago, and did not learn its label."""
    (finding,) = judge(MISSING_KEY).findings
    since = NOW - 9 * MINUTE
    return found(replace(finding, name=name, references=references, since=since, first_hsms=("hsm-1", "hsm-2")))


@pytest.mark.parametrize("earlier", [refused_listing("0x01", "0x01"), refused_listing("of ops")])
def test_a_missing_key_keeps_its_start_and_its_first_hsms_once_its_label_is_known(earlier):
    finding = continued(judge(MISSING_KEY).findings, earlier)
    assert finding.since == NOW - 9 * MINUTE
    assert finding.first_hsms == ("hsm-1", "hsm-2")


def test_a_reading_of_each_hsm_continues_a_refused_listing():
    report = compare([reading_of("hsm-1", key(), user="ops"), reading_of("hsm-2"), reading_of("hsm-3", key())])
    problems = unclosed_problems([refused_listing("of ops", "0x01")])
    observation = observe_hsms(report, listed_by_name(report, "ops"), ["ops"], problems, NOW, every_hsm=True)
    (stored,) = observation.findings
    assert from_details(stored.details).first_hsms == ("hsm-1", "hsm-2")


@pytest.mark.parametrize(
    ("evidence", "earlier"),
    [
        (MISSING_KEY, refused_listing("0x02", "0x02")),
        (MISSING_KEY, refused_listing("of billing")),
        (replace(HEALTHY, keys=(replace(KEY, differing=("wrap",)),)), refused_listing("of ops")),
    ],
    ids=["another key", "another user", "another fault"],
)
def test_a_refused_listing_dates_no_other_problem(evidence, earlier):
    assert continued(judge(evidence).findings, earlier).since == NOW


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
    assert continued([replace(finding, **changes)], found(replace(finding, hsms=("hsm-2",)))).hsms == hsms


def continued_after_reading(read_at, **changes):
    """A reading has found the key on the first two HSMs only; then a check lists it, and knows no holder."""
    first, second, third = (hsm.hsm_id for hsm in three_hsms().hsms)
    (finding,) = judge(MISSING_KEY).findings
    reading = found(replace(finding, hsms=(third,), holders=(first, second)), at=read_at)
    reading = replace(reading, scope=replace(reading.scope, method=Method.READING))
    return reading, continued([replace(finding, **changes)], reading)


def test_an_old_reading_does_not_let_a_deletion_pass_after_a_new_listing():
    first, second, third = (hsm.hsm_id for hsm in three_hsms().hsms)
    reading, finding = continued_after_reading(NOW - timedelta(days=30))
    (problem,) = unclosed_problems([reading, found(finding)])
    assert is_at_risk(problem, leaving=[first], staying=[second, third], now=NOW)


def test_the_holders_of_a_reading_are_shown_unless_a_later_check_suspects_them():
    first, second, _ = (hsm.hsm_id for hsm in three_hsms().hsms)
    _, finding = continued_after_reading(NOW - MINUTE, hsms=(second,))
    assert finding.read_holders == (first,)


@pytest.mark.parametrize(
    "changes",
    [
        {"keys": (replace(KEY, reference="0x02", coverage="inconsistent"),)},
        {"active": ("hsm-1", "hsm-3")},
        {"other_users": ("other",)},
    ],
)
def test_an_earlier_listing_counts_only_for_the_same_keys_hsms_and_users(changes):
    memory = listed(MISSING_KEY, NOW)
    assert earlier_listing_times(MISSING_KEY, memory) == (NOW,)
    assert earlier_listing_times(MISSING_KEY, listed(HEALTHY, NOW)) == ()
    assert earlier_listing_times(replace(MISSING_KEY, **changes), memory) == ()


def test_frequent_checks_keep_one_listing_for_every_five_minutes_of_an_hour():
    evidence = MISSING_KEY
    for minutes in range(71):
        memory = listed(evidence, NOW + minutes * MINUTE)
        evidence = replace(evidence, listed_at=earlier_listing_times(evidence, memory))
    assert evidence.listed_at == tuple(NOW + minutes * MINUTE for minutes in range(10, 71, 5))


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
    judged = [results for results in host_results(evidence) if Topic.ADDRESSES in results.replaced_topics]
    assert [bool(results.failed) for results in judged] == has_problems
