"""Which step is due for a missing key, a failed HSM and a hold."""

from dataclasses import replace
from datetime import timedelta

import pytest
from support.command_run import hsmctl
from support.state.remembered import found, memory_of, said
from support.world import CLUSTER, HSMS, NOW, World, three_hsms

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.metrics import Sample
from hsmctl.base.evidence import Ok
from hsmctl.base.settings.hints import ClusterSection, config_set
from hsmctl.change.storage import Hold
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import UserDefect
from hsmctl.state.rules.note_values import LastCounts
from hsmctl.state.rules.notes import EVIDENCE_SAVED, LAST_COUNTS, READING_FAILED, UNLISTED_OWNERS
from hsmctl.state.rules.observation import ListedKeyCount, Method, Observation, Scope, Sighting, Subject, Topic, keys_of
from hsmctl.state.rules.open_problems import open_problems
from hsmctl.status.rules.causes import adjust_for_repairs
from hsmctl.status.rules.facts import ClientReach, Facts
from hsmctl.status.rules.status import cluster_status
from hsmctl.sync.rules.advice.next_steps import failed_hsm_steps, with_next_steps
from hsmctl.sync.rules.advice.situation import EarlierActions, Purchase, Situation
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    KEY_METRIC,
    LASTING_GAP,
    USER_METRIC,
    EvidenceKind,
    StepAction,
    SyncFinding,
    SyncSeverity,
    due_step,
)
from hsmctl.sync.rules.evidence.key_findings import NO_SUSPECT
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.problem_findings import current_finding, merge_with_earlier_checks

MINUTE = timedelta(minutes=1)
GOOD, FAULTY, _ = three_hsms().hsms
NEW = replace(FAULTY, hsm_id="hsm-nnnnnnnnnnn", eni_id="eni-nnnnnn")
FAILED = replace(FAULTY, state=HsmState.DEGRADED)
BOUGHT = Purchase(
    hsm_id=NEW.hsm_id, began=NOW - 30 * MINUTE, ended=NOW - 20 * MINUTE, beside=(FAULTY.hsm_id,), despite_failure=True
)
HOLD = Hold(cluster_id=CLUSTER, reason="a key", set_at=NOW - 50 * MINUTE, set_by="ops")
UNREADABLE = replace(READING_FAILED.observation("no python3", NOW), position=NOW)
CHECKED = Observation(
    at=NOW, scope=Scope(hsms=(GOOD.hsm_id, NEW.hsm_id)), verdict="no difference seen", key_count=ListedKeyCount(1, 0)
)
STORE_PASSWORD = config_set({"passwords.bob": "secretsmanager:bob"})
OWN_USERS = ("crypto_user",)
THIRD = three_hsms().hsms[2]
LISTED = ReportedKey(reference="0x1", label="kek", coverage="inconsistent", owners={"crypto_user": "full"})


def missing(lacking=(FAULTY,), holders=(GOOD,), minutes=60, name="kek", *, read=False):
    finding = SyncFinding(
        EvidenceKind.KEY,
        name,
        "is missing",
        SyncSeverity.DRIFT,
        EvidenceLevel.LOGIN,
        cause="missing",
        references=(name,),
        hsms=tuple(hsm.hsm_id for hsm in lacking),
        holders=tuple(hsm.hsm_id for hsm in holders),
        since=NOW - minutes * MINUTE,
        first_hsms=(GOOD.hsm_id, FAULTY.hsm_id),
    )
    look = found(finding)
    if read:
        return replace(look, scope=replace(look.scope, method=Method.READING, hsms=finding.hsms + finding.holders))
    return look


def situation_of(*looks, hsms=(GOOD, FAULTY), bought=(), for_keys=True, **fields):
    fields = {"hold": HOLD, "checked_users": OWN_USERS, **fields}
    actions = EarlierActions(purchases=bought, is_hold_for_keys=for_keys)
    return Situation(cluster=replace(three_hsms(), hsms=hsms), now=NOW, observations=looks, actions=actions, **fields)


def unlisted(*owners):
    """A check that has not listed the keys of these users."""
    return UNLISTED_OWNERS.added_to(replace(CHECKED, at=NOW - 2 * MINUTE, scope=Scope()), owners)


def judged(*looks, hsms=(GOOD, FAULTY), hold=HOLD, bought=(), for_keys=True, held_at=HOLD.set_at, **other_facts):
    other_facts.setdefault("checked_users", OWN_USERS)
    facts = Facts(
        cluster=replace(three_hsms(), hsms=hsms),
        at=NOW,
        memory=memory_of(*looks),
        hold=Ok(hold),
        actions=EarlierActions(purchases=bought, is_hold_for_keys=for_keys, held_at=held_at),
        **other_facts,
    )
    return cluster_status(facts).problems


