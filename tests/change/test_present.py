"""Single changes whose world changes under them: outages, prompts, approvals, and resuming with today's facts."""

import io
import json
import sys
from dataclasses import replace

import pytest
from change.test_every_impact import lose_an_hsm
from support.changes import scenes
from support.changes.failing_reads import Requests
from support.changes.meanwhile import Pause, connect, happen, interrupt
from support.changes.scenes import BACKUP, END, HOLD, REMOVE, REPLACE, Scene, run
from support.changes.stand_in_steps import altered
from support.command_run import hsmctl
from support.world import CLUSTER, HSMS

from hsmctl.app.plans import playbook_of
from hsmctl.base.errors import ExitCode
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.approval_bundle import FileBundles
from hsmctl.cluster.rules.backup import sharing_policy

FIRST, SECOND, THIRD = "111111111111", "222222222222", "333333333333"


@pytest.fixture
def world(tmp_path):
    with Scene("").set_up(tmp_path / "world") as world:
        yield world


class Typist(io.StringIO):
    """A terminal on which the answer is typed after something else has happened."""

    def __init__(self, answer, meanwhile=lambda: None):
        super().__init__(answer + "\n")
        self._meanwhile = meanwhile

    def isatty(self):
        return True

    def readline(self):
        self._meanwhile()
        return super().readline()


def on_terminal(world, line, typist):
    stdin = sys.stdin
    sys.stdin = typist
    try:
        return hsmctl(world, *line.split(), context=world.context, folder=world.folder, terminal=True)
    finally:
        sys.stdin = stdin


def attributes(world):
    return world.tokens.held[CLUSTER][0].attributes


def hsm_ids(world):
    return [hsm.hsm_id for hsm in world.plane.held[CLUSTER].hsms]


def test_a_person_is_asked_before_a_one_way_change(world):
    ran = on_terminal(world, "key set data extractable=false", Typist("no"))
    assert "this cannot be undone: set extractable false" in ran.err
    assert "extractable" in attributes(world)


def test_a_script_is_not_asked_before_a_one_way_change(world):
    assert run(world, "key set data extractable=false").code == ExitCode.OK


def test_nobody_is_asked_before_a_change_that_can_be_undone(world):
    assert on_terminal(world, "key set data derive=true", Typist("no")).code == ExitCode.OK


def test_the_checks_are_repeated_after_a_prompt_however_short(world):
    typist = Typist(CLUSTER[-6:], lambda: scenes._report(owners={"ann": "full"})(world))
    assert "ann owns keys" in on_terminal(world, "user delete ann", typist).err


def test_the_checks_are_repeated_after_the_approvals(world):
    scenes.quorum_of_two(world)

    def approve(_seconds):
        bundle = FileBundles().read("approve.json")
        for name in "bc":
            bundle = bundle.with_signature(name, "admin", b"signature")
        FileBundles().write("approve.json", bundle)
        lose_an_hsm(world)

    world.clock.sleep = approve
    ran = run(world, f"user delete ann --bundle approve.json {END}")
    assert ran.code == ExitCode.CONFLICT, ran.err
    assert "ann" in world.consoles.cluster.users[HSMS[0]]


def test_a_change_in_an_outage_ends_as_partial_and_is_completed_by_the_same_command(world):
    lose_an_hsm(world)
    ran = run(world, f"user delete ann --allow-disconnected outage {END}")
    assert ran.code == ExitCode.PARTIAL, ran.err
    world.consoles.cluster.connected = set(HSMS)
    happen(world, f"user delete ann {END}")
    assert "ann" not in world.consoles.cluster.users[HSMS[-1]]


@pytest.mark.parametrize("lines", [["key disable data"], ["key disable data", "key enable data"]])
def test_uses_that_an_hsm_has_missed_are_changed_by_the_same_command(world, lines):
    for line in lines:
        happen(world, line)
    scenes._report(differing=("encrypt",))(world)
    happen(world, lines[-1])
    assert not world.consoles.cluster.keys[0].differing


