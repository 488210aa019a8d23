"""An HSM that has missed a key is not deleted beside a user whose keys are unknown, and the repair says so early."""

import shlex
from dataclasses import replace
from datetime import timedelta

import pytest
from support.answers.situations import (
    BESIDE_COUNTED_USER,
    FIRST,
    SECOND,
    TWO_HOSTS,
    Situation,
    change_count,
    check_keys,
    hold,
    miss_counted_key,
    miss_key,
)
from support.state.remembered import damaged
from support.sync.decision import copies_at_risk
from support.world import CLUSTER, HSMS, NOW

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.state.rules.notes import UNLISTED_OWNERS
from hsmctl.state.rules.observation import ListedKeyCount, Method, Observation, Scope, SeenKey, StoredFinding, keys_of
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence
from hsmctl.sync.rules.evidence.unlisted_owners import hsms_that_missed_keys, last_unlisted_owners
from hsmctl.sync.rules.removing.listed_copies import unlisted_owners

A, B, C = HSMS
UNEQUAL = ("--allow-unequal", "test", "--dry-run")


def world_after(folder, *events, shape=BESIDE_COUNTED_USER):
    return Situation("", events, shape, most_words=0).world(folder)


@pytest.mark.parametrize("fault", [miss_key, miss_counted_key])
@pytest.mark.parametrize("verb", ["remove", "replace"])
def test_only_allow_last_copy_deletes_it(tmp_path, fault, verb):
    world = world_after(tmp_path, fault)
    refused = world.run("hsm", verb, SECOND, *UNEQUAL)
    assert refused.code == ExitCode.CONFLICT
    assert f"{SECOND} has already missed a key, and hsmctl cannot list the keys of payments" in refused.out
    assert world.run("hsm", verb, SECOND, *UNEQUAL, "--allow-last-copy", "test").code == ExitCode.OK


@pytest.mark.parametrize("output", ["table", "wide"])
def test_a_surplus_of_unlisted_keys_comes_first_even_with_the_override(tmp_path, output):
    world = world_after(tmp_path, lambda world: change_count(world, SECOND, 1))
    ran = world.run("hsm", "remove", SECOND, "--allow-last-copy", "test", "--dry-run", "-o", output)
    assert "would destroy 1 key" in ran.out.splitlines()[1]
    assert ran.out.count("would destroy") == 1


def test_another_hsm_stays_too_because_it_counts_more_than_the_faulty_one(tmp_path):
    refused = world_after(tmp_path, miss_counted_key).run("hsm", "remove", FIRST, *UNEQUAL)
    assert refused.code == ExitCode.CONFLICT
    assert f"{FIRST} counts more keys of payments than an HSM that remains" in refused.out
    assert "has already missed a key" not in refused.out


def test_it_counts_that_the_user_may_own_keys_although_aws_counts_none(tmp_path):
    world = world_after(tmp_path, miss_key, shape=replace(TWO_HOSTS, has_idle_user=True))
    assert "cannot list the keys of reporting" in world.run("hsm", "remove", SECOND, *UNEQUAL).out


def test_without_a_client_host_every_users_keys_are_unknown(tmp_path):
    world = world_after(tmp_path, miss_counted_key, shape=replace(TWO_HOSTS, hosts=()))
    assert "cannot list the keys of any crypto user" in world.run("hsm", "remove", SECOND, *UNEQUAL).out


def test_the_advised_command_for_the_password_clears_the_refusal(tmp_path):
    world = world_after(tmp_path, miss_key)
    password = tmp_path / "payments"
    password.touch(0o600)
    password.write_text("not shared")
    advice = world.run("hsm", "remove", SECOND, *UNEQUAL).out.partition("the password: hsmctl ")[2].partition("\n")[0]
    assert world.run(*shlex.split(advice.replace("secretsmanager:NAME", f"file:{password}"))).code == ExitCode.OK
    assert world.run("hsm", "remove", SECOND, *UNEQUAL).code == ExitCode.OK


def test_it_is_checked_again_before_the_deletion(tmp_path):
    world = world_after(tmp_path, lambda world: world.estate.without_metrics.add(FIRST))
    append = world.journal.append

    def start_and_lose_a_key(kind, fields):
        append(kind, fields)
        world.estate.keys[SECOND] = [2.0] * 20

    world.journal.append = start_and_lose_a_key
    ran = world.run("hsm", "remove", SECOND, "--allow-unequal", "test", "--confirm", CLUSTER[-6:])
    assert "operation " in ran.err
    assert "has already missed a key" in ran.err
    assert SECOND in [hsm.hsm_id for hsm in world.cluster.active_hsms]