def due(*looks, **situation):
    """The commands that `status` advises, without their ids and options."""
    problems = judged(*looks, **situation)
    assert all(problem.next_step for problem in problems)
    commands = [step.command for problem in problems for step in problem.remedy.steps if step.due and step.command]
    return {command.options.get("--via") or command.verb for command in commands}


def test_a_missing_key_from_the_alarm_to_the_release():
    three = (GOOD, FAULTY, NEW)
    shown = missing(holders=(GOOD, NEW), read=True)
    assert due(missing(), hold=None) == {"hsm replace", "sync evidence"}
    assert due(missing(minutes=14), hold=None) == {"hsm replace", "sync evidence"}
    assert due(missing()) == {"hsm replace", "sync evidence"}
    assert due(missing(), hsms=(GOOD, FAULTY, replace(NEW, state=HsmState.CREATE_IN_PROGRESS))) == {"hsm wait"}
    assert due(missing(), hsms=three) == {"hsm replace", "sync evidence"}
    assert due(shown, hsms=three, hold=None) == {"hsm replace", "sync evidence"}
    assert due(shown, hsms=(GOOD, NEW), hold=None) == {"sync check"}
    assert due(hsms=(GOOD, NEW)) == {"sync check"}
    assert due(CHECKED, hsms=(GOOD, NEW)) == {"sync hold release"}


@pytest.mark.parametrize(("differs_for", "passed_ago", "is_advised"), [(60, 70, False), (20, 70, True), (60, 20, True)])
def test_evidence_is_advised_once_in_each_incident(differs_for, passed_ago, is_advised):
    scope = Scope(hsms=(GOOD.hsm_id, FAULTY.hsm_id))
    written = EVIDENCE_SAVED.added_to(Observation(at=NOW - 30 * MINUTE, scope=scope), "case.json")
    passed = replace(CHECKED, at=NOW - passed_ago * MINUTE, scope=replace(scope, subjects=(Subject(Topic.USERS),)))
    assert ("sync evidence" in due(passed, written, missing(minutes=differs_for))) == is_advised


@pytest.mark.parametrize("hsms", [(GOOD, FAULTY), (GOOD, FAULTY, NEW)])
@pytest.mark.parametrize(
    ("looks", "titles"), [((), ["Read each HSM", "Ask AWS Support"]), ((UNREADABLE,), ["Ask AWS Support"])]
)
def test_without_a_suspect_each_hsm_is_read(hsms, looks, titles):
    situation = situation_of(missing(()), *looks, hsms=hsms)
    (advised,) = with_next_steps([current_finding(situation.problems[0], situation.cluster)], situation)
    assert [step.title for step in advised.steps if step.due] == titles


def test_beside_an_unlisted_user_the_repair_says_whose_keys_it_must_list():
    (problem,) = judged(unlisted("bob"), missing(), hsms=(GOOD, FAULTY, THIRD), hold=None)
    repair, support = (step for step in problem.remedy.steps if step.due)
    assert "--repair" in repair.command
    assert repair.says.endswith("The repair must list the keys of bob.")
    assert support.title == "Ask AWS Support"


@pytest.mark.parametrize(
    ("looks", "situation"),
    [((unlisted("bob"),), {"hold": None}), ((), {"for_keys": False}), ((), {"has_cli_host": False})],
    ids=["unlisted user", "another hold", "no client host"],
)
def test_a_key_with_one_copy_can_get_another_although_the_repair_may_be_refused(looks, situation):
    assert "hsm add" in due(*looks, missing(), **situation)
    assert "hsm add" not in due(*looks, missing(), hsms=(GOOD, FAULTY, THIRD), **situation)
    assert "hsm add" not in due(*looks, missing(), bought=(BOUGHT,), **situation)


@pytest.mark.parametrize(("password_command", "step"), [("", "sync evidence"), (STORE_PASSWORD, "config set")])
def test_if_no_hsm_can_be_read_alone_the_unlisted_keys_must_be_listed(password_command, step):
    looks = (unlisted("bob"), missing(holders=()), UNREADABLE)
    assert due(*looks, hsms=(GOOD, FAULTY, THIRD), password_command=password_command) == {step}


def test_a_key_whose_listing_was_refused_gets_another_copy_before_the_repair():
    refused = replace(missing(), scope=replace(missing().scope, subjects=frozenset()))
    assert due(refused, hold=None) == {"hsm add", "sync evidence"}
    assert due(refused, hsms=(GOOD, FAULTY, NEW), hold=None) == {"hsm replace", "sync evidence"}


def test_a_machine_without_a_client_host_leaves_the_repair_to_another():
    (problem,) = judged(missing(), hsms=(GOOD, FAULTY, THIRD), hold=None, has_cli_host=False)
    assert [step.title for step in problem.remedy.steps if step.due] == [
        "Block deletions",
        "Repair it from a machine that has a client host",
        "Ask AWS Support",
    ]