@pytest.mark.parametrize(
    ("line", "labels", "advice"),
    [
        ("key disable data", {b"data", b"kek"}, "run the same command again"),
        (f"key delete data --now leaked {END}", {b"kek"}, "every HSM: hsmctl sync check"),
        ("key set data id=0a", {b"data", b"kek"}, "every HSM: hsmctl sync check"),
        ("key rename data new", {b"new", b"kek"}, "every HSM: hsmctl sync check"),
        ("key rotate data --rename-old old", {b"data", b"old", b"kek"}, "every HSM: hsmctl sync check"),
    ],
)
def test_a_key_is_changed_in_an_outage_with_the_override(world, line, labels, advice):
    lose_an_hsm(world)
    assert "--allow-disconnected" in run(world, line).err
    ran = run(world, f"{line} --allow-disconnected outage")
    assert ran.code == ExitCode.PARTIAL, ran.err
    assert advice in ran.err
    assert {key.identity.label for key in world.tokens.held[CLUSTER]} == labels


def test_a_rotation_that_an_outage_has_interrupted_is_resumed_with_the_override(world):
    resume = interrupt(world, "key rotate data --rename-old old", number=4)
    lose_an_hsm(world)
    assert run(world, f"{resume} --allow-disconnected outage").code == ExitCode.PARTIAL
    assert not connect(world).operations.all()[-1].left


def test_a_resume_that_has_become_impossible_says_how_to_close_the_operation(world):
    resume = interrupt(world, f"user delete ann {END}")
    for users in world.consoles.cluster.users.values():
        del users["ann"]
    assert "hsmctl operation abandon" in run(world, resume).err


def test_checks_that_outlast_a_quorum_token_do_not_use_up_every_token(world):
    scenes.quorum_of_two(world)
    sleep = world.clock.sleep
    approvals = []

    def approve(_seconds):
        bundle = FileBundles().read("approve.json")
        for name in "bc":
            bundle = bundle.with_signature(name, "admin", b"signature")
        FileBundles().write("approve.json", bundle)
        approvals.append(bundle)

    def check_slowly(*_):
        sleep(11 * 60)
        return ()

    interrupt(world, f"user delete ann --bundle approve.json {END}")
    world.clock.sleep = approve
    connection = connect(world)
    playbook = playbook_of(connection, "user")
    actions = {action: altered(served, checks=check_slowly) for action, served in playbook.actions.items()}
    operation_id = connection.operations.all()[-1].operation_id
    list(connection.operations.resume(operation_id, replace(playbook, actions=actions), confirmed=True))
    assert len(approvals) == 2


def test_the_hold_of_a_cluster_deletion_is_the_first_check_of_its_plan(world):
    scenes.without_hsms(world)
    plan = json.loads(run(world, "cluster delete --dry-run -o json").out)["data"]
    assert "on hold" in plan["preconditions"][0]["what"]


def test_the_hold_of_an_hsm_removal_is_the_first_check_of_the_plan(world):
    plan = json.loads(run(world, f"{REMOVE} --dry-run -o json").out)["data"]
    assert "on hold" in plan["preconditions"][0]["what"]


def test_an_override_that_was_stored_without_its_hosts_still_applies(world):
    scenes.certificates_on_hosts(world)
    scenes.second_anchor(world)
    resume = interrupt(world, f"mtls deregister 0x01 --allow-unreachable retired {END}")
    del world.journal.written[-1]["plan"].preconditions[-1].inputs["hosts"]
    happen(world, resume)


def test_an_hsm_that_is_lost_during_the_change_makes_it_partial(world):
    append = world.journal.append

    def lose_at_the_start(kind, fields):
        append(kind, fields)
        if kind == "step-started":
            lose_an_hsm(world)

    world.journal.append = lose_at_the_start
    assert run(world, "key disable data").code == ExitCode.PARTIAL


def test_the_last_key_that_could_unwrap_is_deleted_only_with_a_reason(world):
    happen(world, "key disable kek")
    scenes.eight_days(world)
    assert run(world, f"key delete kek {END}").code == ExitCode.CONFLICT
    happen(world, f"key delete kek --allow-last-unwrapper unused {END}")