@pytest.mark.parametrize("command", ["sync check", "status"])
def test_the_repair_offers_the_password_before_it_buys_an_hsm(tmp_path, command):
    out = world_after(tmp_path, miss_counted_key, check_keys, hold).run(*command.split()).out
    assert "next: hsmctl config set passwords.payments" in out
    assert f"{SECOND} may hold the last copy of a key of payments" in out
    assert "next: hsmctl hsm" not in out


def test_no_password_is_offered_for_the_user_of_kms(tmp_path):
    world = world_after(tmp_path, miss_counted_key, check_keys, hold, shape=replace(TWO_HOSTS, has_key_store=True))
    out = world.run("sync", "check").out
    assert "config set" not in out
    assert "next: hsmctl sync evidence" in out
    assert f"next: hsmctl sync dismiss {SECOND}" in out
    world.run("sync", "dismiss", SECOND, "--reason", "accepted")
    assert f"Or release the hold, to replace {SECOND}" in world.run("sync", "check").out


MISSING = StoredFinding(
    subject=keys_of("ann"), problem_id="kek", says="", key=SeenKey(label="kek"), is_partial=True, hsms=(A,)
)
LOOK = Observation(at=NOW, scope=Scope(hsms=(A, B)))


@pytest.mark.parametrize(
    ("finding", "reading", "hsm_ids"),
    [
        (MISSING, None, {A}),
        (replace(MISSING, key=None), None, set()),
        (replace(MISSING, is_partial=False), None, set()),
        (replace(MISSING, is_new=True), None, set()),
        (MISSING, replace(MISSING, hsms=(B,)), {B}),
        (replace(MISSING, hsms=(C,)), replace(MISSING, hsms=(B,)), {B, C}),
    ],
    ids=["guess", "no key", "other value", "new key", "reading overrules", "joined since the reading"],
)
def test_which_hsms_have_missed_a_key(finding, reading, hsm_ids):
    problem = OpenProblem(finding=finding, found_in=LOOK, reading=reading, read_in=LOOK if reading else None)
    assert hsms_that_missed_keys([problem]) == hsm_ids


WHOLE_CHECK = replace(LOOK, verdict="not in sync", key_count=ListedKeyCount(1, 0))
CHECK = UNLISTED_OWNERS.added_to(WHOLE_CHECK, ("bob",))
READING = replace(WHOLE_CHECK, scope=Scope(method=Method.READING))


@pytest.mark.parametrize(
    ("observations", "owners"),
    [
        ([CHECK], ("bob",)),
        ([CHECK, WHOLE_CHECK], ()),
        ([CHECK, replace(WHOLE_CHECK, verdict="")], ("bob",)),
        ([CHECK, replace(WHOLE_CHECK, key_count=None)], ("bob",)),
        ([CHECK, READING], ("bob",)),
        ([CHECK, replace(READING, scope=replace(READING.scope, subjects=frozenset({keys_of("bob")})))], ()),
        ([replace(WHOLE_CHECK, unlisted_users=("cy",))], ("cy",)),
        ([replace(WHOLE_CHECK, at=NOW - timedelta(days=2))], None),
        ([damaged(CHECK, UNLISTED_OWNERS)], None),
        ([damaged(CHECK, UNLISTED_OWNERS), READING], None),
        ([damaged(CHECK, UNLISTED_OWNERS), WHOLE_CHECK], ()),
    ],
)
def test_whose_keys_the_last_check_left_out(observations, owners):
    assert last_unlisted_owners(observations, NOW) == owners


@pytest.mark.parametrize(("observations", "owners"), [([CHECK], ("bob",)), ([WHOLE_CHECK], None), ([], ())])
def test_without_a_listing_of_its_own_the_removal_goes_by_the_last_check(observations, owners):
    assert unlisted_owners(ClusterEvidence(cluster_id=CLUSTER, active=HSMS), observations, NOW) == owners


@pytest.mark.parametrize(("connected", "coverage", "risks"), [(2, "full", 1), (3, "full", 0), (2, "inconsistent", 0)])
def test_a_missing_key_that_the_reached_hsms_have_was_missed_by_the_one_that_is_down(connected, coverage, risks):
    key = ReportedKey(reference="0x1", label="kek", coverage=coverage)
    evidence = ClusterEvidence(cluster_id=CLUSTER, active=HSMS, connected=connected, keys=(key,))
    finding = replace(MISSING, key=SeenKey(label="kek", reference="0x1"), hsms=())
    assert len(copies_at_risk(B, evidence, problems=[OpenProblem(finding=finding, found_in=LOOK)])) == risks