@pytest.mark.parametrize(
    ("owners", "lacking", "verb"),
    [(["bob"], FAULTY, "sync evidence"), ([], FAULTY, "hsm replace"), (["bob"], GOOD, None)],
)
def test_nor_for_a_failed_hsm_that_has_missed_a_key(owners, lacking, verb):
    holders = tuple(hsm for hsm in (GOOD, FAULTY, NEW) if hsm is not lacking)
    looks = (missing((lacking,), holders, read=True), UNLISTED_OWNERS.added_to(CHECKED, owners))
    situation = Situation(cluster=replace(three_hsms(), hsms=(GOOD, FAILED, NEW)), now=NOW, observations=looks)
    steps = failed_hsm_steps(FAILED, situation)
    assert [step.command.verb if step.command else None for step in steps if step.due] == [verb]


@pytest.mark.parametrize(
    ("owner", "count", "advice"),
    [
        ("kmsuser", 39, "sync evidence"),
        ("kmsuser", 40, "sync evidence"),
        ("kmsuser", 38, "sync evidence"),
        ("kmsuser", None, "sync evidence"),
        ("bob", 39, "sync evidence"),
    ],
)
def test_beside_a_key_store_no_count_lets_a_failed_hsm_go_that_has_missed_a_key(owner, count, advice):
    assert advice in due_for_failed_hsm(owner, count)


def test_the_override_for_a_key_store_is_not_advised_if_it_could_lose_a_user():
    user = SyncFinding(
        EvidenceKind.USER, "bob", "its role differs", SyncSeverity.DRIFT, EvidenceLevel.LOGIN, cause=UserDefect.ROLE
    )
    assert "sync evidence" in due_for_failed_hsm("kmsuser", 39, found(user, "users"))


@pytest.mark.parametrize(
    ("hsm_id", "minutes", "title"),
    [(NEW.hsm_id, 1, "Wait until AWS"), (NEW.hsm_id, 3, "Ask AWS Support"), ("", 1, "Replace hsm-")],
)
def test_an_hsm_that_was_just_ordered_is_awaited_before_aws_lists_it(hsm_id, minutes, title):
    order = replace(BOUGHT, hsm_id=hsm_id, ended=NOW - minutes * MINUTE)
    cluster = replace(three_hsms(), hsms=(GOOD, FAILED))
    situation = Situation(cluster=cluster, now=NOW, actions=EarlierActions(purchases=(order,)))
    assert failed_hsm_steps(FAILED, situation)[0].title.startswith(title)


def due_for_failed_hsm(owner, count, *looks):
    looks += (missing(holders=(GOOD, NEW), read=True), UNLISTED_OWNERS.added_to(CHECKED, (owner,)))
    totals = {GOOD.hsm_id: 40, NEW.hsm_id: 40, FAILED.hsm_id: count}
    minutes = [NOW - ago * MINUTE for ago in range(30, 0, -1)]
    counts = {hsm_id: [Sample(minute, total) for minute in minutes] for hsm_id, total in totals.items() if total}
    cluster = replace(three_hsms(), hsms=(GOOD, FAILED, NEW))
    situation = Situation(cluster=cluster, now=NOW, observations=looks, key_counts=counts)
    (step,) = (step for step in failed_hsm_steps(FAILED, situation) if step.due)
    return step.command


def due_beside_key_store(extra_keys, purchase=BOUGHT, notes=()):
    """The step after the replacement is verified, given the faulty HSM's extra keys of KMS in each minute."""
    minutes = [NOW - ago * MINUTE for ago in range(len(extra_keys), 0, -1)]
    counts = {hsm.hsm_id: [Sample(minute, 40) for minute in minutes] for hsm in (GOOD, NEW)}
    counts[FAULTY.hsm_id] = [Sample(minute, 39 + extra) for minute, extra in zip(minutes, extra_keys, strict=True)]
    looks = (*notes, unlisted("kmsuser"), missing(holders=(GOOD, NEW), read=True))
    situation = situation_of(*looks, hsms=(GOOD, FAULTY, NEW), bought=(purchase,), key_counts=counts, hold=None)
    (advised,) = with_next_steps([current_finding(situation.problems[0], situation.cluster)], situation)
    return due_step(advised.steps)


@pytest.mark.parametrize(
    ("extra_keys", "advice"),
    [
        ([0] * 30, f"sync dismiss {FAULTY.hsm_id}"),
        ([0, 3, -2, 1, -3] * 6, f"sync dismiss {FAULTY.hsm_id}"),
        ([-1] * 30, f"sync dismiss {FAULTY.hsm_id}"),
        ([1] * 30, f"Do not remove {FAULTY.hsm_id}"),
        ([], "does not count the keys"),
    ],
    ids=["equal", "busy", "one fewer", "one more", "not counted"],
)
def test_beside_a_key_store_no_count_replaces_the_dismissal(extra_keys, advice):
    step = due_beside_key_store(extra_keys)
    assert advice in f"{step.says} {step.command}"