def test_a_disabled_unwrapping_key_is_deleted_if_another_can_unwrap(world):
    happen(world, "key disable kek")
    world.tokens.held[CLUSTER].append(scenes.usable("kek2", "unwrap"))
    happen(world, f"key delete kek --now retired {END}")


@pytest.mark.parametrize("line", [f"backup retain {BACKUP}", "cluster modify --retention 200", "key disable data"])
def test_a_hold_does_not_block_what_deletes_nothing(world, line):
    happen(world, HOLD)
    happen(world, line)


def test_the_dry_run_of_a_resume_shows_the_hold_of_today(world):
    resume = interrupt(world, REMOVE)
    happen(world, HOLD)
    ran = run(world, f"{resume} --dry-run")
    assert ran.code == ExitCode.CONFLICT
    assert "× the cluster is on hold" in ran.out


def test_a_resume_foresees_that_its_hsm_was_replaced_and_ends_the_operation(world):
    resume = interrupt(world, REMOVE)
    first, *others = world.plane.held[CLUSTER].hsms
    scenes._change_cluster(world, hsms=(replace(first, hsm_id="hsm-replaced000"), *others))
    dry_run = run(world, f"{resume} --dry-run")
    assert dry_run.code == ExitCode.CONFLICT
    assert f"{HSMS[0]} no longer exists" in dry_run.out
    assert connect(world).operations.all()[-1].state == "open"
    assert "hsm remove hsm-replaced000" in run(world, resume).err
    assert connect(world).operations.all()[-1].state == "abandoned"


def test_an_edit_of_addresses_spares_a_host_that_has_gone_to_another_cluster(world):
    scenes.stale_host(world)
    resume = interrupt(world, "client configure app1")
    started = world.journal.written[-1]
    first, *_, check = started["plan"].steps
    edit_inputs = {"path": "/etc/cloudhsm.cfg", "cluster": CLUSTER, "addresses": "10.0.0.1"}
    edit = replace(first, action="edit-client-addresses", inputs={**edit_inputs, **first.inputs})
    started["plan"] = replace(started["plan"], steps=(edit, check))
    scenes.host_of_another_cluster(world)
    assert "app1 serves" in run(world, resume).err


def test_a_resume_takes_the_override_of_a_check_that_fails_now(world):
    scenes.hosts_follow(world)
    resume = interrupt(world, REPLACE, number=4)
    scenes.LAST_COPY(world)
    hint = f"--allow-last-copy REASON if you accept the loss; then: hsmctl {resume.partition(' --')[0]}"
    assert hint in run(world, resume).err
    happen(world, f"{resume} --allow-last-copy unused")
    assert HSMS[0] not in hsm_ids(world)


def test_the_override_of_a_resume_does_not_cover_a_last_copy_that_appears_after_its_review(world):
    resume = interrupt(world, REMOVE)
    ran = run(world, f"{resume} --allow-last-copy unused", Pause(lambda: scenes.LAST_COPY(world)))
    assert ran.code == ExitCode.CONFLICT, ran.err
    assert HSMS[0] in hsm_ids(world)


def test_an_override_lasts_through_another_interruption(world):
    scenes.hosts_follow(world)
    resume = interrupt(world, "hsm add")
    scenes.unhealthy(world)
    interrupt(world, f"{resume} --allow-degraded known")
    happen(world, resume)


def test_a_resume_that_begins_with_a_wait_keeps_the_override_for_a_later_step(world):
    scenes.hosts_follow(world)
    resume = interrupt(world, "hsm add --count 2", number=2)
    scenes.unhealthy(world)
    happen(world, f"{resume} --allow-degraded known")


def test_a_replacement_stops_waiting_for_the_count_of_the_old_hsm_with_the_override(world):
    scenes.hosts_follow(world)
    resume = interrupt(world, REPLACE, number=3)
    world.estate.keys[HSMS[0]] = ()
    happen(world, f"{resume} --allow-unequal failed")


def test_a_step_that_has_happened_is_not_refused_by_its_own_result(world):
    scenes.second_backup(world)
    happen(world, interrupt(world, f"backup delete {BACKUP} --confirm {BACKUP[-6:]}", "step-done"))