def test_a_surplus_that_a_removal_has_noted_keeps_the_hsm_in_the_advice_too():
    note = LAST_COUNTS.observation(LastCounts(own_keys=39, extra_keys=1), NOW - 40 * MINUTE, FAULTY.hsm_id)
    assert f"Do not remove {FAULTY.hsm_id}" in due_beside_key_store([0] * 30, notes=(note,)).says


@pytest.mark.parametrize("third", [THIRD, NEW], ids=["before the purchase", "after it"])
def test_beside_a_key_store_a_failed_reading_is_no_dead_end(third):
    looks = (unlisted("kmsuser"), missing(holders=()), UNREADABLE)
    assert due(*looks, hsms=(GOOD, FAULTY, third)) == {"sync evidence", "each-hsm"}


def test_beside_a_key_store_the_counts_get_time_after_a_purchase():
    assert due_beside_key_store([], replace(BOUGHT, ended=NOW)).title.startswith("Check again at")


def repair_of(*looks, **situation):
    """The repair of the only problem."""
    (problem,) = (problem for problem in judged(*looks, **situation) if problem.follows_from is None)
    return problem.remedy.repair


def only_row(*looks, **situation):
    repair = repair_of(*looks, **situation)
    (row,) = repair.rows
    return repair.title, row.title.split(" hsm-")[0], repair.is_running


def test_the_repair_of_a_missing_key_is_one_problem_with_one_row_to_the_end():
    shown = missing(holders=(GOOD, NEW), read=True)
    joining = replace(NEW, state=HsmState.CREATE_IN_PROGRESS)
    leaving = replace(FAULTY, state=HsmState.DELETE_IN_PROGRESS)
    waiting = ("Repair of kek", "Wait until AWS has finished with", True)
    assert only_row(missing(minutes=14), hold=None, held_at=None) == ("Repair of kek", "Replace", False)
    assert only_row(missing(), hsms=(GOOD, FAULTY, joining)) == waiting
    assert only_row(shown, hsms=(GOOD, FAULTY, NEW)) == ("Repair of kek", "Finish replacing", False)
    assert only_row(shown, CHECKED, hsms=(GOOD, leaving, NEW), hold=None) == waiting
    assert only_row(shown, CHECKED, hsms=(GOOD, NEW), hold=None) == ("Repair of kek", "Check again", False)


def test_the_deletion_of_another_hsm_is_no_running_repair():
    assert not repair_of(missing(), hsms=(GOOD, FAULTY, replace(THIRD, state=HsmState.DELETE_IN_PROGRESS))).is_running


def test_the_faulty_hsm_stays_found_while_the_counts_cannot_name_it():
    cluster = replace(three_hsms(), hsms=(GOOD, FAULTY, NEW))
    (problem,) = open_problems([missing()], cluster, NOW)
    unnamed = replace(current_finding(problem, cluster), hsms=(), holders=())
    (continued,) = merge_with_earlier_checks([unnamed], [problem], cluster, NOW)
    assert repair_of(found(continued), hsms=cluster.hsms).faulty_ids == (FAULTY.hsm_id,)


@pytest.mark.parametrize(
    ("hsms", "holders", "is_named"),
    [((GOOD, FAULTY, NEW), (), True), ((GOOD, NEW), (), False), ((GOOD, FAULTY, NEW), (FAULTY.hsm_id,), False)],
)
def test_the_sentence_keeps_the_suspect_unless_it_is_gone_or_has_the_key(hsms, holders, is_named):
    cluster = replace(three_hsms(), hsms=hsms)
    (problem,) = open_problems([missing()], cluster, NOW)
    unnamed = replace(
        current_finding(problem, cluster),
        severity=SyncSeverity.DRIFT,
        headline=NO_SUSPECT,
        hsms=(),
        holders=holders,
    )
    (continued,) = merge_with_earlier_checks([unnamed], [problem], cluster, NOW)
    assert (FAULTY.hsm_id in continued.sentence) is is_named


@pytest.mark.parametrize(("looks", "faulty"), [((missing(),), FAULTY), ((), FAILED)], ids=["lacks a key", "failed"])
def test_a_stopped_repair_is_not_shown_as_running(looks, faulty):
    hsms = (GOOD, faulty, replace(NEW, state=HsmState.CREATE_IN_PROGRESS))
    problems = judged(*looks, hsms=hsms, bought=(BOUGHT,), open_operations=Ok(["op-1"]))
    assert not any(problem.remedy.repair.is_running for problem in problems if problem.remedy.repair)


def test_a_hold_from_before_the_alarm_is_a_problem_of_its_own():
    problems = judged(missing(minutes=20), for_keys=False)
    assert [problem.follows_from for problem in problems] == [None, None]


def test_the_last_check_of_a_repair_is_in_progress_for_those_who_watch_it():
    problems = judged(missing(holders=(GOOD, NEW), read=True), hsms=(GOOD, NEW), hold=None)
    assert [problem.severity for problem in problems] == ["unknown"]
    (watched,) = adjust_for_repairs(problems, NOW, is_checking=True)
    assert watched.severity == "pending"
    assert watched.remedy.repair.is_running
    assert adjust_for_repairs(problems, NOW + timedelta(days=2)) == problems


def test_the_repair_of_a_failed_hsm_is_one_problem_with_one_row_to_the_end():
    repairing = {"hold": None, "bought": (BOUGHT,)}
    title = f"Repair of {FAILED.hsm_id}"
    waiting = (title, "Wait until AWS has finished with", True)
    assert only_row(hsms=(GOOD, FAILED), hold=None) == (title, "Replace", False)
    assert only_row(hsms=(GOOD, FAILED, replace(NEW, state=HsmState.CREATE_IN_PROGRESS)), **repairing) == waiting
    assert only_row(hsms=(GOOD, FAILED, NEW), **repairing) == (title, "Finish replacing", False)
    assert only_row(hsms=(GOOD, replace(FAILED, state=HsmState.DELETE_IN_PROGRESS), NEW), **repairing) == waiting


@pytest.mark.parametrize(("cut_off", "count"), [((FAULTY,), 1), ((GOOD,), 2), ((GOOD, FAULTY), 2)])
def test_a_path_to_the_hsm_that_is_being_deleted_is_no_second_problem(cut_off, count):
    reach = ClientReach(verdicts={"app1": "blocked"}, hsms=3, blocked={"app1": [hsm.hsm_id for hsm in cut_off]})
    leaving = replace(FAILED, state=HsmState.DELETE_IN_PROGRESS)
    problems = judged(CHECKED, hsms=(GOOD, leaving, NEW), hold=None, bought=(BOUGHT,), reach=Ok(reach))
    assert [problem.follows_from for problem in adjust_for_repairs(problems, NOW)].count(None) == count


@pytest.mark.parametrize(
    ("check", "step"),
    [
        (replace(CHECKED, at=HOLD.set_at - MINUTE), "sync check"),
        (replace(CHECKED, verdict="incomplete"), "sync check"),
        (replace(CHECKED, key_count=None), "login"),
    ],
    ids=["before the hold", "not passed", "without keys"],
)
def test_only_a_passed_check_of_the_keys_after_the_hold_leads_to_its_release(check, step):
    assert due(check, hsms=(GOOD, NEW)) == {step}


def test_without_a_client_host_equal_counts_lead_to_the_release():
    assert due(replace(CHECKED, key_count=None), hsms=(GOOD, NEW), has_cli_host=False) == {"sync hold release"}


@pytest.mark.parametrize(("minutes", "for_keys"), [(60, False), (20, True)], ids=["another reason", "an earlier key"])
def test_the_release_of_another_hold_names_who_set_it(minutes, for_keys):
    for problem in judged(missing(minutes=minutes), hsms=(GOOD, FAULTY, THIRD), for_keys=for_keys):
        release = due_step(problem.remedy.steps)
        assert release.says == "Only if ops, who set it, no longer needs it."
        assert release.command.endswith("--reason REASON")


def test_another_hold_stays_while_aws_may_copy_the_key():
    assert "sync hold release" not in due(missing(minutes=14), for_keys=False)


def test_at_most_one_hsm_is_bought():
    lacks_it_too = missing(lacking=(FAULTY, NEW), read=True)
    assert due(lacks_it_too, hsms=(GOOD, FAULTY, NEW), bought=(BOUGHT,)) == {"sync evidence"}
    assert due(missing(), bought=(BOUGHT,)) == {"sync evidence"}
    assert due(hsms=(GOOD, FAILED), hold=None, bought=(BOUGHT,)) == {"sync evidence"}


def later_additions(kind, lacking, *looks, hsms=(GOOD, FAULTY, NEW), bought=(), for_keys=True):
    """The purchase that is due for a key or a gap in the counts, first found after NEW had joined."""
    finding = SyncFinding(
        kind,
        KEY_METRIC,
        "is behind",
        SyncSeverity.DRIFT,
        EvidenceLevel.CONTROL,
        cause=LASTING_GAP,
        hsms=(lacking.hsm_id,),
        since=NOW - 16 * MINUTE,
    )
    if kind is EvidenceKind.KEY:
        finding = replace(finding, name="later", cause="missing", first_hsms=tuple(hsm.hsm_id for hsm in hsms))
    situation = situation_of(*looks, CHECKED, hsms=hsms, bought=bought, for_keys=for_keys)
    (advised,) = with_next_steps([finding], situation)
    return [step.command for step in advised.steps if step.title.startswith(("Add", "Replace"))]