@pytest.mark.parametrize(
    ("changes", "is_covered"),
    [
        ({"what": "in other words"}, True),
        ({"inputs": {"keys": "a"}}, True),
        ({"inputs": {"keys": "a c"}}, False),
        ({"waiver": "--allow-unequal"}, False),
        ({"key": "richest"}, False),
    ],
)
def test_an_override_covers_only_the_risk_that_was_shown(changes, is_covered):
    shown = Precondition(what="safe", holds=False, key="last-copy", waiver="--allow-last-copy", inputs={"keys": "a b"})
    assert shown.covers(replace(shown, **changes)) is is_covered


def test_the_override_for_one_host_does_not_cover_another(world):
    scenes.certificates_on_hosts(world)
    scenes.second_anchor(world)
    del world.clients.shown["app2"]
    resume = interrupt(world, f"mtls deregister 0x01 --allow-unreachable retired {END}")
    happen(world, f"{resume} --dry-run")
    scenes.certificates_on_hosts(world)
    assert "app1, app2 could not connect" in run(world, resume).err


def test_the_override_of_a_plan_still_applies_after_a_pause(tmp_path):
    with Scene("", (*scenes.KMS_KEY, scenes.kms_key_used), scenes.with_kms).set_up(tmp_path / "world") as world:
        happen(world, interrupt(world, f"{scenes.DELETE_KMS_KEY} --now test --allow-recent-use test"))


def test_the_checks_are_repeated_if_another_operation_has_run_since_the_planning_began(world):
    world.tokens.held[CLUSTER].append(scenes.usable("kek2", "unwrap"))
    world.clock.sleep(-1)  # this journal dates every record NOW
    overlap = Pause(lambda: happen(world, f"key delete kek2 --now test {END}"), seconds=1)
    assert "only key here that can unwrap" in run(world, f"key delete kek --now test {END}", overlap).err


def test_a_replacement_lists_the_keys_no_more_often_after_a_prompt(tmp_path):
    listings = []
    for seconds in (0, 120):
        requests = Requests()
        with Scene("", (scenes.hosts_follow,)).set_up(tmp_path / str(seconds)) as world:
            run(world, REPLACE, Pause(list, seconds, requests))
        listings.append(sum(request.name.endswith(".keys") for request in requests.answered))
    assert listings == [4, 4]  # as two crypto users, for the plan and before the deletion


def forget_request(world):
    """Make the open operation one of a release that stored only the resulting accounts."""
    inputs = world.journal.written[-1]["plan"].steps[0].inputs
    inputs.pop("add", None)
    inputs.pop("remove", None)


@pytest.mark.parametrize(
    ("line", "is_old", "accounts"),
    [
        (f"share {BACKUP} --with {THIRD}", False, (SECOND, THIRD)),
        (f"share {BACKUP} --with {THIRD}", True, (SECOND,)),
        (f"unshare {BACKUP} --with {SECOND}", False, ()),
        (f"unshare {BACKUP} --with {SECOND}", True, ()),
    ],
)
def test_a_resumed_sharing_does_not_grant_a_revoked_account_again(world, line, is_old, accounts):
    happen(world, f"backup share {BACKUP} --with {FIRST} --with {SECOND}")
    resume = interrupt(world, f"backup {line}")
    if is_old:
        forget_request(world)
    (arn,) = world.backups.policies
    world.backups.policies[arn] = sharing_policy(arn, [SECOND])
    run(world, resume)
    assert connect(world).use(Backups).inspect(BACKUP).shared_with == accounts


@pytest.mark.parametrize("number", [1, 2])
def test_a_resumed_configuration_writes_the_addresses_of_today(world, number):
    scenes.stale_host(world)
    resume = interrupt(world, "client configure app1", number=number)
    first, *others = world.plane.held[CLUSTER].hsms
    hsms = (replace(first, address="127.16.1.99"), *others)
    scenes._change_cluster(world, hsms=hsms)
    happen(world, resume)
    assert set(world.clients.hosts["app1"]) == {hsm.address for hsm in hsms}