@pytest.mark.parametrize("kind", [EvidenceKind.KEY, EvidenceKind.COUNT])
@pytest.mark.parametrize("lacking", [FAULTY, NEW], ids=["old", "new"])
@pytest.mark.parametrize(("looks", "bought"), [((missing(),), ()), ((), (BOUGHT,))], ids=["problem", "journal"])
def test_a_later_finding_of_the_same_repair_buys_no_second_hsm(kind, lacking, looks, bought):
    assert not later_additions(kind, lacking, *looks, bought=bought)


def test_an_hsm_that_was_added_for_something_else_is_no_replacement():
    key = EvidenceKind.KEY
    assert later_additions(key, GOOD, missing(holders=(GOOD, NEW), read=True), bought=(BOUGHT,))
    assert later_additions(key, FAULTY, missing(holders=(NEW,), read=True), hsms=(FAULTY, NEW))
    assert later_additions(key, FAULTY, bought=(BOUGHT,), for_keys=False)
    assert later_additions(key, FAULTY, bought=(replace(BOUGHT, began=HOLD.set_at - MINUTE),))
    assert later_additions(key, FAULTY, bought=(replace(BOUGHT, beside=(FAULTY.hsm_id, "hsm-gone")),))


def test_of_two_faulty_hsms_the_one_with_a_replacement_is_repaired_first():
    problems = judged(missing((FAULTY, GOOD), (NEW,), read=True), hsms=(GOOD, FAULTY, NEW), bought=(BOUGHT,))
    assert due_step(problems[0].remedy.steps).title == f"Finish replacing {FAULTY.hsm_id}"


def test_a_key_that_nothing_can_show_is_handed_on():
    guessed = missing(holders=())
    assert due(guessed) == {"sync evidence", "hsm replace"}
    assert due(guessed, UNREADABLE) == {"sync evidence", "hsm add"}
    assert due(guessed, UNREADABLE, hsms=(GOOD, FAULTY, NEW), bought=(BOUGHT,)) == {"sync evidence"}


def passed_reading():
    """A reading of each HSM within the minute from which the counts date the loss of the key."""
    at = NOW - 59.5 * MINUTE
    scope = replace(missing().scope, method=Method.READING, hsms=(GOOD.hsm_id, FAULTY.hsm_id))
    return Observation(at=at, position=at, scope=scope, verdict="in sync")


def test_a_reading_from_just_before_the_loss_is_repeated():
    assert due(passed_reading(), missing(holders=())) == {"sync evidence", "hsm replace"}


def test_a_reading_that_cannot_list_the_key_is_not_repeated():
    reading = passed_reading()
    as_another_user = replace(reading, scope=replace(reading.scope, subjects=frozenset({keys_of("ann")})))
    assert due(as_another_user, missing(holders=())) == {"sync evidence", "hsm add"}


def test_a_reading_that_contradicted_the_report_is_not_repeated():
    guessed = missing(holders=())
    reading = replace(passed_reading(), sightings={guessed.findings[0].problem_id: Sighting.IN_ORDER})
    assert due(reading, guessed) == {"sync evidence", "hsm add"}


GAP = SyncFinding(
    EvidenceKind.COUNT,
    KEY_METRIC,
    "1 key behind",
    SyncSeverity.DRIFT,
    EvidenceLevel.CONTROL,
    cause=LASTING_GAP,
    hsms=(FAULTY.hsm_id,),
    since=NOW - 30 * MINUTE,
)


def due_for_gap(*looks, hsms=(GOOD, FAULTY, THIRD), gap=GAP, **fields):
    fields = {"hold": None, **fields}
    (advised,) = with_next_steps([gap], situation_of(*looks, hsms=hsms, **fields))
    return [step.command or step.title for step in advised.steps if step.due]


def verbs_of(steps):
    return [getattr(step, "verb", step) for step in steps]


@pytest.mark.parametrize(("minutes", "verbs"), [(0.5, ["sync check"]), (15, ["sync evidence", "hsm replace"])])
def test_a_gap_in_the_counts_leads_to_a_new_hsm_only_after_a_check_15_minutes_later(minutes, verbs):
    assert verbs_of(due_for_gap(replace(CHECKED, at=GAP.since + minutes * MINUTE))) == verbs


def test_a_gap_leads_to_the_listing_of_the_unlisted_owner():
    assert due_for_gap(unlisted("bob", "kmsuser"), password_command=STORE_PASSWORD) == [STORE_PASSWORD]


@pytest.mark.parametrize("owners", [(), ("kmsuser",)])
def test_a_gap_that_nobody_can_list_leaves_the_reason_of_the_replacement_blank(owners):
    _, replacement = due_for_gap(unlisted(*owners))
    assert replacement == f"hsmctl hsm replace {FAULTY.hsm_id} --allow-unequal REASON --cluster {CLUSTER}"


COUNTED = Observation(at=NOW, scope=Scope(), verdict="not in sync")


@pytest.mark.parametrize("owners", [(), ("kmsuser",)])
def test_a_check_of_counts_advises_no_override_for_the_gap_of_a_key_that_is_known_to_be_missing(owners):
    key = missing(holders=(GOOD, THIRD), read=True)
    advice = " ".join(due_for_gap(key, unlisted(*owners), COUNTED))
    assert "--allow-" not in advice


def test_a_check_of_counts_advises_the_repair_for_a_key_that_is_known_to_be_missing():
    repair, _ = due_for_gap(missing(), unlisted(), COUNTED)
    assert repair == f"hsmctl hsm replace {FAULTY.hsm_id} --repair --cluster {CLUSTER}"


@pytest.mark.parametrize(
    "looks",
    [(missing(), unlisted("bob")), (missing(lacking=(THIRD,)), unlisted("bob"), COUNTED)],
    ids=["the listing leaves a gap", "another HSM lacks the key"],
)
def test_a_gap_that_a_missing_key_does_not_explain_keeps_its_own_step(looks):
    assert due_for_gap(*looks, password_command=STORE_PASSWORD) == [STORE_PASSWORD]


def test_a_hold_is_released_before_the_replacement_for_a_gap():
    assert verbs_of(due_for_gap(unlisted("kmsuser"), hold=HOLD)) == ["sync evidence", "sync hold release"]


@pytest.mark.parametrize(
    ("ended_ago", "counted", "verbs"),
    [
        (20, (GOOD, NEW), ["sync evidence", "hsm remove"]),
        (5, (GOOD, NEW), ["sync check"]),
        (20, (GOOD,), ["sync evidence"]),
    ],
)
def test_an_hsm_that_was_added_for_a_gap_takes_the_place_once_it_is_counted(ended_ago, counted, verbs):
    counts = {hsm.hsm_id: [Sample(NOW, 5)] for hsm in counted}
    bought = (replace(BOUGHT, ended=NOW - ended_ago * MINUTE),)
    assert verbs_of(due_for_gap(CHECKED, hsms=(GOOD, FAULTY, NEW), bought=bought, key_counts=counts)) == verbs


def test_no_second_hsm_is_bought_for_a_gap():
    assert verbs_of(due_for_gap(CHECKED, hsms=(GOOD, FAULTY), bought=(BOUGHT,))) == ["sync evidence"]


@pytest.mark.parametrize(
    ("metric", "listing"),
    [
        (KEY_METRIC, "Ask the owners of the keys to list them"),
        (USER_METRIC, "Ask the cluster's administrator to list the users"),
    ],
)
def test_without_a_client_host_a_gap_leads_to_the_hold_and_to_those_who_can_list(metric, listing):
    gap = replace(GAP, name=metric)
    assert verbs_of(due_for_gap(gap=gap, has_cli_host=False)) == ["sync hold set", listing, "sync evidence"]
    assert verbs_of(due_for_gap(gap=gap, has_cli_host=False, hold=HOLD)) == [listing, "sync evidence"]


def test_a_check_that_has_listed_no_keys_is_not_advised_again():
    (check,) = due_for_gap(replace(CHECKED, key_count=None))
    assert check.options["--via"] == "login"


def test_a_gap_asks_for_a_crypto_user_once_a_check_has_needed_one():
    without_user = {"checked_users": ("",), "section": ClusterSection("orders")}
    assert verbs_of(due_for_gap(**without_user)) == ["sync check"]
    assert verbs_of(due_for_gap(replace(CHECKED, key_count=None), **without_user)) == ["config set"]


@pytest.mark.parametrize("cause", ["", COPYING])
@pytest.mark.parametrize("since", [None, NOW - 2 * MINUTE])
def test_the_time_to_check_again_does_not_slide(cause, since):
    young_gap = replace(GAP, severity=SyncSeverity.NOTE, cause=cause, since=since)
    situation = situation_of()
    (advised,) = with_next_steps([young_gap], situation)
    (later,) = with_next_steps([young_gap], replace(situation, now=NOW + 5 * MINUTE))
    assert advised.steps[0].action is StepAction.WAIT
    assert later.steps == advised.steps


@pytest.mark.parametrize(
    ("own_keys", "own_free_users", "may_wait"),
    [(40, 900, True), (None, None, False), (40, None, False), (39, 900, False), (40, 901, False)],
    ids=["equal", "no counts", "no count of users", "fewer keys", "fewer users"],
)
def test_waiting_for_aws_is_enough_only_if_the_last_counts_are_equal(own_keys, own_free_users, may_wait):
    def counts(others, own):
        values = {GOOD.hsm_id: others, THIRD.hsm_id: others, FAILED.hsm_id: own}
        minutes = [NOW - ago * MINUTE for ago in range(30, 0, -1)]
        return {hsm_id: [Sample(minute, value) for minute in minutes] for hsm_id, value in values.items() if value}

    situation = situation_of(
        hsms=(GOOD, FAILED, THIRD), hold=None, key_counts=counts(40, own_keys), user_counts=counts(900, own_free_users)
    )
    assert ("You can also wait" in failed_hsm_steps(FAILED, situation)[0].says) is may_wait


def test_an_hsm_with_the_last_copy_of_another_key_is_not_removed():
    shown = missing(holders=(GOOD, NEW), read=True)
    sole = missing(lacking=(GOOD, NEW), holders=(FAULTY,), name="sole", read=True)
    assert due(shown, sole, hsms=(GOOD, FAULTY, NEW)) == {"sync evidence"}
    assert due(sole, CHECKED, hsms=(GOOD, FAILED, NEW)) == {"sync evidence"}


def test_no_change_of_hsms_is_due_beside_an_interrupted_operation():
    situation = {"hold": None, "open_operations": Ok(["01ABC"])}
    three = (GOOD, FAILED, NEW)
    assert due(hsms=(GOOD, FAILED), **situation) == {"operation resume"}
    assert due(hsms=three, **situation) == {"operation resume"}
    failed = judged(CHECKED, hsms=three, **situation)[0]
    assert failed.remedy.repair.progress == ""
    assert failed.remedy.repair.due.command == failed.remedy.fix.command == "hsmctl operation resume 01ABC"


def test_an_interrupted_operation_is_listed_before_the_client_that_it_left_outdated():
    outdated = said("addresses", "app1", "app1 lacks an address")
    problems = judged(outdated, hold=None, open_operations=Ok(["01ABC"]), clients=frozenset({"app1"}))
    verbs = [problem.remedy.fix.command.verb for problem in problems if problem.remedy.fix.command]
    assert verbs.index("operation resume") < verbs.index("client configure")


def test_a_failed_hsm_is_repaired_unless_another_hold_keeps_it():
    three = (GOOD, FAILED, NEW)
    assert due(hsms=(GOOD, FAILED), hold=None) == {"hsm replace"}
    assert due(hsms=three, hold=None) == {"hsm replace"}
    assert due(hsms=three, hold=None, has_cli_host=False) == set()
    assert due(CHECKED, hsms=three, hold=None) == {"hsm replace"}
    assert due(CHECKED, missing(), hsms=three) == {"hsm replace"}
    assert due(CHECKED, missing(), hsms=three, for_keys=False) == {"sync hold release"}
    assert due(CHECKED, missing(), hsms=three, hold=None) == {"hsm replace"}


def test_the_only_hsm_is_removed_after_its_replacement():
    problems = judged(CHECKED, hsms=(FAILED, NEW), hold=None, bought=(BOUGHT,))
    commands = [step.command for problem in problems for step in problem.remedy.steps if step.due and step.command]
    assert "hsm replace" in [command.verb for command in commands]


def replacing(counts, key=LISTED, via="login"):
    world = World()
    world.consoles.cluster.keys = (key,)
    world.estate.keys = {hsm_id: [float(count)] * 30 for hsm_id, count in zip(HSMS, counts, strict=True)}
    (finding,) = hsmctl(world, "sync", "check", "-o", "json", "--via", via).document["data"]["findings"]
    return [step["command"] for step in finding["next_steps"] if step["action"] == "replace"]


def test_hsms_that_lack_the_key_are_repaired_in_turn():
    (repair,) = replacing((5, 4, 4))
    assert repair.startswith(f"hsmctl hsm replace {HSMS[1]} --repair")


def test_no_hsm_is_removed_while_the_faulty_one_is_unknown():
    (command,) = replacing((5, 5, 5))
    assert command.startswith(f"hsmctl sync check {CLUSTER} --via each-hsm")


def test_no_reading_is_advised_for_another_users_key():
    commands = replacing((5, 4, 5), replace(LISTED, coverage="full"))
    assert commands
    assert not any("each-hsm" in command for command in commands)


@pytest.mark.parametrize(
    ("counts", "key", "via"),
    [
        ((5, 5, 5), replace(LISTED, coverage="full", differing=("check-value",)), "login"),
        ((5, 4, 5), LISTED, "control"),
    ],
    ids=["different value", "keys not listed"],
)
def test_nothing_is_replaced_for_another_problem(counts, key, via):
    assert replacing(counts, key, via) == []
